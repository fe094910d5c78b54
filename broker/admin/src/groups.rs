//! One group as JSON, in the format of `ouzel group describe --json`. Its coordinator supplies the committed offsets,
//! and the partition leaders supply the end offsets for its lag. `group_summaries.rs` lists all groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::admin::{
    CoordinatorError, GroupDetail, LogQuery, LogSource, PartitionCommit, Scope, ShareProgress, View, partition_of,
};
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_client::{Client, ClientError, SHARE_GROUP_KIND, TopicPartition};
use ouzel_groups::TopicName;
use ouzel_protocol::{MemberDescription, Offset, PartitionIndex};

use super::gate::HttpClient;
use super::group_summaries::visible_name;
use super::queues::ReportedQueues;
use super::remote::{LOOK_MS_MAX, RemoteClient};
use super::responses::{HandlerResult, HttpError, Json, PathParams, first_rows};
use super::{Admin, missing};
use crate::limits::ADMIN_ROW_COUNT_MAX;

/// The sources of one response about groups: the shards of this node, and the other nodes.
struct Sources<'a> {
    admin: &'a Admin,
    client: &'a HttpClient,
    view: View,
    remote: RemoteClient<'a>,
}

impl<'a> Sources<'a> {
    async fn new(admin: &'a Admin, client: &'a HttpClient) -> Result<Self, HttpError> {
        let view = admin.calls().view().await?;
        Ok(Self { admin, client, view, remote: RemoteClient::new(admin, LOOK_MS_MAX) })
    }

    /// Asks the coordinator of a group. Leaves out the topics that the client may not describe.
    async fn group(&self, group_id: &str) -> Result<GroupDetail, HttpError> {
        let GroupDetail { describe, mut committed, mut committed_count } = self.whole_group(group_id).await?;
        let authorizer = self.client.authorizer.clone();
        committed_count -= committed.extract_if(.., |commit| !authorizer.sees_topic(commit.topic.as_str())).count();
        let describe = Box::new(move |image: &MetadataImage, count_max| {
            let (mut described, left_out) = describe(image, count_max);
            for member in &mut described.members {
                member.topics.retain(|topic| authorizer.sees_topic(topic));
                member.assignment.retain(|topic| authorizer.sees_topic(&topic.name));
                member.target.retain(|topic| authorizer.sees_topic(&topic.name));
            }
            (described, left_out)
        });
        Ok(GroupDetail { describe, committed, committed_count })
    }

    async fn whole_group(&self, group_id: &str) -> Result<GroupDetail, HttpError> {
        let unknown =
            || HttpError::not_found(format!("there is no group {group_id}"), "it was deleted, or it never existed");
        let topic = self.view.image.topic_named(OFFSETS_TOPIC).ok_or_else(unknown)?;
        let Partition { leader, shard, .. } =
            self.view.resolve(topic.partition(partition_of(topic, group_id).partition).ok_or_else(unknown)?);
        if leader != Some(self.view.node) {
            return self.remote_group(group_id).await;
        }
        let response = self.admin.calls().one(shard, |shard| shard.group(group_id.to_owned())).await;
        let looked = response.map_err(|why| HttpError::by_shard(shard, why))?;
        let unread = |why: CoordinatorError| {
            HttpError::unavailable(format!("group {group_id} is unavailable right now"), why.message())
        };
        Ok(*looked.map_err(unread)?.ok_or_else(unknown)?)
    }

    async fn remote_group(&self, group_id: &str) -> Result<GroupDetail, HttpError> {
        let subject = format!("group {group_id}");
        let described =
            self.remote.look(&subject, |client| async { client.admin().describe_group(group_id).await }).await?;
        let mut committed =
            self.remote.look(&subject, |client| remote_commits(client, group_id, &described.kind)).await?;

        let committed_count = committed.len();
        committed.truncate(ADMIN_ROW_COUNT_MAX);
        Ok(GroupDetail { describe: Box::new(|_, _| (described, 0)), committed, committed_count })
    }
}

async fn remote_commits(client: &Client, group_id: &str, kind: &str) -> Result<Vec<PartitionCommit>, ClientError> {
    let commit = |at: TopicPartition, offset, lag: Option<u64>| PartitionCommit {
        topic: TopicName::from(&*at.topic),
        partition: at.partition,
        offset,
        share: lag.map(ShareProgress::Lag),
    };

    if kind == SHARE_GROUP_KIND {
        let positions = client.admin().queue_positions(group_id).await?;
        return Ok(positions.into_iter().map(|(at, position)| commit(at, position.start, position.lag)).collect());
    }
    let offsets = client.admin().committed_offsets(group_id).await?;
    Ok(offsets.into_iter().map(|(at, offset)| commit(at, offset, None)).collect())
}

