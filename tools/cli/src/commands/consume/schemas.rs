//! Decodes keys and values by a schema registry, with the decoder of the console. That decoder is a child process, so
//! a hostile schema costs only the records that use it.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use ouzel_admin::{DecodedPayload, SchemaRegistry};
use ouzel_client::ConsumedRecord;
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use crate::output::print_note;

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
            object[format!("{name}_schema_id")] = (*id).into();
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

/// A registry, and the failures of one run.
pub(super) struct Schemas {
    registry: SchemaRegistry,
    json: bool,
    warned: HashSet<u32>,
    undecoded_values: u64,
}

impl Schemas {
    pub(super) fn new(url: &str, json: bool) -> Result<Schemas> {
        // The error does not repeat the URL, which may have a password.
        ensure!(
            (url.starts_with("http://") || url.starts_with("https://")) && !url.contains(['@', '?', '#', ',']),
            "--schema-registry takes one URL like http://HOST:8081; if the registry needs a password, use a local \
             proxy"
        );
        Ok(Schemas { registry: SchemaRegistry::new(url), json, warned: HashSet::new(), undecoded_values: 0 })
    }

    /// Decodes a record, and warns of the first failure of each schema.
    pub(super) async fn decode(&mut self, record: &ConsumedRecord) -> Decoded {
        let key = self.registry.decode(record.key.as_deref()).await;
        let value = self.registry.decode(record.value.as_deref()).await;
        for (name, payload) in [("key", &key), ("value", &value)] {
            let Some(DecodedPayload { id, json: Err(why) }) = payload else { continue };
            self.undecoded_values += u64::from(name == "value");
            if self.warned.len() < WARNING_COUNT_MAX && self.warned.insert(*id) {
                let ConsumedRecord { topic, partition, offset, .. } = record;
                let place = format!("topic {topic} partition {partition} offset {offset}");
                let line = format!("{place}: the {name} with schema {id} could not be decoded: {why}");
                print_note(&if self.json {
                    json!({ "warning": line }).to_string()
                } else {
                    format!("warning: {line}")
                });
            }
        }
        Decoded { key, value }
    }

    /// Fails if a value was not decoded. Keys do not count, because a binary number may look like the wire format.
    pub(super) fn check(&self) -> Result<()> {
        ensure!(
            self.undecoded_values == 0,
            "{} could not be decoded; check --schema-registry, and see the warnings above",
            counted(self.undecoded_values, "value")
        );
        Ok(())
    }
}
