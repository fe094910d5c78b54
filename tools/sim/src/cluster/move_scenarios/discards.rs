//! No copy is discarded before every replica that remains is verified on disk (rules V10 and B17).

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::kafka::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource,
    resource_type,
};
use ouzel_protocol::native::decode_control_response;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sim::SimDisk;

use super::fixture::{Fixture, SLOT, shard};
use super::last_replicas::{KEEPER, assert_kept, copies};
use crate::cluster::connection::Connection;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::{Processes, ShardSize};
use crate::cluster::{rot, tiers};

/// The node whose replica stays when the replication factor is lowered.
const STAYER: usize = 1;
const REPLICAS: [usize; 3] = [STAYER, 2, KEEPER];

/// The replica that stays has damage in two segments, and nobody has read either.
pub(super) fn damage_in_the_replica_that_stays() {
    let mut fixture = with_segments();
    damage(&fixture, STAYER, 0);
    damage(&fixture, STAYER, 1);

    fixture.move_and_write(&[STAYER]);
    fixture.run_ms(500);
    assert!(copies(&fixture, "").is_empty(), "a node that has verified the others deletes its copy");
    assert_intact(&mut fixture);
    fixture.finish();
}

/// The damaged block is written, but reads still take it from memory because no checkpoint has synced it.
pub(super) fn damage_in_unsynced_blocks() {
    let mut fixture = Fixture::new(4, &REPLICAS);
    // With a journal of the usual size, blocks are written long before a checkpoint is due.
    fixture.cluster.sizes[STAYER] = ShardSize::smallest();
    restart(&mut fixture, STAYER);
    while !has_written_blocks(&disk(&fixture, STAYER), fixture.first.id) {
        write_batches(&mut fixture, 1);
    }
    damage(&fixture, STAYER, 0);

    fixture.move_and_write(&[STAYER]);
    restart(&mut fixture, STAYER);
    assert_intact(&mut fixture);
    fixture.finish();
}

/// A node is down while the factor is lowered. When it returns, the only replica is damaged.
pub(super) fn return_after_a_lower_factor() {
    let mut fixture = lowered_without_the_keeper();
    damage(&fixture, STAYER, 0);
    fixture.cluster.start(KEEPER);
    fixture.run_ms(5_000);
    assert_eq!(copies(&fixture, "set-aside-").len(), 1, "the last intact copy is gone");

    // The same flip makes the replica intact again, like an operator who puts the file back.
    damage(&fixture, STAYER, 0);
    restart(&mut fixture, STAYER);
    assert_kept(&mut fixture);
    fixture.finish();
}

/// A follower dropped its tiered segments when its disk was full. Much later, tiered storage is switched off.
pub(super) fn switch_off_after_a_full_disk() {
    let mut fixture = after_a_full_disk();

    // The first verification outlasts its request and then fails. The next request must not get that old refusal.
    fixture.cluster.world.stall_disk(fixture.cluster.machines[KEEPER], Duration::from_secs(40));
    let refusal = alter(&mut fixture, &SWITCH_OFF).expect("the tier is discarded");
    assert!(refusal.contains("still running"), "{refusal}");
    fixture.run_ms(40_000);
    fixture.cluster.settle();

    let refusal = alter(&mut fixture, &SWITCH_OFF).expect("the tier is discarded");
    assert!(refusal.contains(&format!("node {KEEPER} needs the bucket")), "{refusal}");

    tiers::read_at(&mut fixture.cluster, &fixture.first.ledger, KEEPER);
    assert_eq!(alter(&mut fixture, &[("local.retention.ms", "300")]), None);
    fixture.finish();
}

const SWITCH_OFF: [(&str, &str); 2] = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Returns a cluster whose first partition has several segments, which no node has read since its start.
fn with_segments() -> Fixture {
    let mut fixture = Fixture::new(4, &REPLICAS);
    write_batches(&mut fixture, 60);
    REPLICAS.into_iter().for_each(|node| restart(&mut fixture, node));
    // The first scrub and the first comparison end.
    fixture.run_ms(5_000);
    fixture
}

fn lowered_without_the_keeper() -> Fixture {
    let mut fixture = with_segments();
    fixture.kill(KEEPER);
    fixture.move_and_write(&[STAYER]);
    fixture
}

