//! The share group of a turn: its settings, the heartbeats of all its members, and its deletion. It has the name of the
//! topic. Workers have fixed partitions, so an assignment only shows that a partition is ready.

use std::collections::BTreeSet;
use std::time::Duration;

use ouzel_client::Address;
use ouzel_protocol::MemberEpoch;
use ouzel_protocol::kafka::{
    ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource,
    KafkaError, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, config_operation, resource_type,
};
use ouzel_toolkit::kafka::{Cluster, Connection, RunError, retried};
use tokio::time::sleep;

use crate::kafka::client::TurnState;
use crate::kafka::load::Workers;

/// Kafka's default.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// A share group with settings.
#[derive(Debug)]
pub(crate) struct ShareGroup<'a> {
    stage: &'a TurnState<'a>,
    cluster: Cluster,
    workers: Workers,
    members: Vec<(String, MemberEpoch)>,
    /// The partitions that any member has got.
    assigned: BTreeSet<i32>,
}

impl<'a> ShareGroup<'a> {
    /// Gives the group its settings. Call it before the producers run, so that all nodes know the settings in time.
    pub(crate) async fn configure(
        stage: &'a TurnState<'a>,
        cluster: Cluster,
        workers: Workers,
    ) -> Result<ShareGroup<'a>, RunError> {
        let mut group = ShareGroup { stage, cluster, workers, members: Vec::new(), assigned: BTreeSet::new() };
        retried(async || group.alter_settings(config_operation::SET).await).await?;
        Ok(group)
    }

    /// Deletes the settings, and the group if it got members.
    pub(crate) async fn delete(mut self) -> Result<(), RunError> {
        retried(async || self.alter_settings(config_operation::DELETE).await).await?;
        if self.members.is_empty() {
            return Ok(());
        }

        retried(async || {
            self.members.iter_mut().for_each(|(_, epoch)| *epoch = MemberEpoch::LEAVE);
            self.send_heartbeats().await?;
            let request = DeleteGroupsRequest { groups_names: [self.stage.topic].into() };
            let response = self.coordinator().await?.call(&request).await?;
            let deleted: DeleteGroupsResponse<'_> = response.decode()?;
            let mut existing = deleted.results.iter().filter(|one| one.error_code != KafkaError::GROUP_ID_NOT_FOUND);
            existing.try_for_each(|one| RunError::check(ApiKey::DeleteGroups, one.error_code, None))
        })
        .await
    }

    /// Adds a member for each worker, and waits until all partitions are assigned. Returns the ids of the members.
    pub(super) async fn join(&mut self) -> Result<Vec<String>, RunError> {
        // The ids have the form of those of Java's consumer: 16 bytes in Base64.
        let member_ids: Vec<String> = (0..self.workers.count).map(|index| format!("worker{index:015}A")).collect();
        self.members = member_ids.iter().map(|id| (id.clone(), MemberEpoch::JOIN)).collect();
        retried(async || {
            self.send_heartbeats().await?;
            if self.assigned.len() >= self.stage.load.partitions as usize || self.stage.progress.is_cancelled() {
                return Ok(());
            }
            let problem =
                Some("a partition was not assigned; on Kafka, check that the __share_group_state topic exists");
            RunError::check(ApiKey::ShareGroupHeartbeat, KafkaError::COORDINATOR_NOT_AVAILABLE, problem)
        })
        .await?;
        Ok(member_ids)
    }

    /// Sends heartbeats until they fail for good. Cancel-safe.
    pub(super) async fn stay(&mut self) -> RunError {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            if let Err(error) = retried(async || self.send_heartbeats().await).await {
                return error;
            }
        }
    }

    async fn send_heartbeats(&mut self) -> Result<(), RunError> {
        let mut connection = self.coordinator().await?;
        for (member_id, epoch) in &mut self.members {
            let request = ShareGroupHeartbeatRequest {
                group_id: self.stage.topic,
                member_id,
                member_epoch: epoch.0,
                rack_id: None,
                subscribed_topic_names: Some([self.stage.topic].into()),
            };
            let response = connection.call(&request).await?;
            let result: ShareGroupHeartbeatResponse<'_> = response.decode()?;
            *epoch = match result.error_code {
                KafkaError::UNKNOWN_MEMBER_ID | KafkaError::FENCED_MEMBER_EPOCH | KafkaError::GROUP_ID_NOT_FOUND => {
                    MemberEpoch::JOIN
                }
                code => {
                    RunError::check(ApiKey::ShareGroupHeartbeat, code, result.error_message)?;
                    MemberEpoch(result.member_epoch)
                }
            };
            for topic in result.assignment.iter().flat_map(|assignment| &assignment.topic_partitions) {
                self.assigned.extend(topic.partitions.iter());
            }
        }
        Ok(())
    }

    async fn coordinator(&mut self) -> Result<Connection, RunError> {
        let request = FindCoordinatorRequest { key: self.stage.topic, ..Default::default() };
        let response = self.cluster.call(&request).await?;
        let found: FindCoordinatorResponse<'_> = response.decode()?;
        RunError::check(ApiKey::FindCoordinator, found.error_code, found.error_message)?;
        let port = u16::try_from(found.port).map_err(|_| response.bad(format!("{} is not a port", found.port)))?;
        Connection::open(&Address::new(found.host, port), self.stage.security).await
    }

    async fn alter_settings(&mut self, config_operation: i8) -> Result<(), RunError> {
        let locks = self.workers.locks.to_string();
        let settings = [("share.auto.offset.reset", "earliest"), ("share.partition.max.record.locks", locks.as_str())];
        let configs = settings.map(|(name, value)| IncrementalConfig { name, config_operation, value: Some(value) });
        let resource = IncrementalResource {
            resource_type: resource_type::GROUP,
            resource_name: self.stage.topic,
            configs: configs.into(),
        };
        let request = IncrementalAlterConfigsRequest { resources: [resource].into(), validate_only: false };
        let response = self.cluster.call(&request).await?;
        let altered: IncrementalAlterConfigsResponse<'_> = response.decode()?;
        let result = altered.responses.iter().next().ok_or_else(|| response.bad("the group is missing"))?;
        RunError::check(ApiKey::IncrementalAlterConfigs, result.error_code, result.error_message)
    }
}
