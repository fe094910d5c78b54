//! The requests with which `ouzel mirror` follows another cluster. Except for [`Admin::mirrors`], they need the
//! permission to alter the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::{
    AlterMirrorsRequest, Api, DescribeMirrorsResponse, FEATURE_MIRRORS, FRAME_BYTES_MAX, FRAME_HEADER_BYTES,
    IMPORT_COUNT_MAX, ImportManyRequest, ImportManyResponse, ImportRequest, ImportResponse, ImportResult, MirrorChange,
    MirrorDescription, MirrorGroupOutcome, MirrorGroupRequest, MirrorGroupResponse,
};

use crate::address::Address;
use crate::admin::Admin;
use crate::cluster::by_owner;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::metadata::{Topic, TopicState};

type ImportOutcome = Result<ImportResponse, ClientError>;

#[doc(hidden)]
impl Admin {
    /// Returns the mirrors and promoted topics that the user may describe, according to up-to-date metadata.
    ///
    /// # Errors
    /// Fails if the broker is too old to have mirrors, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// This changes nothing, so you can drop the future at any time.
    pub async fn mirrors(&self) -> Result<Vec<MirrorDescription>, ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            let body = self.call_about_mirrors(&connection, Api::DescribeMirrors, |_| {}).await?;
            Ok(connection.decoded(DescribeMirrorsResponse::decode(&body))?.mirrors)
        };
        self.cluster().retried(ask).await
    }

    /// Creates, adopts or promotes mirrors, or stores their reports.
    ///
    /// # Errors
    /// Fails if a topic's state does not allow the change, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the change may or may not be made. It is safe to call this again.
    pub async fn alter_mirrors(&self, change: &MirrorChange) -> Result<(), ClientError> {
        let request = AlterMirrorsRequest { change: change.clone() };
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            self.call_about_mirrors(&connection, Api::AlterMirrors, |out| request.encode(out)).await.map(drop)
        };
        self.cluster().retried(ask).await
    }

    /// Copies a group's positions in some mirrors, unless the group has moved to this cluster.
    ///
    /// # Errors
    /// Fails if the group is of another kind, its coordinator has reached a limit, or the retries exceed the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the positions may or may not be set. It is safe to call this again.
    pub async fn mirror_group(&self, request: &MirrorGroupRequest) -> Result<MirrorGroupOutcome, ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            let body = self.call_about_mirrors(&connection, Api::MirrorGroup, |out| request.encode(out)).await?;
            Ok(connection.decoded(MirrorGroupResponse::decode(&body))?.outcome)
        };
        self.cluster().retried(ask).await
    }

    /// Sends imports, each with the name of its topic, to the owners of their partitions concurrently. Returns their
    /// outcomes in the same order. Nothing is retried, because the caller may have to compare the logs first.
    ///
    /// # Cancel safety
    /// If you drop the future, any of the batches may or may not be appended. It is safe to call this again.
    pub async fn import_many(&self, imports: &[(&str, ImportRequest)]) -> Vec<ImportOutcome> {
        let cluster = self.cluster();
        let topics = self.topics_of_imports(imports).await;
        let seen = cluster.image().generation;

        let mut outcomes = Vec::with_capacity(imports.len());
        let mut owners: HashMap<Option<Address>, Vec<usize>> = HashMap::new();
        for (index, (name, import)) in imports.iter().enumerate() {
            match topics[name].clone().and_then(|topic| by_owner(&topic, &[(import.partition, ())])) {
                Ok(owner) => owners.entry(owner.into_keys().next().flatten()).or_default().push(index),
                Err(error) => outcomes.push((index, Err(error))),
            }
        }

        let sent = owners.iter().map(|(owner, indices)| {
            self.import_at(owner.as_ref(), indices.iter().map(|index| imports[*index].1.clone()).collect())
        });
        let responses = join_all(sent).await;
        outcomes.extend(owners.values().flatten().copied().zip(responses.into_iter().flatten()));

        let may_be_stale = outcomes.iter().any(|(_, outcome)| outcome.as_ref().is_err_and(ClientError::is_retriable));
        if may_be_stale && let Err(error) = cluster.refresh(seen).await {
            tracing::debug!(%error, "metadata refresh failed");
        }
        outcomes.sort_by_key(|(index, _)| *index);
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    /// Looks up the topics of imports, and only asks a broker for those that the routing table is missing.
    async fn topics_of_imports<'a>(
        &self,
        imports: &[(&'a str, ImportRequest)],
    ) -> HashMap<&'a str, Result<Arc<Topic>, ClientError>> {
        let cluster = self.cluster();
        // This lets the first refresh bring all of the missing topics.
        imports.iter().for_each(|(name, _)| cluster.keep_refreshing(name));

        let mut topics: HashMap<&str, Result<Arc<Topic>, ClientError>> = HashMap::new();
        let mut outage: Option<ClientError> = None;
        for (name, import) in imports {
            if topics.get(name).is_some_and(Result::is_err) {
                continue;
            }

            let image = cluster.image();
            let topic = match (image.topic(name), &outage) {
                (Some(TopicState::Known(topic) | TopicState::Restoring(topic)), _)
                    if topic.id == import.topic_id && topic.has(import.partition) =>
                {
                    Ok(Arc::clone(topic))
                }
                (_, Some(error)) => Err(error.clone()),
                (_, None) => cluster.topic_in_any_state(name).await,
            };
            // If no broker responds, the other topics don't each wait for that again.
            if let Err(error) = &topic
                && !matches!(error, ClientError::Topic { .. } | ClientError::UnknownTopic { .. })
                && error.is_retriable()
            {
                outage = Some(error.clone());
            }
            topics.insert(name, topic);
        }
        topics
    }

    /// Sends imports to one owner, in as few requests as its limits allow.
    async fn import_at(&self, owner: Option<&Address>, imports: Vec<ImportRequest>) -> Vec<ImportOutcome> {
        let connection = match self.cluster().connection_towards(owner).await {
            Ok(connection) => connection,
            Err(error) => return vec![Err(error); imports.len()],
        };

        let requests = split(imports, (connection.hello().frame_bytes_max as usize).min(FRAME_BYTES_MAX));
        let responses = join_all(requests.iter().map(|request| self.send_imports(&connection, request))).await;
        let mut outcomes = Vec::new();
        for (request, response) in requests.iter().zip(responses) {
            outcomes.extend(response.unwrap_or_else(|error| vec![Err(error); request.imports.len()]));
        }
        outcomes
    }

    async fn send_imports(
        &self,
        connection: &Connection,
        request: &ImportManyRequest,
    ) -> Result<Vec<ImportOutcome>, ClientError> {
        let body = self.call_about_mirrors(connection, Api::ImportMany, |out| request.encode(out)).await?;
        let results = connection.decoded(ImportManyResponse::decode(&body))?.results;
        if results.len() != request.imports.len() {
            let problem = format!("got {} results for {} imports", results.len(), request.imports.len());
            return Err(ClientError::Protocol { address: connection.address().clone(), problem });
        }

        let outcomes = results.into_iter().map(|ImportResult { error, message, response }| {
            response.ok_or_else(|| refused(connection, Api::Import, error, message))
        });
        Ok(outcomes.collect())
    }

    /// Sends a request, unless the broker is so old that it would close the connection instead of responding.
    async fn call_about_mirrors(
        &self,
        connection: &Connection,
        api: Api,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Bytes, ClientError> {
        if connection.hello().features & FEATURE_MIRRORS == 0 {
            let message = "this broker is too old for mirrors: install the new binary on all nodes, then run \
                           `ouzel cluster upgrade`";
            return Err(refused(connection, api, ErrorCode::UnsupportedVersion, message.to_owned()));
        }
        self.call(connection, api, encode).await
    }
}

/// Packs imports into requests in their order. An import that is too large by itself gets a request of its own.
fn split(imports: Vec<ImportRequest>, frame_bytes_max: usize) -> Vec<ImportManyRequest> {
    let mut requests: Vec<ImportManyRequest> = Vec::new();
    let mut frame_bytes = 0;
    for import in imports {
        let bytes = ImportManyRequest::entry_bytes(&import);
        frame_bytes += bytes;
        match requests.last_mut() {
            Some(last) if frame_bytes <= frame_bytes_max && last.imports.len() < IMPORT_COUNT_MAX => {
                last.imports.push(import);
            }
            _ => {
                frame_bytes = FRAME_HEADER_BYTES + size_of::<u32>() + bytes;
                requests.push(ImportManyRequest { imports: vec![import] });
            }
        }
    }
    requests
}

fn refused(connection: &Connection, api: Api, code: ErrorCode, message: String) -> ClientError {
    ClientError::Refused { what: api.name(), address: connection.address().clone(), code, message }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{Offset, PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn imports_are_split_at_the_frame_size_and_at_their_count_limit() {
        let import = ImportRequest {
            topic_id: TopicId(1),
            partition: PartitionIndex(0),
            previous_end: Offset::ZERO,
            log_start: Offset::ZERO,
            batches: Bytes::from_static(&[0; 60]),
        };
        for (count, frame_bytes_max, expected) in [
            (5, 228, vec![2, 2, 1]),
            (2, 227, vec![1, 1]),
            (2, 10, vec![1, 1]),
            (IMPORT_COUNT_MAX + 1, FRAME_BYTES_MAX, vec![IMPORT_COUNT_MAX, 1]),
        ] {
            let requests = split(vec![import.clone(); count], frame_bytes_max);
            assert_eq!(Vec::from_iter(requests.iter().map(|request| request.imports.len())), expected);
        }
    }
}
