//! `ouzel group`: lists, describes, alters, resets and deletes groups. This module formats the output, and shows the
//! effect of a reset before it is executed. The client library computes the new offsets. Runs on the CLI's main thread.

pub(crate) mod args;
mod members;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::GroupMember;
use ouzel_client::{
    Admin, AssignedTopic, ClientError, ErrorCode, GroupDescription, GroupSetting, ListedGroup, Listing,
    MemberDescription, Offset, OffsetReset, OffsetSpec, PartitionIndex, ResetTo, SHARE_GROUP_KIND, TopicPartition,
};
use ouzel_protocol::MemberEpoch;
use ouzel_protocol::units::counted;
use serde_json::{Value, json};
use tokio::time::timeout;

use self::args::{GroupCommand, GroupDeleteArgs, GroupListArgs, GroupNameArgs, GroupResetArgs};
use super::topic::is_online;
use crate::bounds::check_partitions;
use crate::connect::{BrokerArgs, block_on, connect};
use crate::output::{print_json, print_line, print_note, table};
use crate::printable::printable;
use crate::refusal::{check_complete, explained, is_broken_pipe};
use crate::selection::parse_pattern;

/// Time that a description waits for the election of leaders.
const LEADER_WAIT: Duration = Duration::from_secs(3);
const DEAD_LETTER_TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";

pub(crate) fn run(command: GroupCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    block_on(async {
        let admin = connect(broker).await?.admin();
        match command {
            GroupCommand::List(args) => list(&admin, &args, json).await,
            GroupCommand::Describe(args) => describe_all(&admin, &args, json).await,
            GroupCommand::Settings { group } => settings::show(&admin, &group, json).await,
            GroupCommand::Alter(args) => settings::alter(&admin, args, json).await,
            GroupCommand::ResetOffsets(args) => reset(&admin, &args, json).await,
            GroupCommand::DeleteOffsets { group, topics, confirm } => {
                let question = format!("Delete the offsets of group {group} for {}?", topics.join(", "));
                confirm.prompt(&admin, broker, json).await?.confirm(&question)?;
                delete_offsets(&admin, &group, &topics, json).await
            }
            GroupCommand::RemoveMembers(args) => members::remove(&admin, broker, &args, json).await,
            GroupCommand::Delete(args) => delete_all(&admin, broker, &args, json).await,
        }
    })
}

async fn list(admin: &Admin, args: &GroupListArgs, json: bool) -> Result<()> {
    let states: Vec<&str> = args.states.iter().map(String::as_str).collect();
    let kinds: Vec<&str> = args.kinds.iter().map(String::as_str).collect();
    let Listing { items, missing } = admin.available_groups(&states, &kinds).await?;
    print_list(items, json)?;
    check_complete(missing)
}

fn print_list(groups: Vec<ListedGroup>, json: bool) -> Result<()> {
    if json {
        let groups: Vec<Value> = groups
            .iter()
            .map(|group| {
                json!({
                    "group": group.group_id,
                    "kind": group.kind,
                    "protocol_type": group.protocol_type,
                    "state": group.state,
                })
            })
            .collect();
        return print_json(&json!({ "groups": groups }));
    }
    let or_dash = |text: String| if text.is_empty() { "-".to_string() } else { text };
    let rows =
        groups.into_iter().map(|group| vec![group.group_id, group.kind, group.state, or_dash(group.protocol_type)]);
    print_line(&table(&["group", "kind", "state", "protocol"], &[], rows))
}

/// A group's position in one partition, and the member that reads the partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Progress {
    topic: String,
    partition: PartitionIndex,
    /// In a share group, the first unfinished offset.
    committed: Option<Offset>,
    /// The lag of a share group, which finishes its records in any order.
    unfinished_count: Option<u64>,
    /// End of the partition; `None` if the topic is gone, or the partition has no leader.
    end: Option<Offset>,
    member: Option<String>,
}

impl Progress {
    /// Returns the number of unread records; `None` if one of the offsets is unknown.
    fn lag(&self) -> Option<u64> {
        self.unfinished_count.or_else(|| Some(self.end?.0.saturating_sub(self.committed?.0)))
    }
}

