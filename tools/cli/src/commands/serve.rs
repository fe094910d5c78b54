//! `ouzel serve`: starts a broker from the settings, reports when it is ready, and ends with it. This module prints the
//! ready line and notifies systemd; the broker is a library. Runs on the process's main thread, which only waits.

mod banner;
pub(crate) mod data_dir_marker;
mod notify;
mod watchdog;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use ouzel_admin::AdminServer;
use ouzel_broker::{
    Addresses, BrokerConfig, BucketSource, RecoveryProgress, RunningBroker, ServeError, StartError, serve,
};
use ouzel_runtime::private;
use ouzel_storage::StorageError;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::process::{Signal, getpid, kill_process, set_parent_process_death_signal};
use serde_json::{Value, json};

use self::data_dir_marker::DataDirMarker;
use self::notify::notify;
use crate::bucket;
use crate::commands::doctor::{check_mounted, needs_nocow, warn_of_risky_file_system};
use crate::config::args::SettingArgs;
use crate::config::{EffectiveSettings, check_remains_of_kafka, is_in_container};
use crate::output::{print_json, print_line};
use crate::ownership::check_node_user;
use crate::units::human_bytes;

/// Time that a recovery may take until its next progress, in microseconds. It syncs the data that it has read before it
/// reads more.
const EXTEND_TIMEOUT_US: u64 = 300_000_000;

/// `ouzel serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Settings come from flags first, then from OUZEL_* variables (such as OUZEL_DATA_DIR), then from the KAFKA_* variables \
that Kafka's container images use, and finally from the config file. `ouzel config --explain` lists every setting. \
Use port 0 to pick a free port.

Examples:
  ouzel serve --data-dir /var/lib/ouzel --shards 4
  ouzel serve --set journal.bytes.max=1GiB
  ouzel serve --advertise broker.example --secure         accept remote clients securely
  ouzel serve --advertise broker.example --insecure       skip security (trusted networks only)
  ouzel serve --advertise b --node-id 1 --join a,b,c --token-file token
                                                          run one node of a three-node cluster
  ouzel serve --topics orders:6,prices:3:1:compact        create these topics if they are missing
  ouzel serve --http 8081                                 also serve the schema registry
  ouzel serve --config /etc/ouzel/ouzel.toml
  ouzel serve --config server.properties --insecure       reuse a Kafka broker's configuration
  ouzel doctor --data-dir /var/lib/ouzel                  check the host before the first start")]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Start even if that loses acknowledged records, and log the lost offsets. You need this if the journal is damaged,
    /// or if an empty or outdated data directory replaces a node, and a partition has no other replica
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Confirm that the data directory was moved while the node was stopped, so that its replicas are kept. Never use
    /// this for a backup. It also lets a cluster take over a bucket that it has only been allowed to read
    #[arg(long)]
    pub(crate) moved: bool,
    /// Declare that the data directory was restored from a disk snapshot; pass this for one start only. If all nodes
    /// were restored, they restore the cluster together, and otherwise this node rejoins as a new member
    #[arg(long, conflicts_with = "moved")]
    pub(crate) restored: bool,
    /// Keep a marker file outside the data directory, and refuse to start if the marker exists but the data is gone,
    /// for example because a volume is not mounted
    #[arg(long, value_name = "FILE")]
    pub(crate) data_dir_marker: Option<PathBuf>,
    /// Stop when stdin is closed: for programs that start a broker and must not leave it behind
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Let the kernel kill the broker when this parent process ends, even while the broker starts or is frozen
    #[arg(long, hide = true, value_name = "PID")]
    pub(crate) die_with: Option<u32>,
    /// After an orderly stop, wait this long before exiting. This keeps a Kubernetes pod's address alive, so that
    /// clients are refused until they have found the new leaders, instead of waiting for a connection timeout
    #[arg(long, hide = true, value_name = "SECONDS", default_value_t = 0)]
    pub(crate) linger: u64,
    /// Break one rule on purpose, to see a test fail; a release build does not have this flag
    #[cfg(debug_assertions)]
    #[arg(long, hide = true, value_name = "NAME")]
    pub(crate) mutation: Option<ouzel_protocol::mutation::Mutation>,
}

