//! Scripted tests of `Replica`: a few replicas whose clock, disks and messages a test drives by hand. The rules G that
//! the broker keeps outside of a replica have their scenarios in `tools/sim/src/cluster/scenarios.rs`.

mod catch_up;
mod crash_wait;
mod differing;
mod early_acks;
mod fail_over;
mod forgeries;
mod links;
mod maintenance;
mod recovery;
mod rules;
mod set;
