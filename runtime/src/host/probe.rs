//! The check of the host before a broker starts, with a remedy for each lack. Changes nothing but the soft limit of
//! open files. Runs before any shard does.

use std::path::Path;

use super::{KERNEL_MIN, ON_EPOLL, choose_executor, direct_io, kernel_is_too_old, kernel_release};
use crate::buf::ALIGN;
use crate::executor_kind::ExecutorKind;
use crate::sys;

/// Below this limit of open files, the report contains a warning.
const OPEN_FILES_COMFORTABLE: u64 = 65_536;
/// Below this limit, the report contains a warning: hosts that charge rings to RLIMIT_MEMLOCK may refuse them.
const MEMLOCK_COMFORTABLE: u64 = 8 << 20;

/// The result of a successful check.
#[derive(Debug, Clone)]
pub struct ProbeReport {
    /// The kernel's release.
    pub kernel: String,
    /// The executor for all shards: the wanted one, with the choice between io_uring and epoll made.
    pub executor: ExecutorKind,
    /// The alignment in bytes that direct I/O needs in the data directory.
    pub direct_io_align: usize,
    /// Files that the process may open, after the soft limit was raised.
    pub open_files_max: u64,
    /// Problems that do not prevent a start, for the log. Each is a full sentence.
    pub warnings: Vec<String>,
}

/// The lacks that prevent a start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .lacks.join("\n"))]
pub struct ProbeError {
    /// One sentence for each lack, with its remedy.
    pub lacks: Vec<String>,
}

/// Checks the host for everything that the runtime needs. Tests direct I/O in `data_dir`, which must exist. Raises the
/// soft limit of open files to the hard one.
///
/// # Errors
/// All lacks, not only the first one (operator).
pub fn probe(data_dir: &Path, executor: ExecutorKind) -> Result<ProbeReport, ProbeError> {
    let mut lacks = Vec::new();
    let mut warnings = Vec::new();
    let kernel = kernel_release();
    if kernel_is_too_old(&kernel) {
        let (major, minor) = KERNEL_MIN;
        lacks.push(format!("Linux {kernel} is too old: {major}.{minor} or newer is needed; upgrade the kernel."));
    }
    let (executor, denials) = choose_executor(executor);
    if executor != ExecutorKind::Epoll {
        lacks.extend(denials.iter().map(|lack| format!("{lack}; {}.", lack.remedy())));
        warnings.extend(memlock_warning());
    } else if let Some(lack) = denials.first() {
        warnings.push(format!("{lack}, so {ON_EPOLL}. For full speed, {}.", lack.remedy()));
    } else {
        warnings.push(format!("Because of the `executor` setting, {ON_EPOLL}."));
    }
    let open_files_max = raise_open_files(&mut warnings);
    let direct_io_align = direct_io(data_dir).unwrap_or_else(|lack| {
        // A broker starts on a full disk, so that records can be read and deleted.
        let findings = if lack.is_disk_full() { &mut warnings } else { &mut lacks };
        findings.push(format!("{lack}; {}.", lack.remedy()));
        ALIGN
    });
    if lacks.is_empty() {
        Ok(ProbeReport { kernel, executor, direct_io_align, open_files_max, warnings })
    } else {
        Err(ProbeError { lacks })
    }
}

/// Returns the number of files that the process may have open now. `prlimit` can change it at any time.
#[must_use]
pub fn open_files_max() -> Option<u64> {
    sys::resource_limit(libc::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)
}

fn memlock_warning() -> Option<String> {
    let (soft, _) = sys::resource_limit(libc::RLIMIT_MEMLOCK).ok()?;
    (soft < MEMLOCK_COMFORTABLE).then(|| {
        format!(
            "Locked memory is limited to {soft} bytes; if io_uring setup fails, raise the limit (systemd: \
             `LimitMEMLOCK=infinity`)."
        )
    })
}

/// Raises the soft limit of open files to the hard one. Returns the resulting limit.
fn raise_open_files(warnings: &mut Vec<String>) -> u64 {
    let (soft, hard) = match sys::resource_limit(libc::RLIMIT_NOFILE) {
        Ok(limits) => limits,
        Err(error) => {
            warnings.push(format!("Cannot read the open file limit: {error}."));
            return 1024;
        }
    };
    let now = match sys::set_resource_limit(libc::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            warnings.push(format!("Cannot raise the open file limit above {soft}: {error}."));
            soft
        }
    };
    if now < OPEN_FILES_COMFORTABLE {
        warnings.push(format!("The open file limit is only {now}; raise it (systemd: `LimitNOFILE=1048576`)."));
    }
    now
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_a_missing_directory_and_a_remedy() {
        let error =
            probe(Path::new("/nowhere/at/all"), ExecutorKind::Own).expect_err("there is no such directory").to_string();
        assert!(error.contains("/nowhere/at/all") && error.contains("writable"), "{error}");
    }
}