/// Runs a broker until SIGINT or SIGTERM.
pub(crate) fn run(args: &ServeArgs, json: bool) -> Result<()> {
    if let Some(parent) = args.die_with {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        ensure!(std::os::unix::process::parent_id() == parent, "the parent process {parent} has ended");
    }
    #[cfg(debug_assertions)]
    if let Some(mutation) = args.mutation {
        tracing::warn!(%mutation, "this broker breaks a rule on purpose, and may lose records");
        ouzel_protocol::mutation::select_for_process(mutation);
    }

    let effective = EffectiveSettings::load(&args.settings, std::env::vars_os())?;
    effective.remarks.log();
    let mut config = BrokerConfig { accept_loss: args.accept_loss, ..effective.broker_config()? };
    if let Some(exposure) = effective.exposure(&config) {
        return Err(exposure.into());
    }
    config.cluster.is_moved = args.moved;
    config.cluster.is_restored = args.restored;
    if let Some(named) = bucket::of_broker(&config.remote) {
        config.remote.bucket = Some(BucketSource::shared(&named.url, bucket::open(&named)?));
    }
    let data_dir = config.data_dir.clone();
    check_mounted(&data_dir)?;
    check_node_user(&data_dir)?;
    check_remains_of_kafka(&data_dir)?;
    let marker = args.data_dir_marker.as_ref().map(|file| DataDirMarker::check(file, &data_dir)).transpose()?;
    if needs_nocow(&data_dir)
        && let Err(error) = create_with_nocow(&data_dir)
    {
        tracing::warn!(%error, "cannot turn off copy-on-write for the data directory; `ouzel doctor` explains the cost");
    }
    warn_of_risky_file_system(&data_dir);
    warn_of_unreachable_addresses(&config);
    for warning in config.settings.iter().filter_map(|shown| shown.warning.as_ref()) {
        tracing::warn!("{warning}");
    }
    let node = config.node;
    let has_concessions = config.security.concessions.warning().is_some();
    let stop_with_stdin = args.stop_with_stdin;

    // Parsing has left this thread about 5 MiB of empty pages. It only waits from now on, so it would never free them.
    mimalloc::collect(true);

    notify("STATUS=recovering");
    let mut bytes_reported = 0;
    let served = serve(
        config,
        AdminServer::start,
        |progress| {
            let word = recovering(progress, progress.bytes() > bytes_reported);
            bytes_reported = progress.bytes();
            notify(&word);
        },
        |broker| {
            if let Some(Err(error)) = marker.as_ref().map(DataDirMarker::record) {
                tracing::warn!(%error, "cannot write the --data-dir-marker file, so a missing mount may go unnoticed");
            }
            banner::print(broker, node, &data_dir, has_concessions, json);
            ready(broker, stop_with_stdin, json);
        },
        || notify("STOPPING=1\nSTATUS=finishing requests"),
    );
    served.map_err(|error| with_next_step(error, &data_dir))?;
    tracing::info!("stopped");
    std::thread::sleep(Duration::from_secs(args.linger));
    Ok(())
}

/// Creates the data directory if it is missing, and sets the attribute of `chattr +C`, which its files inherit.
fn create_with_nocow(data_dir: &Path) -> std::io::Result<()> {
    private::create_dir_all(data_dir)?;
    let dir = std::fs::File::open(data_dir)?;
    ioctl_setflags(&dir, ioctl_getflags(&dir)? | IFlags::NOCOW)?;
    tracing::info!("the new data directory is on btrfs; copy-on-write is now off for its files (NOCOW)");
    Ok(())
}

/// Warns if clients would get an address that they cannot reach.
fn warn_of_unreachable_addresses(config: &BrokerConfig) {
    for (listener, bound) in [("kafka", config.kafka), ("native", Some(config.native))] {
        let Some(bound) = bound else { continue };
        if bound.ip().is_loopback() && config.advertises_elsewhere(listener, bound.ip()) {
            tracing::warn!(
                listener, %bound,
                "this listener only accepts connections on a loopback address that is not the one in `advertise`, so clients \
                 can't reach it without a proxy on this host; set the listener's address to the advertised one or to 0.0.0.0"
            );
        }
        if bound.ip().is_unspecified() && config.advertised.is_empty() && is_in_container() {
            tracing::warn!(
                listener, %bound,
                "the broker advertises the address of this container: clients outside it need `--advertise HOST`, \
                 with the host that publishes its ports"
            );
        }
    }
}