/// Returns the named groups, or those that match. Fails if a pattern has no group.
async fn selected(admin: &Admin, args: &GroupNameArgs) -> Result<BTreeSet<String>> {
    if !args.regex {
        return Ok(args.groups.iter().cloned().collect());
    }
    matching(&admin.list_groups(&[], &[]).await?, args)
}

fn matching(all: &[ListedGroup], args: &GroupNameArgs) -> Result<BTreeSet<String>> {
    let mut groups = BTreeSet::new();
    for word in &args.groups {
        let pattern = parse_pattern(word)?;
        let mut matching = all.iter().map(|group| &group.group_id).filter(|id| pattern.fits(id)).peekable();
        ensure!(
            matching.peek().is_some(),
            "no group matches `{word}` (the pattern must match the whole name); see `ouzel group list`"
        );
        groups.extend(matching.cloned());
    }
    Ok(groups)
}

async fn describe_all(admin: &Admin, args: &GroupNameArgs, json: bool) -> Result<()> {
    if !args.regex {
        return describe_each(admin, selected(admin, args).await?, json).await;
    }

    let Listing { items, missing } = admin.available_groups(&[], &[]).await?;
    let described = async { describe_each(admin, matching(&items, args)?, json).await }.await;
    check_complete(missing).and(described)
}

async fn describe_each(admin: &Admin, groups: BTreeSet<String>, json: bool) -> Result<()> {
    let mut waits = true;
    for (index, group) in groups.iter().enumerate() {
        if index > 0 && !json {
            print_line("")?;
        }
        describe(admin, group, &mut waits, json).await?;
    }
    Ok(())
}

