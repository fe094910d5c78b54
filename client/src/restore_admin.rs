//! The requests with which `ouzel backup restore` restores a topic. They need the permission to alter the
//! cluster. All of them can be repeated, so they are retried until the operation timeout while their errors may pass.

use bytes::Bytes;
use ouzel_protocol::native::{
    Api, BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, ImportRequest, ImportResponse,
    RestoreGroupRequest, RestoreGroupResponse,
};

use crate::admin::Admin;
use crate::cluster::by_owner;
use crate::connection::Connection;
use crate::error::ClientError;

#[doc(hidden)]
impl Admin {
    /// Creates a topic that is hidden from clients, or resumes its restore.
    ///
    /// # Errors
    /// Fails if the topic cannot be created or is being restored from another backup, or the retries exceed the
    /// operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the topic may or may not be created. It is safe to call this again.
    pub async fn begin_restore(&self, request: &BeginRestoreRequest) -> Result<BeginRestoreResponse, ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            let body = self.call(&connection, Api::BeginRestore, |out| request.encode(out)).await?;
            connection.decoded(BeginRestoreResponse::decode(&body))
        };
        self.cluster().retried(ask).await
    }

    /// Appends batches at their original offsets, provided that the log ends where the request expects. If a response
    /// is lost, the retry therefore does not append them again.
    ///
    /// # Errors
    /// Fails if the topic is not being restored, a batch is invalid, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the batches may or may not be appended. It is safe to call this again.
    pub async fn import(&self, topic: &str, request: &ImportRequest) -> Result<ImportResponse, ClientError> {
        let ask = || async {
            let topic = self.cluster().topic_in_any_state(topic).await?;
            let owner = by_owner(&topic, &[(request.partition, ())])?.into_keys().next().flatten();
            let connection = self.cluster().connection_towards(owner.as_ref()).await?;
            let body = self.call(&connection, Api::Import, |out| request.encode(out)).await?;
            connection.decoded(ImportResponse::decode(&body))
        };
        self.cluster().retried(ask).await
    }

    /// Sets a group's positions in a topic that is being restored.
    ///
    /// # Errors
    /// Fails if the topic is not being restored, the group is of another kind, its coordinator has reached a limit, or
    /// the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the positions may or may not be set. It is safe to call this again.
    pub async fn restore_group(&self, request: &RestoreGroupRequest) -> Result<RestoreGroupResponse, ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            let body = self.call(&connection, Api::RestoreGroup, |out| request.encode(out)).await?;
            connection.decoded(RestoreGroupResponse::decode(&body))
        };
        self.cluster().retried(ask).await
    }

    /// Makes a restored topic visible.
    ///
    /// # Errors
    /// Fails if the topic has been deleted, the gaps do not match it, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the topic may or may not become visible. It is safe to call this again.
    pub async fn finish_restore(&self, request: &FinishRestoreRequest) -> Result<(), ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            self.call(&connection, Api::FinishRestore, |out| request.encode(out)).await.map(drop)
        };
        self.cluster().retried(ask).await
    }

    pub(crate) async fn call(
        &self,
        connection: &Connection,
        api: Api,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Bytes, ClientError> {
        let call = connection.call_with(api, self.cluster().config.request_timeout, encode);
        self.cluster().unless_down(connection, call).await
    }
}
