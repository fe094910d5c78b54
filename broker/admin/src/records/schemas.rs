//! Decodes the keys and values of one page of records.
//!
//! With the setting `schema.registry.url`, every id is looked up in that registry. Otherwise an id must belong to the
//! topic's own subject in ours, because ordinary binary values can look like ids, and because the reader of a topic may
//! not be allowed to see other subjects.

use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_protocol::holders::Holder;
use ouzel_schemas::lookup::{self, Fetch};
use ouzel_schemas::registry::Deleted;
use ouzel_schemas::{DecodedPayload, Reason, SchemaId, Sources, split_payload};

use crate::{Admin, fetch};

/// The longest wait for the registry's newest schemas. After that, we decode with those that this node has.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct RecordDecoder<'a> {
    admin: &'a Admin,
    topic: &'a str,
    holder: &'a Holder,
    has_caught_up: bool,
}

/// A registry at a URL.
struct External<'a>(&'a str);

impl<'a> RecordDecoder<'a> {
    /// Returns `None` if there are no schemas anywhere.
    pub(super) fn new(admin: &'a Admin, image: &MetadataImage, topic: &'a str, holder: &'a Holder) -> Option<Self> {
        let has_schemas = admin.external_registry.is_some() || image.topic_named(SCHEMAS_TOPIC).is_some();
        has_schemas.then_some(Self { admin, topic, holder, has_caught_up: false })
    }

    /// Decodes the `part` of a record, which is `key` or `value`. Returns `None` if it has no schema.
    pub(super) async fn decode(&mut self, part: &str, bytes: Option<&[u8]>) -> Option<DecodedPayload> {
        let (id, payload) = split_payload(bytes?)?;
        if let Some(url) = &self.admin.external_registry {
            return Some(self.decode_in_turn(id, payload, lookup::sources(&External(url), id)).await);
        }

        let log = &self.admin.registry.log;
        if !std::mem::replace(&mut self.has_caught_up, true) {
            let _ = tokio::time::timeout(CATCH_UP_TIME_MAX, log.catch_up()).await;
        }
        let subject = format!("{}-{part}", self.topic);
        let schema = log.read(|state| state.versions(&subject, Deleted::Included).rfind(|one| one.id == id))?.schema;
        Some(self.decode_in_turn(id, payload, async { Ok(log.read(|state| state.sources(&schema))?) }).await)
    }

    /// Waits for the decoder, which users take turns at. A payload can keep it busy for seconds, so one user's
    /// concurrent requests would otherwise make those of all others time out.
    async fn decode_in_turn(
        &self,
        id: SchemaId,
        payload: &[u8],
        lookup: impl Future<Output = Result<Sources, Reason>>,
    ) -> DecodedPayload {
        let _turn = self.admin.decoder_turn.acquire(self.holder.clone()).await;
        self.admin.decoder.decode(id, payload, lookup).await
    }
}

impl Fetch for External<'_> {
    async fn fetch(&self, path: &str) -> Result<Vec<u8>, Reason> {
        let url = format!("{}{path}", self.0.trim_end_matches('/'));
        let body = fetch::body(&url, Sources::BYTES_MAX).await;
        Ok(body.map_err(|why| format!("cannot get {url}: {why}"))?.into())
    }
}
