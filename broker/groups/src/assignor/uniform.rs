//! The assignment for members that all read the same topics: loads differ by at most one partition, and no partition
//! moves needlessly. Owns the choice of the partitions that a member with too many gives up. Pure.

use super::{AssignmentInput, MemberIndex};

/// Lets members keep their partitions up to their share. Members that had more get the larger shares. Gives the other
/// partitions to the members in turn.
pub(super) fn assign(input: &AssignmentInput) -> Vec<MemberIndex> {
    let mut owners = vec![MemberIndex::NONE; input.partition_count()];
    let Some(topics) = input.members.first() else { return owners };
    let starts = input.starts();
    let partitions = || topics.iter().flat_map(|topic| starts[topic.index()]..starts[topic.index() + 1]);
    let member_count = input.members.len();
    let least = partitions().count() / member_count;
    let extra = partitions().count() % member_count;

    let mut had = vec![0_usize; member_count];
    for partition in partitions() {
        if let Some(had) = had.get_mut(input.previous[partition].index()) {
            *had += 1;
        }
    }
    // Partitions that each member may still get. `extra` members get one more: first those that had more than `least`,
    // then the first of the others.
    let mut quotas = vec![least; member_count];
    let more = (0..member_count).filter(|&member| had[member] > least);
    let others = (0..member_count).filter(|&member| had[member] <= least);
    for member in more.chain(others).take(extra) {
        quotas[member] += 1;
    }
    for partition in partitions() {
        let owner = input.previous[partition];
        if let Some(quotas) = quotas.get_mut(owner.index()).filter(|quotas| **quotas > 0) {
            *quotas -= 1;
            owners[partition] = owner;
        }
    }
    // In turn, not member after member: the partitions of one topic often carry the load of one source.
    let mut open: Vec<usize> = (0..member_count).filter(|&member| quotas[member] > 0).collect();
    let mut next = 0;
    for partition in partitions() {
        if owners[partition] != MemberIndex::NONE {
            continue;
        }
        if next >= open.len() {
            open.retain(|&member| quotas[member] > 0);
            next = 0;
        }
        let member = open[next];
        quotas[member] -= 1;
        owners[partition] = MemberIndex(member as u32);
        next += 1;
    }
    owners
}
