//! Scenarios in which the disk fails while the broker runs: a flush fails, or the disk gets full. This module defines
//! the steps, and the effects that must be visible: in responses, in `topic describe`, in the log, and in the data
//! after a restart. Runs on the caller's thread.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::fixture::{Fixture, written_loss};
use super::layout::{self, TOPICS};
use super::ledger::{Loss, Totals};
use super::load::Load;
use crate::embedded::own_binary;

/// Records that are acknowledged before a flush fails. They fill a small part of the disk, however fast it is.
const RECORDS_BEFORE_FAULT: std::ops::RangeInclusive<u64> = 10_000..=100_000;
/// Time of load after the fault, so that a wrong acknowledgement would be seen.
const AFTER_FAULT: Duration = Duration::from_millis(500);
/// Time limit for an effect, such as a full disk or a write that succeeds again.
const EFFECT_WAIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);
/// Bytes of the file that is removed to free space.
const BALLAST_BYTES: usize = 96 * 1024 * 1024;
/// Bytes of the file that keeps space for a restart. After a failed flush, the other shards may fill the disk.
const RESTART_BALLAST_BYTES: usize = 32 * 1024 * 1024;
/// Records that must be acknowledged after space was freed.
const RECORDS_AGAIN: u64 = 1000;
/// A group whose offsets are moved before, during and after the time of the full disk.
const GROUP: &str = "readers";
/// The ballast file is written in pieces of this content.
static BALLAST_PIECE: [u8; 1024 * 1024] = [0xB5; 1024 * 1024];

/// Runs the scenario of this round on a new fixture. Returns a summary in one line.
pub(super) fn scenario(fixture: &mut Fixture<'_>, round: u32, rng: &mut SmallRng) -> Result<String> {
    let seed = rng.random();
    let records_before = rng.random_range(RECORDS_BEFORE_FAULT);
    let played =
        if round.is_multiple_of(2) { disk_full(fixture, seed) } else { failed_flush(fixture, seed, records_before) };
    played.map_err(|error| fixture.blame(error))
}

/// Lets one flush of the device fail. The partitions that depended on it must not acknowledge the covered batches, or
/// any later ones.
fn failed_flush(fixture: &mut Fixture<'_>, seed: u64, records_before: u64) -> Result<String> {
    let ballast = write_ballast(fixture, RESTART_BALLAST_BYTES)?;
    let load = fixture.start_load(seed, true);
    wait_for(fixture, &load, "records are acknowledged", |totals| totals.records_acked >= records_before)?;
    load.disk_dying();
    let failed_at = Instant::now();
    fixture.disk()?.send("fail flushes 1")?;
    wait_for(fixture, &load, "a producer receives a storage error", |totals| totals.batches_storage_failed > 0)?;
    std::thread::sleep(AFTER_FAULT);
    ensure!(fixture.embedded.ended().is_none(), "the broker exited instead of continuing to serve reads");
    let described = describe(fixture)?;
    let failed_count = (0..fixture.layout.partitions.len()).filter(|&at| fixture.ledger.lock().has_failed(at)).count();
    ensure!(described.contains("poisoned"), "`topic describe` does not show the failed flush:\n{described}");
    let log = fixture.embedded.log();
    ensure!(log.contains("fdatasync") || log.contains("poison"), "the log does not mention the failed flush");
    read_starts(fixture).context("reads must continue after a failed flush")?;
    let refused = fixture.ledger.lock().totals().batches_storage_failed;
    // The power cut removes the data that the failed flush did not make safe. None of it may have been acknowledged.
    end_load(fixture, load, true)?;
    std::fs::remove_file(&ballast)?;
    fixture.embedded.restart(None)?;
    let lost = fixture.read_everything(written_loss(failed_at))?;
    Ok(format!(
        "a flush failed: {failed_count} of {} partitions refused {refused} batches and acknowledged none, describe \
         says `poisoned`; after a power cut and a restart all checks passed; {} lost with durability=written",
        fixture.layout.partitions.len(),
        lost.records()
    ))
}

