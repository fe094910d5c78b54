//! Tests of the whole store. They are modules of one program, because each program compiles the store's `async`
//! functions again.

mod acknowledgements;
mod capacity;
mod compaction;
mod crowds;
mod damage;
mod model;
mod page_cache;
mod producer_table;
mod read_ahead;
mod repair;
mod returns;
mod shard_transfers;
mod transactions;
