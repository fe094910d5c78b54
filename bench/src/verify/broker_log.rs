//! The sums of the recovery lines in a broker's log. This module only reads these lines and does not judge them.

/// Sums over the lines that a broker logs after each recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recoveries {
    /// Number of recoveries after a crash.
    pub count: u64,
    /// Journals whose last commit was torn and was cut off.
    pub torn_tails: u64,
    /// Journals that ended without a sync marker, so that a commit may have been in flight.
    pub unproven: u64,
    /// Number of times that a journal started to reuse its files.
    pub wraps: u64,
    /// Commits that were read.
    pub commits: u64,
}

impl Recoveries {
    /// Reads the lines that contain `torn_tails=`. The rest of such a line may change.
    pub fn of_log(text: &str) -> Recoveries {
        let mut sums = Recoveries::default();
        for line in text.lines().filter(|line| line.contains("torn_tails=")) {
            sums.count += 1;
            sums.torn_tails += field(line, "torn_tails=");
            sums.unproven += field(line, "interrupted_writes=");
            sums.wraps += field(line, "journal_wraps=");
            sums.commits += field(line, "replayed_commits=");
        }
        sums
    }

    /// Adds other sums.
    pub fn add(&mut self, other: &Recoveries) {
        self.count += other.count;
        self.torn_tails += other.torn_tails;
        self.unproven += other.unproven;
        self.wraps += other.wraps;
        self.commits += other.commits;
    }
}

/// Returns the number after the prefix `name` of a word, or 0 if there is none.
pub(super) fn field(line: &str, name: &str) -> u64 {
    line.split_ascii_whitespace().find_map(|word| word.strip_prefix(name)?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_lines_are_summed_and_other_lines_are_ignored() {
        let log = "\
            INFO recovered replayed_commits=10 torn_tails=1 interrupted_writes=2 journal_wraps=3 bytes=5\n\
            2026-01-01T00:00:00Z  INFO ouzel_broker: listening journal_wraps=9\n\
            INFO recovered replayed_commits=7 torn_tails=0 interrupted_writes=1 journal_wraps=0 bytes=5\n";
        let sums = Recoveries { count: 2, torn_tails: 1, unproven: 3, wraps: 3, commits: 17 };
        assert_eq!(Recoveries::of_log(log), sums);
    }
}
