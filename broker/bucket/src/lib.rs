//! The buckets that production uses: S3, Google Cloud Storage, Azure Blob Storage, or a directory. Their requests run
//! on a thread of their own, so any executor can wait for them. This crate knows the names of objects, but none of
//! their formats.
//!
//! | Module | Job |
//! |---|---|
//! | `store_bucket` | Carries requests to the thread, limits their number and duration, and retries them. |
//! | `config` | Checks the URL and the endpoint. |
//! | `cloud` | Sends requests to any of the clouds through `object_store`, and classifies their errors. |
//! | `providers`, `aws_profile`, `transport` | Configure `object_store`'s client for each cloud. |
//! | `directory` | Keeps objects as durable files. |
//! | `store` | Defines the requests that both kinds of store handle. |
#![forbid(unsafe_code)]

mod aws_profile;
mod cloud;
mod config;
mod directory;
mod providers;
mod store;
mod store_bucket;
mod transport;

pub use config::{BucketConfig, Location, OpenError, Provider};
pub use store_bucket::StoreBucket;
