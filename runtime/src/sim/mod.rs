//! The simulated machine: a disk that loses unsynced data on a power cut, and a run on a simulated clock, both from a
//! seed. For tests and `tools/sim`, with the feature `sim`. No `unsafe`, no threads, no real time, no real file.
//!
//! [`run_sim`] runs one core on one disk. A [`World`] runs several machines with several cores each, and a network.

mod contents;
mod disk;
mod driver;
mod endpoint;
mod names;
mod net;
mod sparse;
mod state;
#[cfg(test)]
mod tests;
mod trace;
mod wires;
mod world;
#[cfg(test)]
mod world_tests;

pub use disk::{DiskStats, Fault, OpClass, SimDisk, Stop};
pub use driver::{SimOutcome, run_sim};
pub use wires::MachineId;
pub use world::World;
