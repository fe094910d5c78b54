//! The control socket. Each line is a command, and each response is a line: `ok ...` or `error ...`. This module parses
//! the commands; the disk and the stack execute them. Runs on the daemon's main thread, one connection at a time.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use parking_lot::Mutex;

use crate::cut::Style;
use crate::disk::{Disk, PendingFailures, Trigger};
use crate::stack::{self, DiskPaths};

/// Interval between two checks whether a prepared cut has happened.
const PREPARED_CUT_POLL: Duration = Duration::from_millis(1);

/// The list of commands for `--help`.
pub(crate) const COMMANDS: &str = "\
Commands:
  cut [STYLE]             cut the power: unsynced writes are kept, torn or lost, then everything fails with EIO.
                          STYLE: lose-all, keep-all, in-order, reordered, scattered; without one the seed picks
  cut [STYLE] on write|flush MS
                          the same at the next write or flush, or after MS milliseconds if none comes
  power-on                unmount, attach and mount again, with a replay of the journal; clears all faults
  fail reads|writes|flushes N|forever|never
                          fail the next N operations of that kind with EIO
  fail all                fail everything with EIO until `power-on`, or `fail none`
  fail none               no faults
  latency writes|flushes MS
                          delay each operation of that kind by MS milliseconds
  flip OFFSET [BIT]       flip a bit of the disk, at a byte offset (`filefrag -b1 -e -v FILE` shows a file's)
  stats                   print counters, including unsynced writes
  stop                    unmount, clean up, and exit";

/// Serves commands until one of them is `stop`.
pub(crate) fn serve(listener: &UnixListener, disk: &Arc<Mutex<Disk>>, paths: &DiskPaths) -> Result<()> {
    for connection in listener.incoming() {
        let connection = connection.context("the control socket broke")?;
        // If a client goes away in the middle of a command, the disk is still served.
        if matches!(converse(&connection, disk, paths), Ok(true)) {
            return Ok(());
        }
    }
    Ok(())
}

/// Executes the commands of one connection. Returns true after `stop`.
fn converse(connection: &UnixStream, disk: &Arc<Mutex<Disk>>, paths: &DiskPaths) -> Result<bool> {
    let mut out = connection;
    for line in BufReader::new(connection).lines() {
        let line = line?;
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        if words == ["stop"] {
            writeln!(out, "ok")?;
            return Ok(true);
        }
        match execute(&words, disk, paths) {
            Ok(response) => writeln!(out, "{}", format!("ok {response}").trim_end())?,
            Err(error) => writeln!(out, "error {error:#}")?,
        }
    }
    Ok(false)
}

fn execute(words: &[&str], disk: &Mutex<Disk>, paths: &DiskPaths) -> Result<String> {
    match words {
        ["cut", rest @ ..] => cut(rest, disk),
        ["power-on"] => power_on(disk, paths),
        ["fail", rest @ ..] => fail(rest, disk),
        ["latency", kind, ms] => {
            let latency = Duration::from_millis(number(ms)?);
            let faults = &mut disk.lock().faults;
            match *kind {
                "writes" => faults.write_latency = latency,
                "flushes" => faults.flush_latency = latency,
                other => bail!("invalid latency target: `{other}` is neither writes nor flushes"),
            }
            Ok(String::new())
        }
        ["flip", offset] => disk.lock().flip(number(offset)?, 0).map(|()| String::new()).map_err(Into::into),
        ["flip", offset, bit @ ("0" | "1" | "2" | "3" | "4" | "5" | "6" | "7")] => {
            disk.lock().flip(number(offset)?, bit.parse()?)?;
            Ok(String::new())
        }
        ["stats"] => Ok(stats(disk)),
        _ => bail!("no such command: {}", words.join(" ")),
    }
}

/// Cuts the power, now or at the next operation of a kind. Returns the result of the cut, and the time since then.
fn cut(words: &[&str], disk: &Mutex<Disk>) -> Result<String> {
    let (style, when) = match words {
        [style, when @ ..] if *style != "on" => {
            (Some(Style::from_str(style, false).ok().with_context(|| format!("no style `{style}`"))?), when)
        }
        when => (None, when),
    };
    match when {
        [] => {}
        ["on", trigger, ms] => {
            let trigger = match *trigger {
                "write" => Trigger::Write,
                "flush" => Trigger::Flush,
                other => bail!("invalid cut trigger: `{other}` is neither write nor flush"),
            };
            let deadline = Instant::now() + Duration::from_millis(number(ms)?);
            disk.lock().prepare_cut(trigger, style);
            while disk.lock().last_cut().is_none() && Instant::now() < deadline {
                std::thread::sleep(PREPARED_CUT_POLL);
            }
        }
        _ => bail!("invalid cut trigger: expected `on write MS` or `on flush MS`"),
    }
    let (report, at) = disk.lock().cut(style)?;
    Ok(format!("{report} ago_us={}", at.elapsed().as_micros()))
}

fn number(word: &str) -> Result<u64> {
    word.parse().with_context(|| format!("`{word}` is not a number"))
}

fn fail(words: &[&str], disk: &Mutex<Disk>) -> Result<String> {
    let faults = &mut disk.lock().faults;
    let how = |word: &str| match word {
        "forever" => Ok(PendingFailures::Forever),
        "never" | "0" => Ok(PendingFailures::None),
        count => number(count).map(PendingFailures::Next),
    };
    match words {
        ["reads", count] => faults.reads = how(count)?,
        ["writes", count] => faults.writes = how(count)?,
        ["flushes", count] => faults.flushes = how(count)?,
        ["all"] => {
            (faults.reads, faults.writes, faults.flushes) =
                (PendingFailures::Forever, PendingFailures::Forever, PendingFailures::Forever)
        }
        ["none"] => {
            (faults.reads, faults.writes, faults.flushes) =
                (PendingFailures::None, PendingFailures::None, PendingFailures::None)
        }
        _ => bail!(
            "invalid fault: expected reads, writes or flushes with a number, `forever` or `never`; or all; or none"
        ),
    }
    Ok(String::new())
}

/// Restores the power. Detaches the device first, so that no write that the kernel still holds reaches the disk.
fn power_on(disk: &Mutex<Disk>, paths: &DiskPaths) -> Result<String> {
    let started = Instant::now();
    stack::detach(paths)?;
    disk.lock().power_on();
    let device = stack::attach(paths)?;
    stack::mount(paths, &device)?;
    Ok(format!("device={} ms={}", device.display(), started.elapsed().as_millis()))
}

fn stats(disk: &Mutex<Disk>) -> String {
    let disk = disk.lock();
    let stats = disk.stats;
    let (unsynced_writes, unsynced_bytes) = disk.unsynced();
    format!(
        "reads={} writes={} written_bytes={} flushes={} failed={} refused={} cuts={} \
         unsynced_writes={unsynced_writes} unsynced_bytes={unsynced_bytes}",
        stats.reads, stats.writes, stats.written_bytes, stats.flushes, stats.failed, stats.refused, stats.cuts
    )
}

/// Sends one command to the disk at `socket`, and returns the response without `ok`.
pub(crate) fn send(socket: &Path, command: &str) -> Result<String> {
    let connection = UnixStream::connect(socket)
        .with_context(|| format!("no disk responds at {}; is `ouzel-vdisk run` running?", socket.display()))?;
    writeln!(&connection, "{command}")?;
    let mut response = String::new();
    BufReader::new(&connection).read_line(&mut response)?;
    let response = response.trim_end();
    match response.split_once(' ').unwrap_or((response, "")) {
        ("ok", rest) => Ok(rest.to_string()),
        ("error", rest) => bail!("{rest}"),
        _ => bail!("the disk closed the connection without a response"),
    }
}
