//! Checks the free space for the data directory by the rule of a start: before the first start, the journals must fit
//! at their full size. Later starts find them in place.

use std::path::Path;

use ouzel_broker::BrokerConfig;
use rustix::fs::statvfs;

use super::data_dir::DataDir;
use super::finding::Finding;
use crate::units::{exact_bytes, human_bytes};

const MIB: u64 = 1024 * 1024;

/// Free space below 1/10 of its file system is reported, because it will soon be used up.
const FREE_SHARE_MIN: u64 = 10;

/// Returns the bytes that this user may still write there.
pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = statvfs(dir).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

pub(super) fn look(dir: &DataDir, config: &BrokerConfig) -> Option<Finding> {
    let stat = statvfs(&dir.measured).ok()?;
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let all = stat.f_blocks.saturating_mul(stat.f_frsize);
    // Virtual file systems, such as `/proc`, have no size.
    if all == 0 {
        return None;
    }
    let is_first_start = !dir.data_dir.join("metadata").exists();
    let least = u64::from(config.shards) * BrokerConfig::JOURNAL_BYTES_MIN;
    Some(judge(free, all, config.journal_bytes_max, least, is_first_start))
}

fn judge(free: u64, all: u64, journal_bytes_max: u64, journal_bytes_least: u64, is_first_start: bool) -> Finding {
    let check = "free space";
    let seen = format!("{} of {}", human_bytes(free), human_bytes(all));
    let journals = human_bytes(journal_bytes_max);
    if is_first_start && free < journal_bytes_max {
        let missing = human_bytes(journal_bytes_max - free);
        // The other half is left for records.
        let fitting = free / 2 / MIB * MIB;
        let remedy = match fitting >= journal_bytes_least {
            true => format!("free {missing}, or set journal.bytes.max = \"{}\"", exact_bytes(fitting)),
            false => format!("free {missing}"),
        };
        return Finding::blocking(check, format!("{seen}, but a new broker needs {journals} for its journals"), remedy);
    }
    if free < all / FREE_SHARE_MIN {
        return Finding::warning(
            check,
            format!("{seen}; the broker will reject writes when the disk is full"),
            "grow the file system, or delete topics that you no longer need (`ouzel topic delete TOPIC`)",
        );
    }
    Finding::good(check, format!("{seen}; the journals use up to {journals}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn lack_of_space_for_journals_blocks_only_the_first_start() {
        let gib = 1 << 30;
        assert_eq!(judge(50 * gib, 100 * gib, gib, MIB, true).state, State::Good);
        let tight = judge(gib / 2, 100 * gib, gib, MIB, true);
        assert_eq!(tight.state, State::Blocking);
        assert_eq!(tight.remedy.as_deref(), Some("free 512.0 MiB, or set journal.bytes.max = \"256MiB\""));
        let full = judge(MIB, 100 * gib, gib, MIB, true);
        assert_eq!(full.remedy.as_deref(), Some("free 1023.0 MiB"), "no journal fits there");
        assert_eq!(judge(gib / 2, 100 * gib, gib, MIB, false).state, State::Warning);
    }
}