async fn describe(admin: &Admin, group: &str, waits: &mut bool, json: bool) -> Result<()> {
    let described = admin.describe_group(group).await?;
    let mut progress = match described.kind.as_str() {
        SHARE_GROUP_KIND => queue_progress(admin, group).await?,
        _ => progress(&described.members, &admin.committed_offsets(group).await?),
    };
    for rows in progress.chunk_by_mut(|a, b| a.topic == b.topic) {
        match find_ends(admin, rows, waits).await {
            Ok(()) => {}
            // For a moment, the offsets of a deleted topic still exist.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if json {
        return print_json(&as_json(group, &described, &progress));
    }
    print_line(&as_text(group, &described, &progress))
}

/// Returns the rows of a share group. They name no member, because members share their partitions.
async fn queue_progress(admin: &Admin, group: &str) -> Result<Vec<Progress>> {
    let rows = admin.queue_positions(group).await?.into_iter().map(|(at, position)| Progress {
        topic: at.topic.to_string(),
        partition: at.partition,
        committed: Some(position.start),
        unfinished_count: position.lag,
        end: None,
        member: None,
    });
    Ok(rows.collect())
}

/// Sets the ends in the rows of one topic. Clears `waits` after a wait in vain, so that an outage delays only once.
async fn find_ends(admin: &Admin, rows: &mut [Progress], waits: &mut bool) -> Result<(), ClientError> {
    let wanted: Vec<_> = rows.iter().map(|row| (row.partition, OffsetSpec::Latest)).collect();
    let topic = rows[0].topic.clone();
    if *waits && let Ok(ends) = timeout(LEADER_WAIT, admin.list_offsets(&topic, &wanted)).await {
        rows.iter_mut().zip(ends?).for_each(|(row, end)| row.end = Some(end));
        return Ok(());
    }
    *waits = false;

    let partitions = admin.describe_topic(&topic).await?.partitions;
    for row in rows.iter_mut() {
        row.end = partitions.get(row.partition.0 as usize).filter(|log| is_online(log)).map(|log| log.end_offset);
    }
    if rows.iter().any(|row| row.end.is_none()) {
        print_note(&format!(
            "warning: the lag in leaderless partitions of {topic} is unknown; see `ouzel cluster status`"
        ));
    }
    Ok(())
}

/// Returns a row for each partition that has a committed offset or a member, sorted by topic and number.
fn progress(members: &[MemberDescription], committed: &BTreeMap<TopicPartition, Offset>) -> Vec<Progress> {
    let mut rows: BTreeMap<(String, PartitionIndex), Progress> = BTreeMap::new();
    let row = |topic: &str, partition: PartitionIndex| {
        let key = (topic.to_string(), partition);
        let blank = Progress {
            topic: topic.to_string(),
            partition,
            committed: None,
            unfinished_count: None,
            end: None,
            member: None,
        };
        (key, blank)
    };
    for (at, offset) in committed {
        let (key, blank) = row(&at.topic, at.partition);
        rows.entry(key).or_insert(blank).committed = Some(*offset);
    }
    for member in members {
        for topic in &member.assignment {
            for partition in &topic.partitions {
                let (key, blank) = row(&topic.name, *partition);
                rows.entry(key).or_insert(blank).member = Some(member.member_id.clone());
            }
        }
    }
    rows.into_values().collect()
}

fn as_json(group: &str, described: &GroupDescription, progress: &[Progress]) -> Value {
    let members: Vec<_> = described.members.iter().map(GroupMember::from).collect();
    let offsets: Vec<Value> = progress
        .iter()
        .map(|row| {
            json!({
                "topic": row.topic,
                "partition": row.partition.0,
                "committed_offset": row.committed.map(|offset| offset.0),
                "end_offset": row.end.map(|offset| offset.0),
                "lag": row.lag(),
                "member": row.member,
            })
        })
        .collect();
    json!({
        "group": group,
        "kind": described.kind,
        "state": described.state,
        "protocol_type": described.protocol_type,
        "assignor": described.assignor,
        "epoch": described.epoch.map(|epoch| epoch.0),
        "assignment_epoch": described.assignment_epoch.map(|epoch| epoch.0),
        "members": members,
        "offsets": offsets,
    })
}

fn as_text(group: &str, described: &GroupDescription, progress: &[Progress]) -> String {
    let or_dash = |text: &str| if text.is_empty() { "-".to_string() } else { text.to_string() };
    let epoch_text = |epoch: Option<MemberEpoch>| epoch.map_or_else(|| "-".to_string(), |epoch| epoch.to_string());
    let head = format!(
        "group {}: {} ({}), epoch {}, assignor {}, {}",
        printable(group),
        described.state,
        described.kind,
        epoch_text(described.epoch),
        printable(&or_dash(&described.assignor)),
        counted(described.members.len(), "member")
    );
    let members = described.members.iter().map(|member| {
        vec![
            member.member_id.clone(),
            or_dash(member.instance_id.as_deref().unwrap_or_default()),
            or_dash(&member.client_id),
            member.host.clone(),
            epoch_text(member.epoch),
            or_dash(&member.assignment.iter().map(topic_text).collect::<Vec<_>>().join(" ")),
        ]
    });
    let members = table(&["member", "instance", "client", "host", "epoch", "assignment"], &[4], members);
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_string(), |value| value.to_string());
    let rows = progress.iter().map(|row| {
        vec![
            row.topic.clone(),
            row.partition.to_string(),
            number(row.committed.map(|offset| offset.0)),
            number(row.end.map(|offset| offset.0)),
            number(row.lag()),
            or_dash(row.member.as_deref().unwrap_or_default()),
        ]
    });
    let columns: &[&str] = match described.kind.as_str() {
        SHARE_GROUP_KIND => &["topic", "partition", "start", "end", "lag"],
        _ => &["topic", "partition", "committed", "end", "lag", "member"],
    };
    let offsets = table(columns, &[1, 2, 3, 4], rows.map(|row| row[..columns.len()].to_vec()));
    let tables = [(!described.members.is_empty(), members), (!progress.is_empty(), offsets)];
    tables
        .into_iter()
        .filter(|(has_operations, _)| *has_operations)
        .fold(head, |text, (_, table)| format!("{text}\n\n{table}"))
}

/// Formats a topic and its partitions as one word: `orders:0,1,2`.
fn topic_text(topic: &AssignedTopic) -> String {
    let numbers: Vec<String> = topic.partitions.iter().map(ToString::to_string).collect();
    format!("{}:{}", topic.name, numbers.join(","))
}

