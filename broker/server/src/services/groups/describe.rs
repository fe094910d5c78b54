//! The description of one group of any type for the admin API, with the partitions of its members. In a classic
//! group, the leader assigns opaque bytes. In a classic group of consumers, these bytes are decoded, because operators
//! ask for partitions. A leader may assign partitions that do not exist, as many as its bytes can hold. So the caller
//! limits the number of partitions that are described.

use ouzel_broker_core::MetadataImage;
use ouzel_groups::{
    ClassicMemberState, ConsumerGroupDescription, ConsumerMemberDescription, GroupCoordinator,
    GroupDescription as ClassicGroupDescription, InstanceId, PartitionSet, ShareGroup, ShareGroupDescription,
    TopicName, TopicPartition,
};
use ouzel_protocol::kafka::consumer_protocol::{PROTOCOL_TYPE, assigned_partitions, subscribed_topics};
use ouzel_protocol::{AssignedTopic, GroupDescription, MemberDescription, MemberEpoch};

/// Looks up one group; `None` if it does not exist. The returned function describes the group, and can run on any
/// thread. Its limit applies to the members' subscribed topics, to their assigned partitions and to their target
/// partitions, each by itself. It also returns the number of entries that were left out.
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
        let consumer = consumer.map(|group| of_consumer(image, &group, &mut budget));
        let share = share.map(|group| of_share(image, &group, &mut budget));
        let response = consumer.or(share).or_else(|| classic.map(|group| of_classic(&group, &mut budget)));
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

fn of_consumer(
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
    let asks = &*member.subscription;
    MemberDescription {
        member_id: member.member_id.to_string(),
        instance_id: asks.instance_id.as_ref().map(InstanceId::to_string),
        client_id: asks.client_id.to_string(),
        host: asks.client_host.to_string(),
        epoch: Some(MemberEpoch(member.current.epoch.0)),
        topics: budget.topics.topics(asks.topics.iter().map(TopicName::as_str)),
        pattern: asks.pattern.as_deref().map(str::to_owned),
        assignment: fitting(&mut budget.assigned, named(image, &member.current.assigned)),
        target: fitting(&mut budget.target, named(image, &member.target)),
    }
}

fn of_share(image: &MetadataImage, group: &ShareGroupDescription, budget: &mut DescriptionBudget) -> GroupDescription {
    let members = group.members.iter().map(|member| {
        let assignment = fitting(&mut budget.assigned, named(image, &member.partitions));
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

fn of_classic(group: &ClassicGroupDescription, budget: &mut DescriptionBudget) -> GroupDescription {
    let epoch = Some(MemberEpoch(group.generation.0));
    let is_of_consumers = &*group.protocol_type == PROTOCOL_TYPE;
    GroupDescription {
        kind: "Classic".to_owned(),
        state: group.state.to_owned(),
        protocol_type: group.protocol_type.to_string(),
        assignor: group.protocol.to_string(),
        epoch,
        assignment_epoch: epoch,
        members: group.members.iter().map(|member| classic_member(member, epoch, is_of_consumers, budget)).collect(),
    }
}

fn classic_member(
    member: &ClassicMemberState,
    epoch: Option<MemberEpoch>,
    is_of_consumers: bool,
    budget: &mut DescriptionBudget,
) -> MemberDescription {
    let mut topics = Vec::new();
    let mut assignment = Vec::new();
    // If the bytes cannot be decoded, the group calls itself one of consumers but uses another protocol.
    if is_of_consumers {
        topics = budget.topics.topics(subscribed_topics(&member.subscription).unwrap_or_default().iter());
        let topics = assigned_partitions(&member.assignment).unwrap_or_default();
        let topics = topics.iter().map(|topic| AssignedTopic::new(topic.topic, &topic.partitions));
        assignment = fitting(&mut budget.assigned, topics);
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

fn fitting(budget: &mut EntryBudget, topics: impl IntoIterator<Item = AssignedTopic>) -> Vec<AssignedTopic> {
    topics.into_iter().filter_map(|topic| budget.assigned(topic)).collect()
}

/// Returns the partitions with the names of their topics. Leaves out deleted topics.
fn named(image: &MetadataImage, set: &PartitionSet) -> impl Iterator<Item = AssignedTopic> {
    let number = |at: &TopicPartition| at.partition;
    set.topics().filter_map(move |(topic_id, partitions)| {
        let name = image.topic(topic_id)?.name.clone();
        Some(AssignedTopic { name, partitions: partitions.iter().map(number).collect() })
    })
}
