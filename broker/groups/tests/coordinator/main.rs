//! Tests of the coordinator without a broker. They are modules of one program, because each program takes seconds to
//! build.

#[path = "../support/mod.rs"]
mod support;

mod classic_groups;
mod committed_offsets;
mod consumer_group_costs;
mod consumer_groups;
mod group_coordinator;
mod group_hostile_log;
mod group_memory;
mod group_migration;
mod group_schedules;
mod group_snapshots;
mod large_groups;
mod late_reports;
mod mirrored_groups;
mod restored_topics;
mod share_groups;
mod share_partitions;
mod static_members;
mod transactional_offsets;
