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
    /// Creates a topic that is hidden from clients, or continues its restore.
    ///
    /// # Errors
    /// Fails if the topic cannot be created, or is being restored from another backup.
    pub async fn begin_restore(&self, request: &BeginRestoreRequest) -> Result<BeginRestoreResponse, ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            let body = self.call(&connection, Api::BeginRestore, |out| request.encode(out)).await?;
            connection.decoded(BeginRestoreResponse::decode(&body))
        };
        self.cluster().retried(ask).await
    }

    /// Appends batches at their own offsets, if the log ends where the request says. If an attempt's response is lost,
    /// the next attempt finds that it does not.
    ///
    /// # Errors
    /// Fails if the topic is not being restored, or a batch is invalid.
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
    /// Fails if the topic is not being restored, the group is of another kind, or its coordinator has reached a limit.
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
    /// Fails if the topic has been deleted, or the gaps do not fit it.
    pub async fn finish_restore(&self, request: &FinishRestoreRequest) -> Result<(), ClientError> {
        let ask = || async {
            let connection = self.cluster().any_connection().await?;
            self.call(&connection, Api::FinishRestore, |out| request.encode(out)).await.map(drop)
        };
        self.cluster().retried(ask).await
    }

    async fn call(
        &self,
        connection: &Connection,
        api: Api,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Bytes, ClientError> {
        let call = connection.call_with(api, self.cluster().config.request_timeout, encode);
        self.cluster().unless_down(connection, call).await
    }
}
