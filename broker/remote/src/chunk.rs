//! A chunk: an object with the stored batches of one partition for a range of offsets, markers and aborted batches
//! included. The batches are unchanged, and are divided into blocks. A footer follows, which describes the blocks and
//! lists the earlier chunks. The chunk's entry, in a tier or in a later footer, says where the footer is.

pub(crate) mod block;
pub(crate) mod error;
pub(crate) mod footer;
pub(crate) mod manifest;
pub(crate) mod reader;
mod salvage;
#[cfg(test)]
mod tests;
pub(crate) mod walk;
pub(crate) mod writer;
