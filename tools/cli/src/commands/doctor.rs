//! `ouzel doctor`: reports the durability and the throughput that this host can give a broker, and a remedy for each
//! problem. This module owns the order of the checks and the exit code; each file below makes one check. Changes
//! nothing on the host. Runs on the CLI's main thread.

mod btrfs;
mod bucket;
mod clock;
mod cores;
mod data_dir;
mod device;
mod finding;
mod flush;
mod kernel;
mod limits;
mod mount;
mod progress;
mod report;
mod result;
mod security;
mod sizes;
mod space;
mod throughput;

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use ouzel_broker::BrokerConfig;
use ouzel_runtime::host::{FlushPlan, FlushTimes, measure_flushes};

use self::btrfs::BtrfsDir;
use self::data_dir::DataDir;
use self::device::Device;
use self::finding::{Finding, State};
use self::mount::Mount;
use self::progress::Progress;
use self::result::OverallResult;
use crate::config::args::SettingArgs;
use crate::config::{EffectiveSettings, ExposedListeners};

const MIB: u64 = 1024 * 1024;
/// The measurement before a first start. Takes about a second, unless the device stalls.
const SHORT: FlushPlan =
    FlushPlan { file_bytes: 16 * MIB, small: Duration::from_millis(400), large: Duration::from_millis(400) };
/// The measurement with `--long`. Its file is larger than the caches that make a device look faster than it is.
const LONG: FlushPlan =
    FlushPlan { file_bytes: 512 * MIB, small: Duration::from_secs(5), large: Duration::from_secs(20) };
/// The measurement takes at most 1/4 of the free space.
const SPACE_SHARE: u64 = 4;

/// `ouzel doctor`.
#[derive(Debug, Args)]
#[command(after_help = "\
Pass the same flags as you would to `serve`. The checks take about a second and leave nothing behind, and the data \
directory doesn't have to exist yet. Exits with 1 if the broker could not start here or could not use its bucket.

Examples:
  ouzel doctor --data-dir /var/lib/ouzel
  ouzel doctor --config /etc/ouzel/ouzel.toml --long
  ouzel doctor --data-dir /var/lib/ouzel --json")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Measure the disk for 30 seconds with a 512 MiB file, so that caches don't make it look faster than it is
    #[arg(long)]
    pub(crate) long: bool,
}

#[derive(Debug)]
struct DoctorReport {
    dir: DataDir,
    findings: Vec<Finding>,
    times: Option<FlushTimes>,
    result: OverallResult,
}

/// Runs all checks, prints the report, and fails if a broker could not start or would not work as configured.
pub(crate) fn run(args: &DoctorArgs, json: bool) -> Result<()> {
    let effective = EffectiveSettings::load(&args.settings, std::env::vars_os())?;
    effective.remarks.log();
    let config = effective.broker_config()?;
    // The short measurement ends before anybody has read a line.
    let progress = if args.long && !json { Progress::shown() } else { Progress::hidden() };
    let examination = examine(&config, effective.exposure(&config), if args.long { LONG } else { SHORT }, &progress);
    progress.end();
    report::print(&examination, json)?;
    match examination.findings.iter().filter(|finding| finding.state == State::Blocking).count() {
        0 => match examination.findings.iter().find(|finding| finding.state == State::Failing) {
            Some(Finding { check, .. }) => {
                bail!("a broker can start here, but the {check} check failed; see the suggested fix above")
            }
            None => Ok(()),
        },
        1 => bail!("a broker cannot start here until you fix the blocking problem above"),
        count => {
            bail!("a broker cannot start here until you fix the {count} blocking problems above")
        }
    }
}

/// Logs a warning if the data directory is on a file system that is known to lose data.
pub(crate) fn warn_of_risky_file_system(data_dir: &Path) {
    let Some(mount) = Mount::of(&DataDir::find(data_dir).measured) else { return };
    let warning = if mount.is_in_memory() {
        "the data directory is in memory, so a reboot will lose all data; choose a --data-dir on a disk".to_owned()
    } else if mount.kind == "btrfs" {
        format!("the data directory is on btrfs: {}; choose a --data-dir on ext4 or XFS", mount::BTRFS_RISK)
    } else {
        return;
    };
    tracing::warn!(data_dir = %data_dir.display(), mount = %mount.point.display(), "{warning}");
}