async fn reset(admin: &Admin, args: &GroupResetArgs, json: bool) -> Result<()> {
    let to = match args {
        GroupResetArgs { to_offset: Some(offset), .. } => ResetTo::Offset(Offset(*offset)),
        GroupResetArgs { to_time: Some(timestamp_ms), .. } => ResetTo::Timestamp(*timestamp_ms),
        GroupResetArgs { shift_by: Some(by), .. } => ResetTo::Shift(*by),
        GroupResetArgs { to_latest: true, .. } => ResetTo::Latest,
        _ => ResetTo::Earliest,
    };
    let resets = plan(admin, args, to).await?;
    if has_dead_letters(admin, &args.group).await {
        print_note(
            "warning: a reset discards any dead letters that have not been written yet; see docs/guides/queues.md",
        );
    }
    if args.execute {
        admin.reset_offsets(&args.group, &resets).await?;
    }
    if json {
        let offsets: Vec<Value> = resets
            .iter()
            .map(|OffsetReset { topic_partition: at, from, to }| {
                json!({
                    "topic": &*at.topic,
                    "partition": at.partition.0,
                    "from": from.map(|offset| offset.0),
                    "to": to.0,
                })
            })
            .collect();
        return print_json(&json!({ "group": args.group, "executed": args.execute, "offsets": offsets }));
    }
    let rows = resets.iter().map(|OffsetReset { topic_partition: at, from, to }| {
        let from = from.map_or_else(|| "-".to_string(), |offset| offset.to_string());
        vec![at.topic.to_string(), at.partition.to_string(), from, to.to_string()]
    });
    let rows = table(&["topic", "partition", "from", "to"], &[1, 2, 3], rows);
    let done = match (resets.is_empty(), args.execute) {
        (true, _) => format!("group {} has no offsets; specify the topics with --topic", printable(&args.group)),
        (false, true) => format!("reset offsets of group {}", printable(&args.group)),
        (false, false) => "nothing was changed; add --execute to apply the reset".to_string(),
    };
    print_line(&format!("{rows}\n\n{done}"))
}

/// Returns whether a group is a share group with a topic for dead letters, as far as the user may see that.
async fn has_dead_letters(admin: &Admin, group: &str) -> bool {
    let names_topic = |setting: &GroupSetting| setting.key == DEAD_LETTER_TOPIC_KEY && !setting.value.is_empty();
    admin.describe_group(group).await.is_ok_and(|described| described.kind == SHARE_GROUP_KIND)
        && admin.group_settings(group).await.is_ok_and(|settings| settings.iter().any(names_topic))
}

/// Plans a reset of the selected partitions.
async fn plan(admin: &Admin, args: &GroupResetArgs, to: ResetTo) -> Result<Vec<OffsetReset>> {
    if args.topics.is_empty() {
        return Ok(admin.plan_offset_reset(&args.group, &[], to).await?);
    }
    let partitions = named_partitions(admin, &args.topics, &args.partitions).await?;
    Ok(admin.plan_partition_reset(&args.group, &partitions, to).await?)
}

async fn delete_offsets(admin: &Admin, group: &str, topics: &[String], json: bool) -> Result<()> {
    let partitions = named_partitions(admin, topics, &[]).await?;
    admin.delete_offsets(group, &partitions).await?;

    if json {
        let rows = partitions.iter().map(|at| json!({ "topic": &*at.topic, "partition": at.partition.0 }));
        return print_json(&json!({ "group": group, "deleted": Vec::from_iter(rows) }));
    }
    print_line(&format!(
        "deleted the offsets of group {} in {}",
        printable(group),
        counted(partitions.len(), "partition")
    ))
}