/// Returns a cluster in which all replicas should have all tiered records on disk, but one has dropped them.
fn after_a_full_disk() -> Fixture {
    let mut fixture = Fixture::with_bucket(4, &REPLICAS, Kind::Plain);
    assert_eq!(alter(&mut fixture, &[("local.retention.ms", "-2")]), None);
    write_batches(&mut fixture, 60);

    let id = fixture.first.id;
    let log_start = |nodes: &Processes, node| shard(nodes, node, SLOT).store().log_start(id).expect("it is open");
    let disk = disk(&fixture, KEEPER);
    disk.set_capacity(0);
    write_batches(&mut fixture, 20);
    fixture.until("the dropped segments", |nodes| log_start(nodes, KEEPER) > log_start(nodes, STAYER));
    disk.heal();
    fixture.cluster.settle();
    assert_eq!(log_start(&fixture.cluster.nodes, STAYER), Offset::ZERO);
    fixture
}

fn write_batches(fixture: &mut Fixture, count: usize) {
    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.run("the batches are not written".to_owned(), async move |clients| {
        let mut connection = Connection::to(&clients.shard, clients.node_count, STAYER);
        for _ in 0..count {
            clients.produce_one(&mut connection, &ledger, 0, 5_000).await;
        }
    });
}

fn restart(fixture: &mut Fixture, node: usize) {
    let machine = fixture.cluster.machines[node];
    fixture.cluster.nodes.of(node).stop();
    fixture.cluster.expect(|cluster| cluster.world.is_running(machine).then(|| format!("node {node} does not stop")));
    fixture.cluster.start(node);
    fixture.cluster.settle();
}

fn disk(fixture: &Fixture, node: usize) -> SimDisk {
    fixture.cluster.world.disk(fixture.cluster.machines[node])
}

/// Returns whether the first segment of a partition has the block that [`damage`] changes.
fn has_written_blocks(disk: &SimDisk, id: PartitionId) -> bool {
    let first = rot::segments(disk, id).first().and_then(|path| disk.read_file(path).ok());
    first.is_some_and(|bytes| bytes.iter().skip(4_096).any(|byte| *byte != 0))
}

/// Flips a bit in one of a node's segments of the first partition.
fn damage(fixture: &Fixture, node: usize, segment: usize) {
    let disk = disk(fixture, node);
    rot::flip(&disk, &rot::segments(&disk, fixture.first.id)[segment], 1_000, 1);
}

fn assert_intact(fixture: &mut Fixture) {
    rot::scrub(&mut fixture.cluster);
    assert_eq!(shard(&fixture.cluster.nodes, STAYER, SLOT).store().damaged_ranges(), []);
}

