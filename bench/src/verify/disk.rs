//! The virtual disk whose power a verification run cuts: `ouzel-vdisk` as a child process, and its control socket. This
//! module owns the child and its directory. The child simulates the disk and the power cuts. Blocks; runs on the
//! caller's thread.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use super::broker_log::field;
use super::ending::Moment;

/// Unsynced writes at a power cut, by their fate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CutWrites {
    /// Writes that are completely on the disk.
    pub kept: u64,
    /// Writes of which some sectors are on the disk.
    pub torn: u64,
    /// Writes of which no sector is on the disk.
    pub lost: u64,
}

impl CutWrites {
    /// Adds other sums.
    pub fn add(&mut self, other: &CutWrites) {
        self.kept += other.kept;
        self.torn += other.torn;
        self.lost += other.lost;
    }

    /// Parses the response to a power cut, such as `style=scattered kept=4 torn=1 lost=3 ago_us=41`.
    fn parse(response: &str) -> CutWrites {
        CutWrites { kept: field(response, "kept="), torn: field(response, "torn="), lost: field(response, "lost=") }
    }
}

/// A mounted disk. Dropping it unmounts and removes it. All files on it must be closed before.
#[derive(Debug)]
pub(super) struct Disk {
    child: Child,
    /// Kept open. The disk removes itself when this pipe closes.
    stdin: Option<ChildStdin>,
    directory: TempDir,
}

impl Disk {
    /// Creates a disk of `size_bytes` bytes with an empty, mounted file system, in a new directory under `parent`. The
    /// child prints the reason of a failure on stderr.
    pub(super) fn start(program: &Path, parent: &Path, size_bytes: u64, file_system: &str, seed: u64) -> Result<Disk> {
        let directory = tempfile::Builder::new()
            .prefix("ouzel-vdisk-")
            .tempdir_in(parent)
            .with_context(|| format!("cannot create a directory for the disk in {}", parent.display()))?;
        let mut command = Command::new(program);
        command.arg("run").arg("--stop-with-stdin").arg("--dir").arg(directory.path());
        command.args(["--size", &size_bytes.to_string(), "--file-system", file_system, "--seed", &seed.to_string()]);
        // The disk gets its own process group, like the broker: Ctrl-C ends only the run, and the run then ends the
        // disk.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        let stdin = child.stdin.take();
        let mut ready = String::new();
        BufReader::new(child.stdout.take().context("the child has no stdout")?).read_line(&mut ready)?;
        let disk = Disk { child, stdin, directory };
        if !ready.starts_with("ouzel-vdisk ready ") {
            bail!("{} did not create a disk; see its error above", program.display());
        }
        Ok(disk)
    }

    /// Returns the mount point of its file system.
    pub(super) fn mount(&self) -> PathBuf {
        self.directory.path().join("mnt")
    }

    /// Cuts the power at once, or at a chosen operation soon. From then on, every operation on the disk fails. Returns
    /// the time of the cut on this process's clock.
    pub(super) fn cut(&self, moment: Moment) -> Result<(CutWrites, Instant)> {
        let response = self.send(&moment.command())?;
        let ago = Duration::from_micros(field(&response, "ago_us="));
        let now = Instant::now();
        Ok((CutWrites::parse(&response), now.checked_sub(ago).unwrap_or(now)))
    }

    /// Switches the power on and mounts the file system again. All processes that used the disk must have ended.
    pub(super) fn power_on(&self) -> Result<()> {
        self.send("power-on").map(drop).context("the file system did not come back after a power cut")
    }

    /// Sends one command of `ouzel-vdisk send` and returns the response.
    pub(super) fn send(&self, command: &str) -> Result<String> {
        let connection = UnixStream::connect(self.directory.path().join("control")).context("the disk is gone")?;
        writeln!(&connection, "{command}")?;
        let mut response = String::new();
        BufReader::new(&connection).read_line(&mut response)?;
        match response.trim_end().strip_prefix("ok") {
            Some(rest) => Ok(rest.trim_start().to_string()),
            None => bail!("the disk refused `{command}`: {}", response.trim_end()),
        }
    }

    /// Keeps the disk's image after this value is dropped, and returns its path. `mount -o loop,ro` shows its content.
    pub(super) fn keep(&mut self) -> PathBuf {
        self.directory.disable_cleanup(true);
        self.directory.path().join("image")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(self.stdin.take());
        // The child ends by itself. Its directory must not be removed before its file systems are unmounted.
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_to_a_power_cut_is_parsed_and_summed() {
        let mut sums = CutWrites::parse("style=scattered kept=4 torn=1 lost=3 ago_us=41");
        sums.add(&CutWrites { kept: 1, torn: 1, lost: 1 });
        assert_eq!(sums, CutWrites { kept: 5, torn: 2, lost: 4 });
    }
}
