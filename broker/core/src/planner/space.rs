//! Gives the moves that a drain or a factor needs other nodes, if their replicas do not fit on the planned ones. The
//! plan by count knows neither sizes nor free space.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ouzel_protocol::native::DiskSpace;
use ouzel_protocol::peer::{Fault, NodeReport};
use ouzel_protocol::{NodeId, PartitionId};

use super::PlannedMove;
use crate::estimate::CopyProgress;
use crate::limits::MOVE_COUNT_MAX;
use crate::{Cause, Command, MetadataImage, Move, Phase};

/// Share of the disk that a move leaves free.
const FREE_SHARE_MIN: u64 = 20;

/// The bytes that moves may still add to each node.
type FreeSpace = BTreeMap<NodeId, u64>;

/// Returns the bytes that a disk lacks for a replica of `bytes` bytes.
pub fn missing_bytes(disk: DiskSpace, bytes: u64) -> u64 {
    bytes.saturating_add(disk.total_bytes / FREE_SHARE_MIN).saturating_sub(disk.free_bytes)
}

/// Returns whether any other node serves the purpose of a move too.
pub fn may_redirect(moving: &Move) -> bool {
    matches!(moving.cause, Cause::Drain | Cause::Factor) && moving.phase != Phase::Frozen
}

/// Returns the commands that replace the new nodes without room. A move stays as it is unless another node has room.
pub fn redirect(image: &MetadataImage, copies: &CopyProgress, reports: &BTreeMap<NodeId, NodeReport>) -> Vec<Command> {
    let mut rooms: FreeSpace = image.staying().filter_map(|node| Some((node, room(reports.get(&node)?)?))).collect();
    let mut targets = BTreeMap::<PartitionId, PlannedMove>::new();
    for (partition, full) in take_room(image, copies, &mut rooms) {
        let moving = image.move_of(partition).expect("only moves take room");
        let nodes = targets.get(&partition).map_or(&moving.nodes, |planned| &planned.nodes);
        let bytes = copies.get(&(partition, full)).map_or(0, |copy| copy.total_bytes);
        let kept: Vec<_> = nodes.iter().copied().filter(|node| *node != full).collect();
        let spare = rooms.iter_mut().filter(|(node, room)| **room > bytes && !nodes.contains(node));
        let best = spare.min_by_key(|(node, room)| (image.rack_mates(**node, &kept), Reverse(**room)));
        let Some((other, room)) = best.filter(|_| targets.len() < MOVE_COUNT_MAX) else { continue };

        *room -= bytes;
        let nodes = nodes.iter().map(|node| if *node == full { *other } else { *node }).collect();
        targets.insert(partition, PlannedMove { partition, nodes, cause: moving.cause });
    }

    let partitions: Vec<_> = targets.keys().copied().collect();
    let cancellation = (!partitions.is_empty()).then(|| Command::CancelMoves { seen: image.version(), partitions });
    cancellation.into_iter().chain(super::commands(targets.into_values().collect())).collect()
}

/// Returns the bytes that moves may add to a node.
pub(super) fn room(report: &NodeReport) -> Option<u64> {
    if report.faults.iter().any(|fault| matches!(fault, Fault::DiskFull | Fault::DiskFails(_))) {
        return Some(0);
    }
    report.disk.map(|disk| disk.free_bytes.saturating_sub(disk.total_bytes / FREE_SHARE_MIN))
}

/// Takes the rest of each new replica from the room of its node. Returns the replicas that do not fit, and may go
/// elsewhere. A replica that has not begun counts as empty.
fn take_room(image: &MetadataImage, copies: &CopyProgress, rooms: &mut FreeSpace) -> Vec<(PartitionId, NodeId)> {
    let mut unfitting = Vec::new();
    for (id, moving) in image.moves() {
        let assignment = image.replicas(image.locate(id).expect("a move has a partition").2);
        for node in moving.nodes.iter().filter(|node| !assignment.contains(node)) {
            let rest = copies.get(&(id, *node)).map_or(0, |copy| copy.total_bytes.saturating_sub(copy.copied_bytes));
            match rooms.get_mut(node) {
                Some(room) if *room > rest => *room -= rest,
                Some(_) if may_redirect(moving) => unfitting.push((id, *node)),
                _ => {}
            }
        }
    }
    unfitting
}
