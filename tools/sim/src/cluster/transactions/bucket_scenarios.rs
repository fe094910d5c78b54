//! Scenarios of tiers and backups with transactions (rules B1, K1 and K3).

use std::time::Duration;

use ouzel_protocol::Outcome;
use ouzel_remote::Backup;

use super::audit;
use super::fixture::{COORDINATOR, Fixture};
use super::producer::exchange;
use super::reader::{Reader, stable_offset};
use super::requests::Request;
use super::test_cluster::{INPUT, OUTPUT};
use crate::cluster::restores;

/// The node that makes each step of a cut last for several requests of a client.
const SLOW_NODE: usize = 1;
const BACKUP_COUNT: usize = 3;

/// A transaction stays open for longer than the local retention, and then aborts.
pub(in crate::cluster) fn late_abort() {
    let mut fixture = Fixture::with_bucket([&[0], &[1]]);
    fixture.transact(&[0], None);
    fixture.run_ms(1_500);
    fixture.act(async |producer| producer.end(Outcome::Abort).await);
    fixture.finish();
}

/// A producer commits records together with offsets while a cut goes from the groups to the other topics.
pub(in crate::cluster) fn commits_during_a_cut() {
    let mut fixture = Fixture::with_bucket([&[0], &[0]]);
    let mut reader = Reader::new(&fixture.test_cluster, INPUT, false);
    fixture.begin_act(async move |producer| {
        let mut position = 0;
        while !producer.test_cluster.clients.is_ending.get() {
            let read = reader.read(position, 200).await;
            position = read.range.end;
            producer.begin().await?;
            producer.test_cluster.history.borrow_mut().note_copy(producer.transaction, &read);
            for place in [INPUT, OUTPUT] {
                producer.write(place, &[vec![(0, Some(10))]]).await?;
            }
            producer.commit_offset(position).await?;
            producer.end(Outcome::Commit).await?;
        }
        Ok(())
    });

    for backup in back_up_slowly(&mut fixture) {
        audit::check_backup(&mut fixture.cluster, &fixture.test_cluster, None, backup);
    }
    fixture.end();
}

/// A group commits the offset of each new record during a cut, without a transaction.
pub(in crate::cluster) fn offsets_during_a_cut() {
    let mut fixture = Fixture::with_bucket([&[0], &[SLOW_NODE as u32]]);
    let first = fixture.read(INPUT).range.end;
    let mut connection = fixture.test_cluster.connection(true);
    connection.node = COORDINATOR;
    fixture.begin_act(async move |producer| {
        // The batches of an open transaction continue during a hold.
        producer.begin().await?;
        let mut end = first;
        while !producer.test_cluster.clients.is_ending.get() {
            producer.write(INPUT, &[vec![(0, Some(10))]]).await?;
            end += 1;
            exchange(&mut connection, &[Request::commit(producer.test_cluster.places[INPUT], end)]).await;
        }
        Ok(())
    });

    for backup in back_up_slowly(&mut fixture) {
        restores::restore(&mut fixture.cluster, backup);
        let restored = fixture.test_cluster.restored();
        fixture.cluster.run("the restored node does not serve".to_owned(), async move |_| {
            let committed = stable_offset(&restored, &mut restored.connection(false)).await;
            let mut reader = Reader::new(&restored, INPUT, false);
            reader.read(0, 0).await;
            let (end, _) = reader.ends;
            assert!(first < committed && committed <= end, "the group is at {committed}, and its input ends at {end}");
        });
    }
    fixture.end();
}

/// Makes backups while the slow node hardly runs. Then ends the clients and destroys the cluster.
fn back_up_slowly(fixture: &mut Fixture) -> Vec<Backup> {
    fixture.run_ms(200);
    let machine = fixture.cluster.machines[SLOW_NODE];
    for _ in 0..BACKUP_COUNT {
        let mut response = fixture.cluster.nodes.of(0).shards()[0].back_up();
        let made = (0..300).find_map(|_| {
            fixture.cluster.world.freeze(machine);
            fixture.run_ms(60);
            fixture.cluster.world.thaw(machine);
            fixture.cluster.world.run_for(Duration::from_micros(500));
            response.try_recv()
        });
        assert_eq!(made, Some(Ok(())));
    }

    fixture.cluster.clients.is_ending.set(true);
    fixture.until_clients_end();
    restores::destroy(&mut fixture.cluster)
}
