//! Encodes JSON keys and values with schemas from a registry, in Confluent's wire format. Each schema gets a child
//! process, as it does for decoding.

use anyhow::{Context, Result, anyhow, ensure};
use ouzel_admin_api::client::HttpError;
use ouzel_client::Record;
use ouzel_schemas::{SchemaId, SchemaType, Worker, lookup};
use serde::de::IgnoredAny;

use super::args::ProduceArgs;
use crate::registry::{ADMIN_PORT_REMEDY, Registry, VersionChoice, existing_version};

/// The schemas of one run. A part of the record that has none is sent as it is.
#[derive(Default)]
pub(super) struct Encoder {
    key: Option<LoadedSchema>,
    value: Option<LoadedSchema>,
}

struct LoadedSchema {
    subject: String,
    id: SchemaId,
    message: Option<String>,
    worker: Worker,
}

impl Encoder {
    /// Loads the schemas that the flags ask for, so that a wrong subject fails before the first line is read.
    pub(super) async fn open(args: &ProduceArgs) -> Result<Encoder> {
        let flags = &args.schemas;
        let mut encoder = Encoder::default();
        if flags.encoded_fields().is_empty() {
            return Ok(encoder);
        }
        let has_keys = args.key.is_some() || args.key_separator.is_some() || args.format.is_some();
        ensure!(has_keys || !flags.encode_key, "--encode-key needs keys; add --key, --key-separator or --format json");

        let url = flags.schema_registry.as_deref();
        let registry = Registry::for_records(url, flags.registry_ca_file.as_deref(), &args.broker).await?;
        if flags.encode_key {
            let subject = flags.key_subject.clone().unwrap_or_else(|| format!("{}-key", args.topic()));
            let loading = LoadedSchema::load(&registry, subject, flags.key_schema_version, flags.key_message.clone());
            encoder.key = Some(loading.await.map_err(with_remedy)?);
        }
        if flags.encode {
            let subject = flags.subject.clone().unwrap_or_else(|| format!("{}-value", args.topic()));
            let loading = LoadedSchema::load(&registry, subject, flags.schema_version, flags.message.clone());
            encoder.value = Some(loading.await.map_err(with_remedy)?);
        }
        Ok(encoder)
    }

    pub(super) fn is_used(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }

    /// Encodes a record's key and value, but leaves nulls as they are. An error continues the name of the line.
    pub(super) async fn encode<'a>(&mut self, mut record: Record<'a>) -> Result<Record<'a>> {
        let parts = [("key", &mut self.key, &mut record.key), ("value", &mut self.value, &mut record.value)];
        for (name, schema, payload) in parts {
            let (Some(schema), Some(json)) = (schema, payload.as_bytes()) else { continue };
            let encoded = schema.encode(json).await.map_err(|why| {
                let is_bare_key = name == "key" && serde_json::from_slice::<IgnoredAny>(json).is_err();
                let hint = if is_bare_key { "; a key is JSON too, so put a string in double quotes" } else { "" };
                let LoadedSchema { id, subject, .. } = &*schema;
                anyhow!("has a {name} that does not fit schema {id} of subject {subject}: {why}{hint}")
            })?;
            *payload = encoded.into();
        }
        Ok(record)
    }
}

impl LoadedSchema {
    async fn load(
        registry: &Registry,
        subject: String,
        version: Option<VersionChoice>,
        message: Option<String>,
    ) -> Result<LoadedSchema> {
        let schema = existing_version(registry, &subject, version.unwrap_or_default()).await?;
        let id = schema.id.with_context(|| format!("the registry did not send the id for subject {subject}"))?;
        ensure!(
            message.is_none() || schema.schema_type == SchemaType::Protobuf,
            "only Protobuf schemas have messages, but subject {subject} uses {}",
            schema.schema_type.label()
        );

        let failure = format!("cannot load schema {id} of subject {subject}");
        let sources = lookup::sources(registry, id).await.map_err(|why| anyhow!("{failure}: {why}"))?;
        let mut worker = Worker::default();
        worker.load(id, sources).await.context(failure)?;
        Ok(LoadedSchema { subject, id, message, worker })
    }

    async fn encode(&mut self, json: &[u8]) -> Result<Vec<u8>> {
        let json = str::from_utf8(json).context("it is not JSON text")?;
        Ok(self.worker.encode(self.id, json, self.message.as_deref()).await?)
    }
}

/// Replaces the usual remedy for an unreachable admin port, because this command has no `--admin`.
fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<HttpError>() {
        Some(HttpError::Connect { .. } | HttpError::AllUnreachable { .. } | HttpError::Misdirected { .. }) => {
            anyhow!("{error:#}; {ADMIN_PORT_REMEDY}")
        }
        _ => error,
    }
}
