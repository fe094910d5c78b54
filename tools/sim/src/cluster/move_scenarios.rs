//! Stories of moves and transactions: one fixed schedule for each mutation of the rules V and X. Random seeds hardly
//! find these schedules. A seal lasts milliseconds, and most faults need a node with old metadata at that moment.
//!
//! A story holds without its mutation. It usually ends with [`Cluster::finish`](super::nodes::Cluster::finish), which
//! checks that every replica has every acknowledged record.

mod arrivals;
mod copies;
mod last_copies;
#[cfg(test)]
mod operations;
mod seals;
mod stage;
mod stays;
#[cfg(test)]
mod waits;

use ouzel_protocol::mutation::Mutation;

use super::mistakes;
use super::transactions::stories as transactions;

/// Lists the story of each mutation, and makes a test of it.
macro_rules! stories {
    ($($test:ident: $mutation:ident => $story:path;)*) => {
        /// Returns the story that a mutation breaks.
        pub(super) fn of(mutation: Mutation) -> Option<fn()> {
            match mutation {
                $(Mutation::$mutation => Some($story),)*
                _ => None,
            }
        }

        $(#[test]
        fn $test() {
            let _log = tracing::subscriber::set_default(super::events::subscriber(true));
            Mutation::$mutation.assert_caught_by($story);
        })*
    };
}

stories! {
    a_successor_with_old_metadata_takes_no_batch: NoFence => seals::successor_with_old_metadata;
    a_fence_waits_for_the_seal: FenceDoesNotWait => seals::successor_with_old_metadata;
    an_old_home_serves_no_read: ReadsWhileSealed => seals::read_at_the_old_home;
    the_end_of_an_only_copy_includes_unsynced_batches: DirectEndNotDurable => seals::unsynced_batch;
    the_switch_of_an_earlier_seal_has_no_effect: OldAttempt => seals::late_switch;
    a_new_home_has_a_new_epoch: SwitchKeepsEpoch => seals::two_homes;
    a_sealed_partition_shows_no_later_term: SealedShowsTerm => seals::elections_under_the_seal;
    a_node_with_old_metadata_shows_no_later_term: StatusTooEarly => seals::elections_after_the_switch;
    a_switch_waits_for_every_node_of_the_target: MajorityArrives => arrivals::one_node_lags;
    an_arrival_survives_a_power_cut: ArrivalNotDurable => arrivals::power_cut_at_the_switch;
    a_new_disk_must_arrive_again: ReplacedMemberCounts => arrivals::new_disk_after_the_arrival;
    an_arrival_survives_a_restart: RestartDropsArrival => arrivals::restart_after_the_arrival;
    the_last_log_start_moves_along: LogStartStaysBehind => arrivals::deletion_before_the_seal;
    producers_move_along: ProducersStayBehind => arrivals::idle_producer;
    a_copy_has_the_producers_of_its_gap_after_a_power_cut: AwaitedStateNotSaved => copies::power_cut_behind_a_gap;
    a_replica_that_has_lost_batches_copies_their_epochs: CopyRestampsEpoch => copies::lost_epochs;
    tombstones_wait_for_a_new_copy: TombstoneLeavesDuringMove => arrivals::deleted_keys;
    a_list_from_before_the_switch_is_refused: OldManifest => arrivals::catch_up_from_an_old_leader;
    a_follower_waits_for_the_handover: AppliedBeforeHandover => arrivals::late_handover;
    a_follower_skips_the_batches_of_an_earlier_stay: LateRowsApplied => stays::late_follower;
    a_move_begins_only_after_the_drop: BeginBeforeDrop => stays::lost_source;
    a_move_begins_anew_after_a_loss: LossKeepsMove => stays::lost_source;
    a_batch_that_has_waited_goes_to_the_present_home: RoomNotChecked => stays::waiting_batch;
    a_set_continues_at_the_end_of_another_home: StagedIsTrusted => stays::return_to_a_set;
    a_start_replays_only_the_last_stay: DropIsReplayed => stays::return_to_a_node;
    a_node_that_returns_after_a_rescue_keeps_its_last_copies: RescueIsProof => last_copies::return_after_a_rescue;
    a_node_forgets_the_groups_of_an_earlier_stay: OldGroupSnapshot => stays::old_groups;
    a_node_on_an_old_snapshot_elects_no_leader: HistoryNotChecked => mistakes::old_snapshot_in_an_outage;
    a_late_batch_joins_no_transaction: AppendWithoutEnrolment => transactions::late_batch;
    an_acknowledged_batch_has_a_durable_enrolment: AckBeforeEnrolment => transactions::lost_enrolment;
    a_transactional_batch_is_durable_in_any_topic: TransactionAtWritten => transactions::power_cut_after_a_batch;
    markers_follow_the_durable_decision: MarkerBeforeDecision => transactions::lost_decision;
    a_range_that_the_coordinator_has_forgotten_is_closed: RangeNeverAsks => transactions::forgotten_range;
    an_end_on_an_old_connection_ends_no_later_transaction: OldConnectionAccepted => transactions::late_end;
    a_repeated_end_of_protocol_2_ends_no_later_transaction: EndKeepsEpoch => transactions::repeated_end;
    a_staged_marker_leaves_the_last_stable_offset: StableFromStagedEnd => transactions::lost_marker;
    an_open_transaction_stays_hidden_after_a_restart: OpenRangeNotSaved => transactions::restart_while_open;
    an_aborted_transaction_stays_hidden_after_a_restart: AbortedListNotSaved => transactions::restart_after_abort;
    a_client_of_kafka_skips_aborted_native_batches: ConversionDropsTransaction => transactions::native_abort;
    a_marker_waits_for_a_follower_that_has_its_batches: MarkerLeavesEarly => transactions::absent_follower;
    a_leader_that_returns_has_no_enrolment: EnrolmentSurvivesTerm => transactions::returning_leader;
    a_new_copy_knows_the_last_marker: MarkerStaysBehind => transactions::copy_without_the_marker;
    a_pending_offset_survives_a_snapshot: SnapshotSkipsPending => transactions::snapshot_with_a_pending_offset;
}
