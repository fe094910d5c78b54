//! Scenarios of moves, transactions, tiers, backups and queues: one fixed schedule for each mutation of the rules V, X,
//! B, K and S. Random seeds hardly find these schedules. A freeze lasts milliseconds, and most faults need a node with
//! old metadata at that moment.
//!
//! A scenario holds without its mutation. It usually ends with [`Cluster::finish`](super::nodes::Cluster::finish),
//! which checks that every replica has every acknowledged record.

mod arrivals;
mod assignment_epochs;
mod buckets;
mod copies;
mod discards;
mod fixture;
mod follower_reads;
mod freezes;
mod last_replicas;
#[cfg(test)]
mod operations;
mod silent_losses;
#[cfg(test)]
mod waits;

use ouzel_protocol::mutation::Mutation;

use super::mistakes;
use super::transactions::{bucket_scenarios, queue_scenarios, scenarios as transactions};

/// Lists the scenario of each mutation, and makes a test of it. `ouzel-sim cluster --mutations` checks that the
/// scenario fails with its mutation.
macro_rules! move_scenarios {
    ($($test:ident: $mutation:ident => $scenario:path;)*) => {
        /// Returns the scenario that a mutation breaks.
        pub(super) fn of(mutation: Mutation) -> Option<fn()> {
            match mutation {
                $(Mutation::$mutation => Some($scenario),)*
                _ => None,
            }
        }

        $(#[test]
        #[ignore = "slow: the move scenarios take two minutes together"]
        fn $test() {
            let _log = tracing::subscriber::set_default(super::events::subscriber(true));
            $scenario();
        })*
    };
}