/// Returns the message for systemd during recovery. It asks for more time only if recovery makes progress. If the disk
/// no longer responds, the start ends with the unit's own timeout.
fn recovering(progress: &RecoveryProgress, comes_on: bool) -> String {
    let bytes = human_bytes(progress.bytes());
    let bytes_max = human_bytes(progress.bytes_max());
    let journals = progress.journals();
    let journals_total = progress.journals_total();
    let status = match journals_total {
        0 => "STATUS=recovering".to_owned(),
        _ => format!(
            "STATUS=recovering: {journals} of {journals_total} journals done, {bytes} read of {bytes_max} at most"
        ),
    };
    if comes_on { format!("EXTEND_TIMEOUT_USEC={EXTEND_TIMEOUT_US}\n{status}") } else { status }
}

/// Announces on stdout and to systemd that the broker serves.
fn ready(broker: &RunningBroker, stop_with_stdin: bool, json: bool) {
    let line = broker.ready_line();
    let printed = if json { print_json(&as_json(broker.addresses())) } else { print_line(&line) };
    // The parent process may have closed stdout. The broker serves nevertheless.
    if let Err(error) = printed {
        tracing::warn!(%error, "cannot print the ready line");
    }
    notify(&format!("READY=1\nSTATUS={line}"));
    watchdog::start(broker.liveness());
    if stop_with_stdin {
        watch_stdin();
    }
}

/// Returns the ready line as JSON.
fn as_json(addresses: &Addresses) -> Value {
    let Addresses { native, shards, kafka, admin, http, .. } = addresses;
    let peer = addresses.peer();
    json!({ "kafka": kafka, "native": native, "admin": admin, "http": http, "shards": shards.len(), "peer": peer })
}

/// Adds what helps: a command that examines the host, one that starts without the damaged records, or another disk.
fn with_next_step(error: ServeError, data_dir: &Path) -> anyhow::Error {
    let is_host = matches!(
        error,
        ServeError::Start(
            StartError::Probe(_) | StartError::DataDir { .. } | StartError::NoSpace { .. } | StartError::Shard { .. }
        )
    );
    if is_host {
        let said = error.to_string();
        let said = said.trim_end_matches('.');
        anyhow!("{said}; `ouzel doctor --data-dir {}` checks everything that the broker needs", data_dir.display())
    } else if matches!(
        error,
        ServeError::Start(StartError::Storage(StorageError::Corrupt { what: "journal commit" | "partition", .. }))
    ) {
        let path = data_dir.display();
        anyhow!(
            "{error}; keep a copy of {path}, then `ouzel serve --data-dir {path} --accept-loss` starts without the damaged records and logs their offsets"
        )
    } else if let ServeError::Start(StartError::Storage(StorageError::Io { source, .. })) = &error
        && rustix::io::Errno::from_io_error(source) == Some(rustix::io::Errno::IO)
    {
        anyhow!(
            "{error}; the disk reported this error, so check `dmesg` and start again; if it persists, do not delete \
             the file, but copy the disk to a healthy one with a tool such as ddrescue, or restore a backup"
        )
    } else {
        error.into()
    }
}

/// Stops the broker in good order when stdin is closed, because the parent process has ended.
fn watch_stdin() {
    let thread = std::thread::Builder::new().name("stdin".to_string());
    let watching = thread.spawn(|| {
        let mut buf = [0; 64];
        let mut stdin = std::io::stdin().lock();
        // An error also means that the parent process has ended.
        while matches!(stdin.read(&mut buf), Ok(bytes) if bytes > 0) {}
        tracing::info!("stdin is closed: stopping");
        if let Err(error) = kill_process(getpid(), Signal::TERM) {
            tracing::error!(%error, "cannot ask for a stop");
        }
    });
    if let Err(error) = watching {
        tracing::warn!(%error, "cannot watch stdin");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_of_the_medium_blames_the_disk() {
        for (errno, is_blamed) in [(rustix::io::Errno::IO, true), (rustix::io::Errno::ACCESS, false)] {
            let source = std::io::Error::from(errno).into();
            let error = StorageError::Io { stage: "read", path: "/d/checkpoint.0".into(), source };
            let text = with_next_step(ServeError::Start(error.into()), Path::new("/d")).to_string();
            assert_eq!(text.contains("copy the disk"), is_blamed, "{text}");
        }
    }

    #[test]
    fn a_recovery_gets_more_time_only_if_it_makes_progress() {
        let progress = RecoveryProgress::default();
        assert_eq!(recovering(&progress, false), "STATUS=recovering");
        progress.expect(4, 512 << 20);
        let status = "STATUS=recovering: 0 of 4 journals done, 0 B read of 1.0 GiB at most";
        assert_eq!(recovering(&progress, false), status);
        assert_eq!(recovering(&progress, true), format!("EXTEND_TIMEOUT_USEC=300000000\n{status}"));
    }
}
