//! The way from the lower layers to the handler of queries, which is in `api/admin/queries.rs`.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_protocol::native::{DecodeError, Finding};

/// The handler of the queries for one shard.
pub(crate) trait QueryService {
    fn handle(self: Rc<Self>, query: Bytes) -> LocalBoxFuture<'static, Result<Bytes, DecodeError>>;

    /// Returns the warnings that need queries to other shards.
    fn warnings(self: Rc<Self>) -> LocalBoxFuture<'static, Vec<Finding>>;
}