move_scenarios! {
    a_successor_with_old_metadata_takes_no_batch: NoFence => freezes::successor_with_old_metadata;
    a_barrier_waits_for_the_freeze: FenceDoesNotWait => freezes::successor_with_old_metadata;
    an_old_assignment_serves_no_read: ReadsWhileSealed => freezes::read_at_the_old_assignment;
    the_end_of_an_only_replica_includes_unsynced_batches: DirectEndNotDurable => freezes::unsynced_batch;
    the_cutover_of_an_earlier_freeze_has_no_effect: OldAttempt => freezes::late_cutover;
    a_new_assignment_has_a_new_epoch: SwitchKeepsEpoch => freezes::two_assignments;
    a_frozen_partition_shows_no_later_term: SealedShowsTerm => freezes::elections_under_the_freeze;
    a_node_with_old_metadata_shows_no_later_term: StatusTooEarly => freezes::elections_after_the_cutover;
    a_cutover_waits_for_every_node_of_the_target: MajorityArrives => arrivals::one_node_lags;
    an_arrival_survives_a_power_cut: ArrivalNotDurable => arrivals::power_cut_at_the_cutover;
    a_new_disk_must_arrive_again: ReplacedMemberCounts => arrivals::new_disk_after_the_arrival;
    an_arrival_survives_a_restart: RestartDropsArrival => arrivals::restart_after_the_arrival;
    the_last_log_start_moves_along: LogStartStaysBehind => arrivals::deletion_before_the_freeze;
    producers_move_along: ProducersStayBehind => arrivals::idle_producer;
    a_copy_has_the_producers_of_its_gap_after_a_power_cut: AwaitedStateNotSaved => copies::power_cut_behind_a_gap;
    a_replica_that_has_lost_batches_copies_their_epochs: CopyRestampsEpoch => copies::lost_epochs;
    tombstones_wait_for_a_new_copy: TombstoneLeavesDuringMove => arrivals::deleted_keys;
    a_list_from_before_the_cutover_is_refused: OldManifest => arrivals::catch_up_from_an_old_leader;
    a_follower_waits_for_the_shard_transfer: AppliedBeforeHandover => arrivals::late_shard_transfer;
    a_follower_skips_the_batches_of_an_earlier_assignment: LateRowsApplied => assignment_epochs::late_follower;
    a_move_begins_only_after_the_drop: BeginBeforeDrop => assignment_epochs::lost_source;
    a_move_begins_anew_after_a_loss: LossKeepsMove => assignment_epochs::lost_source;
    a_batch_that_has_waited_goes_to_the_present_assignment: RoomNotChecked => assignment_epochs::waiting_batch;
    a_set_continues_at_the_end_of_another_assignment: StagedIsTrusted => assignment_epochs::return_to_a_set;
    a_start_replays_only_the_last_assignment: DropIsReplayed => assignment_epochs::return_to_a_node;
    a_node_that_returns_keeps_its_last_replicas: RescueIsProof => last_replicas::return_after_an_unclean_election;
    a_lower_factor_first_repairs_the_replica_that_stays: MoveWithoutVerification => discards::damage_in_the_replica_that_stays;
    a_verification_reads_blocks_that_are_not_synced_yet: VerificationSkipsUnsynced => discards::damage_in_unsynced_blocks;
    a_node_that_was_down_keeps_the_last_intact_copy: SetAsideWithoutVerification => discards::return_after_a_lower_factor;
    tiering_stays_on_while_a_follower_needs_the_bucket: DiscardWithoutVerification => discards::switch_off_after_a_full_disk;
    a_start_deletes_no_newer_journal: LaterJournalIgnored => silent_losses::old_files_over_new_ones;
    metadata_has_every_topic_that_java_asks_for_by_id: EmptyNameHidesTopicId => silent_losses::metadata_by_ids;
    a_snapshot_brings_no_producer_id_back: ProducerIdsRepeat => silent_losses::producer_ids_after_a_snapshot;
    a_single_node_on_a_copy_is_restored: SingleNodeRestoreIgnored => silent_losses::single_node_on_a_copy;
    a_node_that_has_just_died_gets_no_partition: OldGossipCounts => silent_losses::creation_after_a_kill;
    a_node_forgets_the_groups_of_an_earlier_assignment: OldGroupSnapshot => assignment_epochs::old_groups;
    a_node_on_an_old_snapshot_elects_no_leader: HistoryNotChecked => mistakes::old_snapshot_in_an_outage;
    a_leader_with_a_stalled_disk_denies_no_offset_of_its_follower: ReadBeforeApply => follower_reads::stalled_leader;
    a_read_waits_for_the_batches_that_were_acknowledged_early: ReadBeforeEarlyCommit => follower_reads::early_ack;
    a_late_batch_joins_no_transaction: AppendWithoutEnrolment => transactions::late_batch;
    an_acknowledged_batch_has_a_durable_verification: AckBeforeEnrolment => transactions::lost_verification;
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
    a_leader_that_returns_has_no_verification: EnrolmentSurvivesTerm => transactions::returning_leader;
    a_new_copy_knows_the_last_marker: MarkerStaysBehind => transactions::copy_without_the_marker;
    a_pending_offset_survives_a_snapshot: SnapshotSkipsPending => transactions::snapshot_with_a_pending_offset;
    a_chunk_has_no_open_transaction: ChunkPassesStable => bucket_scenarios::late_abort;
    a_tier_takes_no_chunk_of_a_lost_history: TierWithoutCompare => buckets::chunk_of_a_lost_history;
    records_stay_on_disk_while_the_bucket_is_down: LogStartPassesTier => buckets::long_outage;
    a_follower_knows_the_tier_before_it_drops_records: LogStartBeforeTier => buckets::follower_without_the_tier;
    a_placeholder_hides_no_tiered_record: PlaceholderHidesChunk => buckets::rescue_of_half_a_copy;
    a_rescue_uses_no_tiered_offset_again: LogEndsBelowTier => buckets::rescue_without_a_copy;
    a_backup_tears_no_transaction: CutWithoutHold => bucket_scenarios::commits_during_a_cut;
    a_backup_has_no_group_ahead_of_its_input: GroupsCutLast => bucket_scenarios::offsets_during_a_cut;
    a_backup_has_no_deleted_key: CompactionPassesCut => buckets::tombstone_between_two_backups;
    a_confirmed_acceptance_survives_its_leader: ConfirmBeforeStore => queue_scenarios::lost_acceptance;
    a_key_waits_for_the_store_of_its_last_job: KeyFreedBeforeStore => queue_scenarios::lost_acceptance;
    an_earlier_leader_revives_no_job: ShareTicketIgnored => queue_scenarios::store_of_an_earlier_leader;
    a_late_store_revives_no_job: ShareSequenceIgnored => queue_scenarios::repeated_store;
    a_deposed_leader_delivers_no_job: AcquireWithoutLease => queue_scenarios::deposed_leader;
    only_the_holder_of_a_lock_accepts_its_job: AcceptFromOtherMember => queue_scenarios::expired_lock;
    an_aborted_record_is_no_job: AbortedBatchDelivered => queue_scenarios::aborted_job;
    a_dead_letter_survives_its_leader: FinishBeforeDeadLetter => queue_scenarios::lost_dead_letter;
    a_job_at_a_reused_offset_is_delivered: ShareStateNotCut => queue_scenarios::reused_offset;
}
