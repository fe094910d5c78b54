//! `ouzel-vdisk`: a disk whose power can be cut under a real process. This file owns the command line, the
//! output, and the order in which the stack is set up and removed. The drive is in `disk.rs`. The main thread serves
//! the control socket, and FUSE's threads serve the disk. One more thread watches stdin if requested.
#![forbid(unsafe_code)]

mod control;
mod cut;
mod disk;
mod file_system;
mod guard;
mod stack;

use std::fs::File;
use std::io::Read;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};
use fuser::{Config, MountOption, Session};
use parking_lot::Mutex;
use rustix::fs::MemfdFlags;

use crate::disk::Disk;
use crate::file_system::DiskFile;
use crate::stack::{DiskPaths, FileSystemKind};

/// Number of threads that handle the kernel's requests. There are several, so that a slow flush does not delay reads.
const FUSE_THREADS: usize = 4;
/// Smallest disk, in bytes: room for ext4's own tables and journal, and for a file.
const DISK_BYTES_MIN: u64 = 16 * 1024 * 1024;

const EXAMPLES: &str = "\
Needs root, /dev/fuse, loop devices, losetup, and the mkfs of the file system. No kernel module, no libfuse.

Examples:
  ouzel-vdisk run --dir /tmp/disk --size 1GiB &       # prints: ouzel-vdisk ready mount=/tmp/disk/mnt ...
  ouzel serve --data-dir /tmp/disk/mnt/data &         # any program will do
  ouzel-vdisk send /tmp/disk cut                      # prints: style=scattered kept=4 torn=1 lost=3
  ouzel-vdisk send /tmp/disk cut on flush 1000        # ... at the next fdatasync, where most can be lost
  kill -9 %2                                          # its disk is dead; the machine would be as well
  ouzel-vdisk send /tmp/disk power-on                 # ext4 replays its journal
  ouzel-vdisk send /tmp/disk fail flushes 1           # the next fdatasync returns EIO
  ouzel-vdisk send /tmp/disk latency flushes 200      # a disk that has grown slow
  ouzel-vdisk send /tmp/disk stats
  ouzel-vdisk send /tmp/disk stop                     # unmounts and detaches the loop device

Writes count as safe only when the device was flushed: unsynced writes may be lost, torn at a 512 byte
sector, or survive while older writes do not. The first 4 KiB of the disk, ext4's superblock, are never torn.
A killed `run` leaves nothing behind: a guard process unmounts its file systems.";

#[derive(Parser)]
#[command(
    name = "ouzel-vdisk",
    about = "A disk with ext4, XFS or btrfs on it whose power can be cut under a real process",
    version,
    after_help = EXAMPLES
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make the disk, mount it, and serve it until `stop`
    #[command(after_help = control::COMMANDS)]
    Run(Run),
    /// Send one command to a running disk
    #[command(after_help = control::COMMANDS)]
    Send {
        /// The directory that was given to `run`
        dir: PathBuf,
        /// The command and its arguments
        #[arg(required = true)]
        command: Vec<String>,
    },
    /// Clean up after a `run` in that directory once it has exited
    #[command(name = guard::SUBCOMMAND, hide = true)]
    Guard { dir: PathBuf },
}

#[derive(Args)]
struct Run {
    /// Directory for everything: `mnt` (files), `fuse/disk` (the disk), `control` (socket), `image`; made if missing
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Size of the disk
    #[arg(long, value_name = "BYTES", default_value = "1GiB", value_parser = parse_size)]
    size: u64,
    /// Seed that decides which writes each cut keeps, tears and loses; picked and printed if not given
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// File system to make
    #[arg(long, value_name = "KIND", default_value = "ext4", conflicts_with = "existing")]
    file_system: FileSystemKind,
    /// Keep the disk in memory instead of in DIR/image
    #[arg(long)]
    memory: bool,
    /// Use DIR/image as it is instead of making an empty file system: a disk that was kept
    #[arg(long, conflicts_with = "memory")]
    existing: bool,
    /// Exit when stdin is closed, so that the disk does not outlive its parent process
    #[arg(long)]
    stop_with_stdin: bool,
}

/// Parses `256MiB`, `1GiB`, `65536`.
fn parse_size(text: &str) -> Result<u64, String> {
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (digits, unit) = text.split_at(split);
    let unit: u64 = match unit {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        other => return Err(format!("unknown unit `{other}`: B, KiB, MiB or GiB")),
    };
    let bytes = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(unit));
    // Rounds down to whole pages, so that every block of the file system is on the disk.
    bytes.map(|bytes| bytes / 4096 * 4096).ok_or_else(|| format!("`{text}` is not a size"))
}