pub(super) async fn describe(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group_id): PathParams<String>,
) -> HandlerResult<api::Group> {
    let sources = Sources::new(&admin, &client).await?;
    let GroupDetail { describe, committed, committed_count } = sources.group(&group_id).await?;
    let (described, members_left_out) = describe(&sources.view.image, ADMIN_ROW_COUNT_MAX);
    let (rows, left_out) = rows(&described.members, &committed, committed_count);

    let view = &sources.view;
    let queries: Vec<_> = rows
        .iter()
        .map(|(&(topic, partition), row)| LogQuery::named(&view.image, topic, partition, row.committed))
        .collect();
    let logs = admin.calls().logs(view, LogSource::Leader, queries.clone()).await?;
    let missing = missing::of_logs(view, &queries, &logs);
    let queues = ReportedQueues::gather(&admin, view, Scope::Cluster, &[&described.kind]).await;
    let jobs = queues.jobs(&group_id, &described.kind, |id| visible_name(view, &client, id).is_some());

    let commits = BTreeMap::from_iter(committed.iter().map(|commit| (commit.at(), commit)));
    let offsets = rows.iter().zip(logs).map(|((&(topic, partition), &GroupPartition { committed, member }), log)| {
        let lag = commits.get(&(topic, partition)).map(|commit| commit.lag(log.as_ref())).unwrap_or_default();
        api::GroupOffset {
            topic: topic.to_owned(),
            partition: partition.0,
            committed_offset: committed.map(|offset| offset.0),
            end_offset: log.map(|log| log.high_watermark.0),
            lag: lag.records(),
            lag_seconds: lag.seconds(),
            member: member.map(String::from),
        }
    });
    let offsets = first_rows(offsets);
    let members = first_rows(described.members.iter().map(api::GroupMember::from));
    Ok(Json(api::Group {
        group: group_id,
        kind: described.kind.as_str().into(),
        state: described.state.as_str().into(),
        protocol_type: described.protocol_type,
        assignor: described.assignor,
        epoch: described.epoch.map(|epoch| epoch.0),
        assignment_epoch: described.assignment_epoch.map(|epoch| epoch.0),
        members_left_out: members_left_out + described.members.len() - members.len(),
        members,
        left_out: left_out + rows.len() - offsets.len(),
        offsets,
        jobs,
        missing,
    }))
}

/// One partition of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct GroupPartition<'a> {
    committed: Option<Offset>,
    /// The assigned member. If the partition has several members, this is the first.
    member: Option<&'a str>,
}

type GroupPartitions<'a> = BTreeMap<(&'a str, PartitionIndex), GroupPartition<'a>>;

/// Returns the partitions that have a committed offset or a member, up to [`ADMIN_ROW_COUNT_MAX`], and the number of
/// partitions left out. `committed` has the first of `committed_count` offsets.
fn rows<'a>(
    members: &'a [MemberDescription],
    committed: &'a [PartitionCommit],
    committed_count: usize,
) -> (GroupPartitions<'a>, usize) {
    let mut rows: GroupPartitions<'_> = committed
        .iter()
        .map(|commit| (commit.at(), GroupPartition { committed: Some(commit.offset), member: None }))
        .collect();
    for member in members {
        for topic in &member.assignment {
            for partition in &topic.partitions {
                rows.entry((&topic.name, *partition)).or_default().member.get_or_insert(&member.member_id);
            }
        }
    }
    let unknown_count = committed_count - committed.len();
    let behind = rows.keys().nth(ADMIN_ROW_COUNT_MAX).copied().map(|first| rows.split_off(&first));
    (rows, unknown_count + behind.map_or(0, |behind| behind.len()))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{AssignedTopic, MemberEpoch};

    use super::*;

    fn committed(topic: &str, partition: u32) -> PartitionCommit {
        PartitionCommit {
            topic: TopicName::from(topic),
            partition: PartitionIndex(partition),
            offset: Offset(7),
            share: None,
        }
    }

    fn reader(member_id: &str, partitions: std::ops::Range<u32>) -> MemberDescription {
        let partitions = partitions.map(PartitionIndex).collect();
        let assignment = vec![AssignedTopic { name: "m".to_owned(), partitions }];
        MemberDescription {
            member_id: member_id.to_owned(),
            instance_id: None,
            client_id: String::new(),
            host: String::new(),
            epoch: Some(MemberEpoch(1)),
            topics: Vec::new(),
            pattern: None,
            target: Vec::new(),
            assignment,
        }
    }

    #[test]
    fn rows_are_the_first_committed_or_assigned_partitions_and_the_others_are_counted() {
        let most = u32::try_from(ADMIN_ROW_COUNT_MAX).expect("a small number");
        let members = [reader("one", 0..3), reader("two", 2..most)];
        let offsets = [committed("a", 0), committed("m", 1), committed("z", 0)];
        let (found, left_out) = rows(&members, &offsets, 3);
        // The rows are sorted: "a", then all partitions of "m" but one. That one and "z" are left out.
        assert_eq!((found.len(), left_out), (ADMIN_ROW_COUNT_MAX, 2));
        let row = |topic, partition| found.get(&(topic, PartitionIndex(partition))).copied();
        assert_eq!(row("a", 0), Some(GroupPartition { committed: Some(Offset(7)), member: None }));
        assert_eq!(row("m", 1), Some(GroupPartition { committed: Some(Offset(7)), member: Some("one") }));
        assert_eq!(row("m", 2), Some(GroupPartition { committed: None, member: Some("one") }));
        assert_eq!(row("m", 3), Some(GroupPartition { committed: None, member: Some("two") }));
        assert_eq!((row("m", most - 1), row("z", 0)), (None, None));
        let (found, left_out) = rows(&[], &offsets, 1_000);
        assert_eq!((found.len(), left_out), (3, 997));
    }
}
