//! Members of classic groups, which only join and send heartbeats.

use anyhow::{Result, ensure};
use ouzel_protocol::kafka::{
    ApiKey, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, JoinProtocol, KafkaError,
    SyncGroupRequest, SyncGroupResponse,
};

use super::connection::Connection;
use super::heartbeats;

/// A member of one group.
pub(super) struct Member {
    connection: Connection,
    group: String,
    member_id: String,
    generation: i32,
}

impl heartbeats::Member for Member {
    fn open(address: &str, group: usize) -> Result<Member> {
        let connection = Connection::open(address)?;
        let group = format!("classic-{group}");
        Ok(Member { connection, group, member_id: String::new(), generation: -1 })
    }

    /// Joins all members. They are assigned no partitions.
    fn join(members: &mut [Member]) -> Result<()> {
        for member in &mut *members {
            let request = JoinGroupRequest {
                group_id: &member.group,
                session_timeout_ms: 60_000,
                rebalance_timeout_ms: 60_000,
                protocol_type: "consumer",
                protocols: [JoinProtocol { name: "range", metadata: b"" }].into_iter().collect(),
                ..Default::default()
            };
            member.connection.send(3, &request)?;
        }
        for member in &mut *members {
            member.connection.receive()?;
            let response: JoinGroupResponse<'_> = member.connection.response(ApiKey::JoinGroup, 3)?;
            ensure!(response.error_code == KafkaError::NONE, "a join was refused: {:?}", response.error_code);
            (member.member_id, member.generation) = (response.member_id.to_owned(), response.generation_id);
        }
        for member in &mut *members {
            let request = SyncGroupRequest {
                group_id: &member.group,
                generation_id: member.generation,
                member_id: &member.member_id,
                ..Default::default()
            };
            member.connection.send(2, &request)?;
        }
        for member in &mut *members {
            member.connection.receive()?;
            let response: SyncGroupResponse<'_> = member.connection.response(ApiKey::SyncGroup, 2)?;
            ensure!(response.error_code == KafkaError::NONE, "a sync was refused: {:?}", response.error_code);
        }
        Ok(())
    }

    fn beat(&mut self) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: &self.group,
            generation_id: self.generation,
            member_id: &self.member_id,
            ..Default::default()
        };
        self.connection.send(4, &request)?;
        self.connection.receive()?;
        let response: HeartbeatResponse = self.connection.response(ApiKey::Heartbeat, 4)?;
        ensure!(response.error_code == KafkaError::NONE, "a heartbeat was refused: {:?}", response.error_code);
        Ok(())
    }
}
