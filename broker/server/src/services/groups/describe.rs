//! Describes a group of any kind for the admin API, including the partitions of its members.
//!
//! In a classic group, the assignments are opaque bytes that the group's leader chose. They are decoded for groups of
//! consumers, because operators want to see partitions. Those bytes can name any number of partitions, even ones that
//! do not exist, so the caller limits how many are described.

use ouzel_broker_core::MetadataImage;
use ouzel_groups::{
    ClassicMemberState, ConsumerGroupDescription, ConsumerMemberDescription, GroupCoordinator,
    GroupDescription as ClassicGroupDescription, InstanceId, PartitionSet, ShareGroup, ShareGroupDescription,
    TopicName,
};
use ouzel_protocol::kafka::consumer_protocol::{PROTOCOL_TYPE, assigned_partitions, subscribed_topics};
use ouzel_protocol::{AssignedTopic, GroupDescription, MemberDescription, MemberEpoch};

/// Looks up a group, and returns a function that can describe it on any thread, or `None` if it does not exist. That
/// function's limit applies separately to the members' subscribed topics, assigned partitions and target partitions. It
/// also returns the number of entries that were left out.
pub(crate) fn described(
    groups: &GroupCoordinator,
    group_id: &str,
) -> Option<impl FnOnce(&MetadataImage, usize) -> (GroupDescription, usize) + Send + use<>> {
    groups.group(group_id)?;
    let consumer = groups.describe_consumer(group_id);
    let share = groups.share_group(group_id).map(ShareGroup::describe);
    let classic = groups.describe_classic(group_id);
    Some(move |image: &MetadataImage, entry_count_max: usize| {
        let mut budget = DescriptionBudget::at_most(entry_count_max);
        let consumer = consumer.map(|group| describe_consumer_group(image, &group, &mut budget));
        let share = share.map(|group| describe_share_group(image, &group, &mut budget));
        let response = consumer.or(share).or_else(|| classic.map(|group| describe_classic_group(&group, &mut budget)));
        (response.expect("it is of one of the three kinds"), budget.left_out())
    })
}

/// The entries of one kind that a description can still hold.
struct EntryBudget {
    left: usize,
    left_out: usize,
}

impl EntryBudget {
    /// Takes up to `wanted` entries from the budget. Returns how many it took.
    fn take(&mut self, wanted: usize) -> usize {
        let taken = wanted.min(self.left);
        self.left -= taken;
        self.left_out += wanted - taken;
        taken
    }

    /// Returns as many of the names as the budget allows.
    fn topics<'a>(&mut self, names: impl ExactSizeIterator<Item = &'a str>) -> Vec<String> {
        let taken = self.take(names.len());
        names.take(taken).map(str::to_owned).collect()
    }

    /// Returns a topic with as many of its partitions as the budget allows; `None` if the budget is used up. A topic
    /// without partitions also takes an entry.
    fn assigned(&mut self, mut topic: AssignedTopic) -> Option<AssignedTopic> {
        let taken = self.take(topic.partitions.len().max(1));
        topic.partitions.truncate(taken);
        (taken > 0).then_some(topic)
    }
}

/// The budget for the description of one group.
struct DescriptionBudget {
    topics: EntryBudget,
    assigned: EntryBudget,
    target: EntryBudget,
}

impl DescriptionBudget {
    fn at_most(count: usize) -> Self {
        let budget = || EntryBudget { left: count, left_out: 0 };
        Self { topics: budget(), assigned: budget(), target: budget() }
    }

    fn left_out(&self) -> usize {
        self.topics.left_out + self.assigned.left_out + self.target.left_out
    }
}

