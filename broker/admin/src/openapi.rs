//! Generates the OpenAPI document. A handler's signature gives the types of its request and response, and schemars
//! derives their schemas.

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::response::Response;
use ouzel_admin_api::ErrorBody;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::responses::{Created, HttpError, Json, JsonBody, PathParams};

/// A route, with the function that documents its handler.
pub(super) struct Endpoint {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) document: fn(&mut Operation<'_>),
}

/// Returns the document for lists of endpoints, each with the prefix of its paths.
pub(super) fn document(lists: &[(&str, Vec<Endpoint>)]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|all| all.definitions_path = "/components/schemas".into());
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut responses = settings.for_serialize().into_generator();

    let mut paths = json!({});
    for (prefix, endpoints) in lists {
        for endpoint in endpoints {
            let operation = Operation {
                requests: &mut requests,
                responses: &mut responses,
                parameters: Vec::new(),
                json: json!({}),
            };
            paths[format!("{prefix}{}", endpoint.path)][endpoint.method.as_str().to_lowercase()] =
                operation.describe(endpoint);
        }
    }

    let mut schemas = requests.take_definitions(true);
    schemas.extend(responses.take_definitions(true));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "ouzel admin API", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "security": [{}, { "basic": [] }],
        "components": { "schemas": schemas, "securitySchemes": { "basic": { "type": "http", "scheme": "basic" } } },
    })
}

/// The description of one endpoint, while it is written.
pub(super) struct Operation<'a> {
    requests: &'a mut SchemaGenerator,
    responses: &'a mut SchemaGenerator,
    parameters: Vec<Value>,
    json: Value,
}

impl Operation<'_> {
    /// Adds a parameter. Only those of the query are optional.
    pub(super) fn parameter(&mut self, place: &str, name: &str, schema: &Value) {
        self.parameters.push(json!({ "in": place, "name": name, "required": place != "query", "schema": schema }));
    }

    fn describe(mut self, endpoint: &Endpoint) -> Value {
        for name in endpoint.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
            self.parameter("path", name, &json!({ "type": "string" }));
        }
        if !endpoint.method.is_safe() {
            // `guard.rs` requires this header and the content type, also if the handler reads no body.
            self.parameter("header", "X-Ouzel-Console", &json!({ "type": "string", "enum": ["1"] }));
            self.json["requestBody"] = json!({ "required": true, "content": content(&Schema::default()) });
        }

        (endpoint.document)(&mut self);
        self.respond::<ErrorBody>("default", "Error");
        self.json["parameters"] = self.parameters.into();
        self.json
    }

    fn respond<T: JsonSchema>(&mut self, status: &str, description: &str) {
        let response = &mut self.json["responses"][status];
        response["description"] = description.into();
        response["content"] = content(&self.responses.subschema_for::<T>());
    }
}

fn content(schema: &Schema) -> Value {
    json!({ "application/json": { "schema": schema } })
}

/// An argument or the result of a handler.
pub(super) trait Documented {
    fn document(_: &mut Operation<'_>) {}
}

impl<T> Documented for State<T> {}
impl<T> Documented for PathParams<T> {}
impl Documented for HeaderMap {}
impl Documented for Uri {}

impl<T: JsonSchema> Documented for JsonBody<T> {
    fn document(operation: &mut Operation<'_>) {
        operation.json["requestBody"]["content"] = content(&operation.requests.subschema_for::<T>());
    }
}

impl<T: JsonSchema> Documented for Json<T> {
    fn document(operation: &mut Operation<'_>) {
        operation.respond::<T>("200", "OK");
    }
}

impl<T: JsonSchema> Documented for Created<T> {
    fn document(operation: &mut Operation<'_>) {
        operation.respond::<T>("201", "Created");
    }
}

/// The response to a probe.
impl<T: JsonSchema> Documented for (StatusCode, Json<T>) {
    fn document(operation: &mut Operation<'_>) {
        operation.respond::<T>("200", "OK");
        operation.respond::<T>("503", "The probe failed");
    }
}

impl Documented for Response {
    fn document(operation: &mut Operation<'_>) {
        operation.json["responses"]["200"]["description"] = "Text".into();
    }
}

impl<V, T: Documented> Documented for ([(HeaderName, V); 1], T) {
    fn document(operation: &mut Operation<'_>) {
        T::document(operation);
    }
}

impl<T: Documented> Documented for Result<T, HttpError> {
    fn document(operation: &mut Operation<'_>) {
        T::document(operation);
    }
}

/// A handler whose `Arguments` and result are [`Documented`].
pub(super) trait DocumentedHandler<Arguments> {
    fn document(operation: &mut Operation<'_>);
}

macro_rules! documented_handler {
    ($($argument:ident),*) => {
        impl<H, F, $($argument: Documented),*> DocumentedHandler<($($argument,)*)> for H
        where
            H: FnOnce($($argument),*) -> F,
            F: Future<Output: Documented>,
        {
            fn document(operation: &mut Operation<'_>) {
                $($argument::document(operation);)*
                <F::Output as Documented>::document(operation);
            }
        }
    };
}

documented_handler!();
documented_handler!(A);
documented_handler!(A, B);
documented_handler!(A, B, C);
documented_handler!(A, B, C, D);