fn main() -> ExitCode {
    // If a thread panics, the kernel would wait for its response for ever. So the whole process ends, and the guard
    // cleans up.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));
    let result = match Cli::parse().command {
        Command::Run(options) => run(&options),
        Command::Send { dir, command } => {
            control::send(&dir.join("control"), &command.join(" ")).map(|response| println!("{response}"))
        }
        Command::Guard { dir } => DiskPaths::new(&dir).map(|paths| guard::run(&paths)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ouzel-vdisk: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Run) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "this must run as root: it mounts file systems");
    ensure!(Path::new("/dev/fuse").exists(), "there is no /dev/fuse on this machine");
    ensure!(options.size >= DISK_BYTES_MIN, "a disk has at least {DISK_BYTES_MIN} bytes");
    std::fs::create_dir_all(&options.dir).with_context(|| format!("cannot make {}", options.dir.display()))?;
    let paths = DiskPaths::new(&options.dir)?;
    let listener = UnixListener::bind(paths.control()).with_context(|| {
        format!(
            "cannot listen on {}; another disk is there, or was killed together with its guard",
            paths.control().display()
        )
    })?;
    let seed = options.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    // The guard starts before anything is mounted. It acts when its stdin closes, so the handle is kept to the end.
    let mut guard = guard::start(&options.dir)?;
    let result = serve(options, &paths, &listener, seed);
    stack::tear_down(&paths);
    drop(guard.stdin.take());
    // The guard finds nothing to do. After this wait, nothing of this program is left when it ends.
    let _ = guard.wait();
    result
}

fn serve(options: &Run, paths: &DiskPaths, listener: &UnixListener, seed: u64) -> Result<()> {
    let (image, size) = open_image(options, paths)?;
    let disk = Arc::new(Mutex::new(Disk::new(image, size, seed)));
    std::fs::create_dir_all(paths.fuse())?;
    std::fs::create_dir_all(paths.mount())?;
    let mut config = Config::default();
    config.mount_options = vec![MountOption::FSName("ouzel-vdisk".into()), MountOption::NoExec, MountOption::NoSuid];
    config.n_threads = Some(FUSE_THREADS);
    let session = Session::new(DiskFile { disk: disk.clone() }, paths.fuse(), &config)
        .context("cannot mount the FUSE file system")?
        .spawn()
        .context("cannot serve the FUSE file system")?;
    let device = stack::attach(paths)?;
    if !options.existing {
        stack::make_file_system(&device, options.file_system)?;
    }
    stack::mount(paths, &device)?;
    if options.stop_with_stdin {
        let socket = paths.control();
        std::thread::Builder::new().name("stdin".into()).spawn(move || {
            let mut input = Vec::new();
            // No input is expected. An error means the same as the end.
            let _ = std::io::stdin().read_to_end(&mut input);
            // This fails only if the control socket is gone, and then the process is already ending.
            let _ = control::send(&socket, "stop");
        })?;
    }
    println!(
        "ouzel-vdisk ready mount={} control={} device={} bytes={size} seed={seed}",
        paths.mount().display(),
        paths.control().display(),
        device.display()
    );
    let result = control::serve(listener, &disk, paths);
    // FUSE must be served until the mount and the loop device are removed.
    stack::detach(paths)?;
    session.umount_and_join().context("cannot unmount the FUSE file system")?;
    result
}

/// Opens the image, and returns it with its size.
fn open_image(options: &Run, paths: &DiskPaths) -> Result<(File, u64)> {
    if options.existing {
        let image =
            File::options().read(true).write(true).open(paths.image()).context("cannot open the existing image")?;
        let size = image.metadata()?.len() / 4096 * 4096;
        return Ok((image, size));
    }
    let image = if options.memory {
        File::from(rustix::fs::memfd_create("ouzel-vdisk", MemfdFlags::CLOEXEC)?)
    } else {
        File::options().read(true).write(true).create(true).truncate(true).open(paths.image())?
    };
    image.set_len(options.size).context("no room for the image")?;
    Ok((image, options.size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_and_are_whole_pages() {
        assert_eq!(parse_size("1GiB"), Ok(1 << 30));
        assert_eq!(parse_size("65537"), Ok(65536));
        assert!(parse_size("1 GB").is_err() && parse_size("").is_err() && parse_size("99999999999GiB").is_err());
    }

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
