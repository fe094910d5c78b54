//! A client for schema registries with Confluent's HTTP API: the cluster's own through its admin port, or any other at
//! a URL.
//!
//! | Module | Job |
//! |---|---|
//! | `client` | Has one method for each request, and retries while the registry is busy. |
//! | `url_client` | Sends a request to a URL, with that registry's own credentials. |
//! | `rejection` | Keeps the status and the error code of a failed request. |
//! | `missing` | Explains that a subject or a version does not exist, and guesses what the user meant. |
//! | `import_mode` | Lets a subject accept ids, and restores its mode afterwards. |
//! | `copy` | Copies all schemas from one registry to another. |

mod client;
mod copy;
mod import_mode;
mod missing;
mod rejection;
mod url_client;

pub(crate) use client::{ADMIN_PORT_REMEDY, Registry, Settings, VersionChoice, VersionState};
pub(crate) use copy::{Copier, CopyOptions, CopyReport, Interrupted};
pub(crate) use import_mode::ImportMode;
pub(crate) use missing::{existing_history, existing_version, suggestion};
pub(crate) use rejection::{is_invalid_schema, status_of};