/// Fills the disk under load, reads while it is full, and frees space without a restart.
fn disk_full(fixture: &mut Fixture<'_>, seed: u64) -> Result<String> {
    ensure!(reset_group(fixture, "--to-earliest")?, "a group cannot be reset before the fault is injected");
    let ballast = write_ballast(fixture, BALLAST_BYTES)?;
    let load = fixture.start_load(seed, true);
    wait_for(fixture, &load, "a producer receives a disk-full error", |totals| totals.batches_disk_full > 0)?;
    std::thread::sleep(AFTER_FAULT);
    read_starts(fixture).context("reads must continue while the disk is full")?;
    let described = describe(fixture)?;
    ensure!(described.contains("disk-full"), "`topic describe` does not show the full disk:\n{described}");
    ensure!(!reset_group(fixture, "--to-latest")?, "a group's offset is acknowledged while the disk is full");
    ensure!(committed(fixture)? == 0, "a group shows an offset whose commit was refused");
    let loads = fixture.embedded.log().matches("reloading the groups").count();
    ensure!(loads <= 1, "groups were loaded again {loads} times while the disk was full");
    std::fs::remove_file(&ballast)?;
    let acked_before = fixture.ledger.lock().totals().records_acked;
    let freed = Instant::now();
    wait_for(fixture, &load, "producers are acknowledged again once there is room", |totals| {
        totals.records_acked >= acked_before + RECORDS_AGAIN
    })?;
    let again_ms = freed.elapsed().as_millis();
    ensure!(reset_group(fixture, "--to-latest")?, "a group cannot be reset though there is room again");
    let at = committed(fixture)?;
    ensure!(at > 0, "the group's offset did not move");
    let refused = fixture.ledger.lock().totals().batches_disk_full;
    end_load(fixture, load, false)?;
    fixture.embedded.restart(None)?;
    ensure!(committed(fixture)? == at, "an acknowledged offset of a group changed after a restart");
    fixture.read_everything(Loss::None)?;
    Ok(format!(
        "the disk filled up: {refused} batches refused, reads continued; {RECORDS_AGAIN} more records acknowledged \
         {again_ms} ms after space was freed; after a restart all checks passed"
    ))
}

/// Writes a durable file of this size, and returns its path. A mere reservation would have different effects on
/// different file systems.
fn write_ballast(fixture: &mut Fixture<'_>, bytes: usize) -> Result<PathBuf> {
    let path = fixture.disk()?.mount().join("ballast");
    let mut file = File::create(&path)?;
    for _ in 0..bytes / BALLAST_PIECE.len() {
        file.write_all(&BALLAST_PIECE).context("cannot write the file that fills up the disk")?;
    }
    file.sync_all()?;
    Ok(path)
}

/// Kills the broker, with a power cut if `cut` is set.
fn end_load(fixture: &mut Fixture<'_>, load: Load, cut: bool) -> Result<()> {
    load.ending();
    if cut {
        fixture.cut(super::ending::Moment::Now)?;
    }
    fixture.embedded.kill();
    fixture.kills += 1;
    fixture.runtime.block_on(load.join())?;
    if cut {
        fixture.power_on()?;
    }
    Ok(())
}

/// Waits until the totals of the ledger show an effect. Fails if the load has found a fault.
fn wait_for(fixture: &mut Fixture<'_>, load: &Load, what: &str, mut seen: impl FnMut(&Totals) -> bool) -> Result<()> {
    let deadline = Instant::now() + EFFECT_WAIT;
    while !seen(&fixture.ledger.lock().totals()) {
        if let Some(status) = fixture.embedded.ended() {
            anyhow::bail!(
                "the broker exited with {status} before {what}; its log ends with: {}",
                fixture.embedded.log_tail()
            );
        }
        if let Some(error) = load.failure() {
            load.ending();
            return Err(error.context(format!("before {what}")));
        }
        ensure!(Instant::now() < deadline, "timed out after {} s of waiting until {what}", EFFECT_WAIT.as_secs());
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Runs a command of the binary against the broker.
fn ouzel(fixture: &Fixture<'_>, words: &[&str]) -> Result<Output> {
    let mut command = Command::new(own_binary()?);
    command.args(words).args(["--bootstrap", fixture.embedded.bootstrap()]);
    command.output().with_context(|| format!("cannot run {words:?}"))
}

/// Returns the output of a command that must succeed.
fn stdout_of(fixture: &Fixture<'_>, words: &[&str]) -> Result<String> {
    let output = ouzel(fixture, words)?;
    ensure!(output.status.success(), "{words:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the output of `ouzel topic describe` for both topics.
fn describe(fixture: &Fixture<'_>) -> Result<String> {
    TOPICS.iter().map(|(topic, _)| stdout_of(fixture, &["topic", "describe", topic])).collect()
}

/// Moves the group's offsets in the first topic. Returns whether the broker has acknowledged it.
fn reset_group(fixture: &Fixture<'_>, to: &str) -> Result<bool> {
    let (topic, _) = TOPICS[0];
    let output = ouzel(fixture, &["group", "reset-offsets", GROUP, "--topic", topic, to, "--execute"])?;
    Ok(output.status.success())
}

/// Returns the highest offset that the group has committed.
fn committed(fixture: &Fixture<'_>) -> Result<u64> {
    let described: serde_json::Value =
        serde_json::from_str(&stdout_of(fixture, &["group", "describe", GROUP, "--json"])?)?;
    let rows = described["offsets"].as_array().context("`ouzel group describe` shows no offsets")?;
    Ok(rows.iter().filter_map(|row| row["committed_offset"].as_u64()).max().unwrap_or(0))
}

/// Reads the start of every partition while the load continues.
fn read_starts(fixture: &Fixture<'_>) -> Result<()> {
    fixture.within(layout::read_starts(&fixture.layout, &fixture.ledger))
}
