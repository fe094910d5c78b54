//! Decodes keys and values by a schema registry, with the decoder of the console. That decoder is a child process, so
//! a hostile schema costs only the records that use it.

use std::collections::HashSet;
use std::io::IsTerminal;

use anyhow::{Result, ensure};
use ouzel_client::ConsumedRecord;
use ouzel_protocol::units::counted;
use ouzel_schemas::{DecodedPayload, Decoder, SchemaId, lookup, split_payload};
use serde_json::{Value, json};

use super::args::ConsumeArgs;
use super::own_subjects::OwnSubjects;
use crate::output::warn;
use crate::registry::Registry;

/// Most schemas that get a warning. Binary numbers look like the wire format, each with another id.
const WARNING_COUNT_MAX: usize = 10;

/// The key and the value of a record. Each is `None` if it names no schema.
#[derive(Default)]
pub(super) struct Decoded {
    pub(super) key: Option<DecodedPayload>,
    pub(super) value: Option<DecodedPayload>,
}

impl Decoded {
    /// Adds fields to the object of a record. Its bytes stay, so that it can still be replayed.
    pub(super) fn add_to(&self, object: &mut Value) {
        for (name, payload) in [("key", &self.key), ("value", &self.value)] {
            let Some(DecodedPayload { id, json }) = payload else { continue };
            object[format!("{name}_schema_id")] = id.0.into();
            match json {
                // Nobody has checked the payload of a JSON schema.
                Ok((_, text)) => {
                    object[format!("{name}_decoded")] = serde_json::from_str(text).unwrap_or_else(|_| json!(text));
                }
                Err(why) => object[format!("{name}_error")] = json!(why),
            }
        }
    }
}

/// Returns the JSON of a decoded key or value.
pub(super) fn text_of(payload: Option<&DecodedPayload>) -> Option<&[u8]> {
    payload?.json.as_ref().ok().map(|(_, text)| text.as_bytes())
}

/// The decoder of one run, and its failures.
pub(super) struct Schemas {
    scope: Scope,
    decoder: Decoder,
    json: bool,
    warned: HashSet<SchemaId>,
    undecoded_values: u64,
}

/// The keys and values that are decoded.
enum Scope {
    /// All that are in the wire format, because the user has asked for that. Failures are reported.
    All(Registry),
    /// Those whose schema belongs to their topic. The user has not asked for that, so failures are silent.
    Own(Box<OwnSubjects>),
}

impl Schemas {
    /// Returns `None` if all records are to be printed as raw bytes.
    pub(super) async fn open(args: &ConsumeArgs, json: bool) -> Result<Option<Schemas>> {
        let scope = if args.decode || args.schema_registry.is_some() {
            let url = args.schema_registry.as_deref();
            Scope::All(Registry::for_records(url, args.registry_ca_file.as_deref(), &args.broker).await?)
        } else if !args.raw && args.exec.is_none() && std::io::stdout().is_terminal() {
            Scope::Own(Box::new(OwnSubjects::new(args.broker.clone(), json)))
        } else {
            return Ok(None);
        };
        Ok(Some(Schemas { scope, decoder: Decoder::default(), json, warned: HashSet::new(), undecoded_values: 0 }))
    }

    /// Decodes a record, and warns of the first failure of each schema.
    pub(super) async fn decode(&mut self, record: &ConsumedRecord) -> Decoded {
        let key = self.decode_part(record, "key", record.key.as_deref()).await;
        let value = self.decode_part(record, "value", record.value.as_deref()).await;
        Decoded { key, value }
    }

    /// Fails if a value was not decoded. Keys do not count, because a binary number may look like the wire format.
    pub(super) fn check(&self) -> Result<()> {
        let count = counted(self.undecoded_values, "value");
        ensure!(self.undecoded_values == 0, "{count} could not be decoded; see the warnings above");
        Ok(())
    }

    async fn decode_part(
        &mut self,
        record: &ConsumedRecord,
        name: &str,
        bytes: Option<&[u8]>,
    ) -> Option<DecodedPayload> {
        let ConsumedRecord { topic, partition, offset, .. } = record;
        let (id, payload) = split_payload(bytes?)?;
        let registry = match &mut self.scope {
            Scope::All(registry) => &*registry,
            Scope::Own(subjects) => subjects.registry_with(&format!("{topic}-{name}"), id).await?,
        };
        let decoded = self.decoder.decode(id, payload, lookup::sources(registry, id)).await;

        if let Err(why) = &decoded.json {
            if matches!(self.scope, Scope::Own(_)) {
                return None;
            }
            self.undecoded_values += u64::from(name == "value");
            if self.warned.len() < WARNING_COUNT_MAX && self.warned.insert(id) {
                let place = format!("topic {topic} partition {partition} offset {offset}");
                warn(&format!("{place}: the {name} with schema {id} could not be decoded: {why}"), self.json);
            }
        }
        Some(decoded)
    }
}