/// Returns the partitions that the flags `--topic` and `--partition` select.
async fn named_partitions(admin: &Admin, topics: &[String], indexes: &[u32]) -> Result<Vec<TopicPartition>> {
    let mut wanted = BTreeSet::new();
    for word in topics {
        let (topic, list) = word.split_once(':').map_or((word.as_str(), None), |(topic, list)| (topic, Some(list)));
        ensure!(list.is_none() || indexes.is_empty(), "--topic `{word}` already lists partitions; remove --partition");
        let listed = list.map(|list| list.split(',').map(str::parse).collect::<Result<Vec<u32>, _>>().ok());
        let named = listed.unwrap_or_else(|| Some(indexes.to_vec()));
        let named = named.with_context(|| format!("invalid --topic `{word}`; expected something like orders:0,1"))?;
        let count = admin.partition_count(topic).await?;
        check_partitions(topic, count, &named)?;
        let partitions = if named.is_empty() { (0..count).collect() } else { named };
        wanted.extend(partitions.into_iter().map(|index| TopicPartition::new(topic, PartitionIndex(index))));
    }
    Ok(Vec::from_iter(wanted))
}

/// Deletes each group. A group that the broker refuses does not keep the others from being deleted.
async fn delete_all(admin: &Admin, broker: &BrokerArgs, args: &GroupDeleteArgs, json: bool) -> Result<()> {
    let groups = Vec::from_iter(selected(admin, &args.names).await?);
    let what = format!("{}, including all committed offsets: {}", counted(groups.len(), "group"), groups.join(", "));
    args.confirm.prompt(admin, broker, json).await?.confirm_deletion(&what, args.names.regex)?;

    let mut refusals = Vec::new();
    for group in &groups {
        let Err(error) = delete(admin, group, json).await else { continue };
        match error.downcast_ref() {
            Some(refusal @ ClientError::Group { .. }) => refusals.push(explained(refusal)),
            _ if is_broken_pipe(&error) => {}
            _ => return Err(error),
        }
    }
    ensure!(refusals.is_empty(), "{}", refusals.join("; "));
    Ok(())
}

async fn delete(admin: &Admin, group: &str, json: bool) -> Result<()> {
    admin.delete_group(group).await?;
    if let Some(warning) = settings::warning_after_deletion(admin, group).await {
        print_note(&if json { json!({ "warning": warning }).to_string() } else { format!("warning: {warning}") });
    }
    if json {
        return print_json(&json!({ "group": group, "deleted": true }));
    }
    print_line(&format!("deleted group {}", printable(group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> MemberDescription {
        let partitions = vec![PartitionIndex(1), PartitionIndex(2)];
        MemberDescription {
            member_id: "m-1".to_string(),
            instance_id: None,
            client_id: "c".to_string(),
            host: "/h".to_string(),
            epoch: Some(MemberEpoch(4)),
            topics: Vec::new(),
            pattern: None,
            assignment: vec![AssignedTopic { name: "orders".to_string(), partitions }],
            target: Vec::new(),
        }
    }

    #[test]
    fn the_member_and_the_committed_offset_of_a_partition_share_a_row() {
        let row = |partition, offset| (TopicPartition::new("orders", PartitionIndex(partition)), Offset(offset));
        let committed = BTreeMap::from([row(0, 5), row(1, 6)]);
        let mut rows = progress(&[member()], &committed);
        rows.iter_mut().for_each(|row| row.end = Some(Offset(10)));
        let shown: Vec<_> = rows.iter().map(|row| (row.partition.0, row.lag(), row.member.is_some())).collect();
        assert_eq!(shown, [(0, Some(5), false), (1, Some(4), true), (2, None, true)]);
        let described = GroupDescription {
            kind: "Consumer".to_string(),
            state: "Stable".to_string(),
            protocol_type: "consumer".to_string(),
            assignor: "uniform".to_string(),
            epoch: Some(MemberEpoch(4)),
            assignment_epoch: Some(MemberEpoch(4)),
            members: vec![member()],
        };
        let text = as_text("g", &described, &rows);
        assert!(text.starts_with("group g: Stable (Consumer), epoch 4, assignor uniform, 1 member"), "{text}");
        assert!(text.contains("orders:1,2"), "{text}");
        let forged = GroupDescription { assignor: "a\u{1b}[8m".to_string(), ..described.clone() };
        assert!(as_text("g", &forged, &rows).contains(r"assignor a\u001b[8m,"));
        let json = as_json("g", &described, &rows);
        assert_eq!((&json["offsets"][1]["lag"], &json["offsets"][2]["lag"]), (&json!(4), &Value::Null));
    }
}
