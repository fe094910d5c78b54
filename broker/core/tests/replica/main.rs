//! Scripted tests of `Replica`: a few replicas whose clock, disks and messages a test drives by hand. The rules G that
//! the broker keeps outside of a replica have their scripts in `tools/sim/src/cluster/scripts.rs`.

mod catch_up;
mod differing;
mod doubt;
mod fail_over;
mod forgeries;
mod links;
mod rules;
mod set;