/// Returns whether the data directory is new, and on a btrfs that loses no redundancy without copy-on-write.
pub(crate) fn needs_nocow(data_dir: &Path) -> bool {
    let dir = DataDir::find(data_dir);
    let btrfs = Mount::of(&dir.measured).and_then(|mount| BtrfsDir::of(&dir.data_dir, &mount));
    btrfs.is_some_and(|btrfs| btrfs.needs_nocow())
}

/// Fails if the node has a bucket that rejects any kind of request.
pub(crate) fn check_bucket(config: &BrokerConfig) -> Result<()> {
    match bucket::look(&config.remote) {
        Some(Finding { state: State::Failing | State::Blocking, seen, remedy, .. }) => {
            bail!("cannot use the bucket: {seen}; {}", remedy.unwrap_or_default())
        }
        _ => Ok(()),
    }
}

/// Fails if `/etc/fstab` puts the data directory on a file system that is not mounted.
pub(crate) fn check_mounted(data_dir: &Path) -> Result<()> {
    match mount::look_for_missing(&DataDir::find(data_dir).resolved()) {
        Some(Finding { seen, remedy, .. }) => bail!("{seen}; {}", remedy.unwrap_or_default()),
        None => Ok(()),
    }
}

fn examine(
    config: &BrokerConfig,
    exposure: Option<ExposedListeners>,
    plan: FlushPlan,
    progress: &Progress,
) -> DoctorReport {
    let dir = DataDir::find(&config.data_dir);
    let mount = Mount::of(&dir.measured);
    let device = Device::of(&dir.measured, mount.as_ref());
    let on_mount = mount.as_ref().map(|mount| mount::look(mount, &dir.data_dir));
    let on_mount = mount::look_for_missing(&dir.resolved()).or(on_mount);
    let mut findings: Vec<Finding> = dir.look().into_iter().chain(on_mount).collect();
    // If a problem is known to block, the remaining checks of the disk would only report it again.
    let mut times = None;
    if is_usable(&findings) {
        let btrfs = mount.as_ref().and_then(|mount| BtrfsDir::of(&dir.data_dir, mount));
        findings.extend(btrfs.map(|btrfs| btrfs.look(&dir.data_dir)));
        findings.push(dir.look_at_direct_io());
        if is_usable(&findings) {
            match measure(&dir, plan, progress) {
                Ok(measured) => times = Some(measured),
                Err(error) => findings.push(flush::not_measured(&error, &dir.measured, device.as_ref())),
            }
        }
    }
    let guarantee = flush::guarantee(mount.as_ref(), device.as_ref(), times.as_ref());
    if let Some(times) = &times {
        findings.push(flush::look(times, device.as_ref()));
        findings.push(guarantee.look(mount.as_ref(), device.as_ref()));
        findings.push(throughput::look(times.writes_per_second, times.bytes_per_second, config.shards));
    }
    findings.extend(space::look(&dir, config));
    findings.push(sizes::look(config));
    findings.extend(sizes::look_at_memory(config));
    findings.push(dir.look_at_privacy());
    findings.push(security::look(config, exposure));
    findings.extend(bucket::look(&config.remote));
    findings.extend(kernel::look(config.executor));
    findings.extend(limits::look(config));
    findings.extend(cores::look(config));
    findings.push(clock::look());
    let result = OverallResult::of(&findings, times.as_ref(), guarantee, device.as_ref());
    DoctorReport { dir, findings, times, result }
}

fn is_usable(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.state != State::Blocking)
}

fn measure(dir: &DataDir, plan: FlushPlan, progress: &Progress) -> io::Result<FlushTimes> {
    let free = space::free_bytes(&dir.measured).unwrap_or(0);
    let plan = FlushPlan { file_bytes: plan.file_bytes.min(free / SPACE_SHARE), ..plan };
    measure_flushes(&dir.measured, plan, |stage| progress.begins(stage, plan))
}
