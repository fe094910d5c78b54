//! The buckets of production: a store with the API of S3, or a directory. Their requests run on a thread of their own,
//! so any executor can wait for them. Knows the names of objects, and none of their formats.
//!
//! | Module | Job |
//! |---|---|
//! | `store_bucket` | Carries requests to the thread, and limits their number and their time. |
//! | `config` | Checks the URL and the endpoint. |
//! | `s3`, `transport`, `credentials` | Reach S3 through `object_store`. |
//! | `directory` | Keeps objects as durable files. |
//! | `store` | Defines the requests that both kinds handle. |
#![forbid(unsafe_code)]

mod config;
mod credentials;
mod directory;
mod s3;
mod store;
mod store_bucket;
mod transport;

pub use config::{BucketConfig, Location, OpenError};
pub use store_bucket::StoreBucket;
