//! `ouzel mirror run`.

use std::cell::Cell;

use anyhow::{Context, Result, anyhow};
use futures_util::FutureExt;
use ouzel_client::ClientError;
use ouzel_mirror::{Copier, Event, FollowOptions, MirrorError, Progress, Selection, follow};
use ouzel_protocol::units::{counted, human_age, human_bytes};
use ouzel_toolkit::kafka::RunError;
use ouzel_toolkit::numbers::grouped;
use tokio::net::TcpListener;

use super::args::RunArgs;
use super::schemas::Schemas;
use crate::commands::migration::{SourceArgs, ouzel_target};
use crate::connect::{BrokerArgs, connect};
use crate::interrupt::Signals;
use crate::output::{print_note, warn};
use crate::printable::printable;

/// Follows the source until a signal arrives.
pub(super) async fn run(args: &RunArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    #[cfg(debug_assertions)]
    if let Some(mutation) = args.mutation {
        ouzel_protocol::mutation::select_for_process(mutation);
    }

    let copier = connect_copier(
        &args.source,
        &args.selection,
        broker,
        "to use a profile's address, pass --source-profile",
        json,
    )
    .await?;
    let mut signals = Signals::new()?;
    let schemas = Schemas::new(&args.schemas, broker)?;
    let copy_schemas = schemas.as_ref().map(|schemas| move || schemas.copy().boxed_local());
    let metrics = match args.metrics {
        Some(address) => Some(TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?),
        None => None,
    };

    let options = FollowOptions {
        adopts: args.adopt,
        copies_access: args.access,
        schemas: copy_schemas.as_ref().map(|copy| copy as _),
        bytes_per_second: args.rate,
        metrics,
    };
    tokio::select! {
        error = follow(&copier, options) => Err(error.into()),
        _ = signals.next() => Ok(()),
    }
}

/// Connects to both clusters. Fails early if this one has no mirrors, because it is too old or the user may not see it.
/// `remedy` is the advice for a source that cannot be reached.
pub(super) async fn connect_copier(
    source: &SourceArgs,
    selection: &Selection,
    broker: &BrokerArgs,
    remedy: &str,
    json: bool,
) -> Result<Copier> {
    let admin = connect(broker).await?.admin();
    admin.mirrors().await?;

    let was_caught_up = Cell::new(false);
    let show = move |event| match event {
        Event::Warning(text) => warn(&printable(&text), json),
        // With `--json`, programs expect nothing but JSON on stderr.
        _ if json => {}
        Event::Note(text) => print_note(&printable(&text)),
        Event::Progress(progress) => {
            if !was_caught_up.replace(progress.is_caught_up) || !progress.is_caught_up {
                print_note(&describe(progress));
            }
        }
    };
    let (from, to) = (source.target()?, ouzel_target(broker)?);
    let copier = Copier::connect(&from, &to, admin, selection.clone(), Box::new(show));
    copier.await.map_err(|error| match &error {
        MirrorError::NoSource(cause) if matches!(**cause, RunError::Opening(ClientError::Connect { .. })) => {
            anyhow!("{error}; {remedy}")
        }
        MirrorError::NoSource(_) if !source.has_profile() => {
            anyhow!("{error}; a source with TLS or a login needs --source-profile (see `ouzel profile set --help`)")
        }
        _ => error.into(),
    })
}

fn describe(Progress { topics, lag, is_caught_up, bytes_per_second, time_left }: Progress) -> String {
    let mirrors = counted(topics, "mirror");
    if topics == 0 {
        return "no mirrors, because the source has no topic that is left to copy; waiting for new ones".to_owned();
    }
    if is_caught_up {
        return format!("{mirrors} caught up; following the source");
    }
    if lag == 0 {
        return format!("{mirrors}, not all of which are in sync yet");
    }

    let estimate = time_left.map(|left| format!(", about {} left", human_age(left.as_millis() as u64)));
    format!(
        "{mirrors}, {} behind, {}/s{}",
        counted(grouped(lag), "offset"),
        human_bytes(bytes_per_second),
        estimate.unwrap_or_default()
    )
}