fn describe_consumer_group(
    image: &MetadataImage,
    group: &ConsumerGroupDescription,
    budget: &mut DescriptionBudget,
) -> GroupDescription {
    GroupDescription {
        kind: "Consumer".to_owned(),
        state: <&str>::from(group.phase).to_owned(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        assignor: group.assignor.name().to_owned(),
        epoch: Some(MemberEpoch(group.epoch.0)),
        assignment_epoch: Some(MemberEpoch(group.assignment_epoch.0)),
        members: group.members.iter().map(|member| consumer_member(image, member, budget)).collect(),
    }
}

fn consumer_member(
    image: &MetadataImage,
    member: &ConsumerMemberDescription,
    budget: &mut DescriptionBudget,
) -> MemberDescription {
    let subscription = &*member.subscription;
    MemberDescription {
        member_id: member.member_id.to_string(),
        instance_id: subscription.instance_id.as_ref().map(InstanceId::to_string),
        client_id: subscription.client_id.to_string(),
        host: subscription.client_host.to_string(),
        epoch: Some(MemberEpoch(member.current.epoch.0)),
        topics: budget.topics.topics(subscription.topics.iter().map(TopicName::as_str)),
        pattern: subscription.pattern.as_deref().map(str::to_owned),
        assignment: within_budget(&mut budget.assigned, with_topic_names(image, &member.current.assigned)),
        target: within_budget(&mut budget.target, with_topic_names(image, &member.target)),
    }
}

fn describe_share_group(
    image: &MetadataImage,
    group: &ShareGroupDescription,
    budget: &mut DescriptionBudget,
) -> GroupDescription {
    let members = group.members.iter().map(|member| {
        let assignment = within_budget(&mut budget.assigned, with_topic_names(image, &member.partitions));
        MemberDescription {
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.subscription.client_id.to_string(),
            host: member.subscription.client_host.to_string(),
            epoch: Some(MemberEpoch(member.epoch.0)),
            topics: budget.topics.topics(member.subscription.topics.iter().map(TopicName::as_str)),
            pattern: None,
            target: assignment.clone(),
            assignment,
        }
    });
    let epoch = Some(MemberEpoch(group.epoch.0));
    GroupDescription {
        kind: "Share".to_owned(),
        state: group.state.to_owned(),
        protocol_type: ShareGroup::PROTOCOL_TYPE.to_owned(),
        assignor: ShareGroup::ASSIGNOR.to_owned(),
        epoch,
        assignment_epoch: epoch,
        members: members.collect(),
    }
}

fn describe_classic_group(group: &ClassicGroupDescription, budget: &mut DescriptionBudget) -> GroupDescription {
    let epoch = Some(MemberEpoch(group.generation.0));
    let uses_consumer_protocol = &*group.protocol_type == PROTOCOL_TYPE;
    GroupDescription {
        kind: "Classic".to_owned(),
        state: group.state.to_owned(),
        protocol_type: group.protocol_type.to_string(),
        assignor: group.protocol.to_string(),
        epoch,
        assignment_epoch: epoch,
        members: group
            .members
            .iter()
            .map(|member| classic_member(member, epoch, uses_consumer_protocol, budget))
            .collect(),
    }
}

fn classic_member(
    member: &ClassicMemberState,
    epoch: Option<MemberEpoch>,
    uses_consumer_protocol: bool,
    budget: &mut DescriptionBudget,
) -> MemberDescription {
    let mut topics = Vec::new();
    let mut assignment = Vec::new();
    // If the bytes cannot be decoded, the group claims to use the consumer protocol but does not.
    if uses_consumer_protocol {
        topics = budget.topics.topics(subscribed_topics(&member.subscription).unwrap_or_default().iter());
        let topics = assigned_partitions(&member.assignment).unwrap_or_default();
        let topics = topics.iter().map(|topic| AssignedTopic::new(topic.topic, &topic.partitions));
        assignment = within_budget(&mut budget.assigned, topics);
    }
    MemberDescription {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(InstanceId::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch,
        topics,
        pattern: None,
        target: assignment.clone(),
        assignment,
    }
}

fn within_budget(budget: &mut EntryBudget, topics: impl IntoIterator<Item = AssignedTopic>) -> Vec<AssignedTopic> {
    topics.into_iter().filter_map(|topic| budget.assigned(topic)).collect()
}

/// Returns the partitions with the names of their topics. Leaves out deleted topics.
fn with_topic_names(image: &MetadataImage, set: &PartitionSet) -> impl Iterator<Item = AssignedTopic> {
    set.topics().filter_map(move |(topic_id, partitions)| {
        let name = image.topic(topic_id)?.name.clone();
        Some(AssignedTopic { name, partitions: partitions.iter().map(|at| at.partition).collect() })
    })
}