/// Changes the settings of the topic as a client does. Returns the message of a refusal.
fn alter(fixture: &mut Fixture, settings: &[(&'static str, &'static str)]) -> Option<String> {
    let settings = settings.to_vec();
    fixture.cluster.run("the settings are not changed".to_owned(), async move |clients| {
        let configs =
            settings.iter().map(|&(name, value)| IncrementalConfig { name, config_operation: 0, value: Some(value) });
        let resource = IncrementalResource {
            resource_type: resource_type::TOPIC,
            resource_name: "Plain",
            configs: configs.collect(),
        };
        let request = IncrementalAlterConfigsRequest { resources: [resource].into(), validate_only: false };
        let refusal = |body: &[u8]| {
            let response: IncrementalAlterConfigsResponse<'_> = decode_control_response(body, 1).expect("a response");
            let result = response.responses.iter().next().expect("one result");
            result.error_message.map(str::to_owned)
        };
        Connection::to(&clients.shard, clients.node_count, 0).control(1, &request, refusal).await
    })
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::{Command, TierChange, TierStep};
    use ouzel_protocol::mutation::Mutation;

    use super::super::operations::play;
    use super::*;
    use crate::cluster::events;
    use crate::cluster::health_scenarios::await_finding;

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_new_copy_is_read_back_before_its_only_source_is_deleted() {
        Mutation::MoveWithoutVerification.assert_caught_by(|| {
            play(|| {
                let mut fixture = Fixture::new(4, &[KEEPER]);
                write_batches(&mut fixture, 60);
                // The source cannot ask while the new node's shard 0 is cut off, so the damage comes first.
                fixture.reassign(&[STAYER]);
                let id = fixture.first.id;
                fixture.until_everywhere("the copy", |image| image.begun_move(id).is_some());
                fixture.cut_metadata(STAYER);
                let disk = disk(&fixture, STAYER);
                fixture.until("the first blocks", |_| has_written_blocks(&disk, id));
                damage(&fixture, STAYER, 0);
                fixture.cluster.world.heal_links();

                fixture.until_cut_over();
                restart(&mut fixture, STAYER);
                assert_intact(&mut fixture);
                fixture.finish();
            });
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn records_that_are_written_during_a_move_are_verified_too() {
        play(|| {
            let mut fixture = Fixture::new(4, &[KEEPER]);
            let first = fixture.first.clone();
            fixture.copy_without_freeze(&[(&first, &[STAYER])]);
            write_batches(&mut fixture, 60);

            let end = first.ledger.borrow().floor.end;
            fixture.until("the verification", |nodes| shard(nodes, KEEPER, SLOT).verified_end(first.id) >= Some(end));
            fixture.cluster.world.thaw(fixture.cluster.machines[0]);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_node_that_was_down_deletes_its_copy_once_it_has_verified_the_only_replica() {
        play(|| {
            let mut fixture = lowered_without_the_keeper();
            fixture.cluster.start(KEEPER);
            fixture.run_ms(5_000);
            assert!(copies(&fixture, "").is_empty(), "the copy stays although the replica is intact");
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_node_that_was_down_keeps_its_copy_for_good_if_the_only_replica_has_given_records_up() {
        play(|| {
            let mut fixture = lowered_without_the_keeper();
            events::count(events::LOSS, 1);
            fixture.first.ledger.borrow_mut().is_void = true;
            damage(&fixture, STAYER, 0);
            assert_eq!(alter(&mut fixture, &[("ouzel.accept.loss", "true")]), None);
            rot::await_repairs(&mut fixture.cluster);

            fixture.cluster.start(KEEPER);
            fixture.cluster.settle();
            assert_kept(&mut fixture);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_node_that_was_down_keeps_its_copy_for_good_if_the_only_replica_has_a_new_disk() {
        play(|| {
            let mut fixture = lowered_without_the_keeper();
            fixture.kill(STAYER);
            fixture.cluster.start(KEEPER);
            fixture.run_ms(5_000);
            assert_eq!(copies(&fixture, "set-aside-").len(), 1);

            fixture.first.ledger.borrow_mut().is_void = true;
            fixture.cluster.world.replace_disk(fixture.cluster.machines[STAYER]);
            fixture.cluster.accepts_loss = true;
            fixture.cluster.start(STAYER);
            fixture.cluster.settle();
            assert_kept(&mut fixture);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn tiering_stays_on_while_a_replica_is_down_and_is_switched_off_when_it_is_back() {
        play(|| {
            let mut fixture = Fixture::with_bucket(4, &REPLICAS, Kind::Plain);
            assert_eq!(alter(&mut fixture, &[("local.retention.ms", "-2")]), None);
            write_batches(&mut fixture, 60);
            fixture.kill(KEEPER);
            fixture.run_ms(1_000);
            assert!(alter(&mut fixture, &SWITCH_OFF).is_some_and(|refusal| refusal.contains("node 3 is down")));

            fixture.cluster.start(KEEPER);
            fixture.cluster.settle();
            assert_eq!(alter(&mut fixture, &SWITCH_OFF), None);
            assert_eq!(alter(&mut fixture, &[("remote.storage.enable", "true"), ("local.retention.ms", "300")]), None);
            fixture.finish();
        });
    }

    /// Rules B9 and B16 share this code. The test needs a follower that relies on a tier although the topic does not
    /// have `remote.storage.enable`, as after a restore.
    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn compaction_discards_no_tier_that_a_follower_needs() {
        Mutation::DiscardWithoutVerification.assert_caught_by(|| {
            play(|| {
                let mut fixture = after_a_full_disk();
                let id = fixture.first.id;
                let image = shard(&fixture.cluster.nodes, 0, 0).image();
                let tier = image.tier_or_default(id);
                let setting = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
                let mut configs = SWITCH_OFF.map(|(key, value)| setting(key, value)).to_vec();
                configs.push(setting("remote.log.copy.disable", "true"));
                fixture.change(Command::AlterTopic { name: "Plain".to_owned(), partitions: None, configs });

                let mut newest = tier.newest.expect("the tier has chunks");
                newest.id = ouzel_broker_core::ChunkId::new(tier.generation + 1, 1);
                let step = TierStep::Extend { seen: None, base: tier.start, newest, bytes: tier.bytes };
                let first_epoch = image.locate(id).expect("the topic stays").2.leader_epoch;
                fixture.change(Command::ChangeTiers { changes: vec![TierChange { partition: id, first_epoch, step }] });
                let configs = vec![setting("cleanup.policy", "compact")];
                fixture.change(Command::AlterTopic { name: "Plain".to_owned(), partitions: None, configs });

                await_finding(&mut fixture.cluster, "is not compacted, because node 3 needs the bucket");
                assert!(shard(&fixture.cluster.nodes, 0, 0).image().has_chunks(id));
                fixture.cluster.end();
            });
        });
    }
}
