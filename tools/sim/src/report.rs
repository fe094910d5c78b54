//! The output of `ouzel-sim`: sums over all rounds, a failure with the command that replays it, and one last line for
//! programs. Decides nothing.

use serde_json::json;

use crate::PowerCut;
use crate::round::RoundReport;

/// Sums over rounds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    rounds: u64,
    sum: RoundReport,
}

impl Totals {
    pub(crate) fn add(&mut self, report: &RoundReport) {
        self.rounds += 1;
        let sum = &mut self.sum;
        let counts = &report.counts;
        let disk = &report.disk;
        for (total, more) in [
            (&mut sum.incarnations, report.incarnations),
            (&mut sum.recoveries_cut, report.recoveries_cut),
            (&mut sum.torn_tails, report.torn_tails),
            (&mut sum.unproven, report.unproven),
            (&mut sum.wraps, report.wraps),
            (&mut sum.direct_write_bytes, report.direct_write_bytes),
            (&mut sum.carries, report.carries),
            (&mut sum.checkpoints, report.checkpoints),
            (&mut sum.counts.sent, counts.sent),
            (&mut sum.counts.acked_disk, counts.acked_disk),
            (&mut sum.counts.acked_written, counts.acked_written),
            (&mut sum.counts.read, counts.read),
            (&mut sum.counts.verified, counts.verified),
            (&mut sum.counts.lost_unpromised, counts.lost_unpromised),
            (&mut sum.counts.lost_written, counts.lost_written),
            (&mut sum.counts.log_start_moves, counts.log_start_moves),
            (&mut sum.counts.drops, counts.drops),
            (&mut sum.disk.ops, disk.ops),
            (&mut sum.disk.syncs, disk.syncs),
            (&mut sum.disk.cuts, disk.cuts),
            (&mut sum.disk.kills, disk.kills),
            (&mut sum.disk.kept, disk.kept),
            (&mut sum.disk.dropped, disk.dropped),
            (&mut sum.disk.torn, disk.torn),
        ] {
            *total += more;
        }
        sum.trace = sum.trace.rotate_left(1) ^ report.trace;
    }

    /// Prints the result of a run in which every promise was kept.
    pub(crate) fn print(&self, args: &PowerCut) {
        if !args.json {
            self.print_table();
        }
        println!("{}", self.line("pass", args.seed, None));
    }

    fn print_table(&self) {
        let sum = &self.sum;
        let counts = &self.sum.counts;
        let disk = &self.sum.disk;
        println!(
            "rounds           {} ({} incarnations of a node, {} disk operations)",
            self.rounds, sum.incarnations, disk.ops
        );
        println!("power cuts       {} ({} kills)", disk.cuts, disk.kills);
        println!("recoveries cut   {}", sum.recoveries_cut);
        println!("unsynced writes  {} kept, {} dropped, {} torn", disk.kept, disk.dropped, disk.torn);
        println!(
            "batches          {} sent, {} acked at disk, {} at written",
            counts.sent, counts.acked_disk, counts.acked_written
        );
        println!("read             {} batches by readers, {} after restarts", counts.read, counts.verified);
        println!(
            "lost, allowed    {} never acked, {} acked at written before a cut",
            counts.lost_unpromised, counts.lost_written
        );
        println!("changes          {} log-start moves, {} drops", counts.log_start_moves, counts.drops);
        println!("torn tails       {} ({} crashes with a commit in flight)", sum.torn_tails, sum.unproven);
        println!("journal          {} wraps, {} carries, {} checkpoints", sum.wraps, sum.carries, sum.checkpoints);
        println!("every promise held");
    }

    /// Returns the last line: one JSON object for programs.
    pub(crate) fn line(&self, result: &str, seed: u64, failure: Option<&str>) -> String {
        let sum = &self.sum;
        let counts = &self.sum.counts;
        let disk = &self.sum.disk;
        let mut line = json!({
            "result": result,
            "rounds": self.rounds,
            "seed": seed,
            "lives": sum.incarnations,
            "cuts": disk.cuts,
            "kills": disk.kills,
            "recoveries_cut": sum.recoveries_cut,
            "sent": counts.sent,
            "acked_disk": counts.acked_disk,
            "acked_written": counts.acked_written,
            "read": counts.read,
            "verified": counts.verified,
            "lost_unpromised": counts.lost_unpromised,
            "lost_written": counts.lost_written,
            "torn_writes": disk.torn,
            "torn_tails": sum.torn_tails,
            "unproven": sum.unproven,
            "wraps": sum.wraps,
            "run_bytes": sum.direct_write_bytes,
            "carries": sum.carries,
            "trace": format!("{:016x}", sum.trace),
        });
        if let Some(what) = failure {
            line["failure"] = what.into();
        }
        line.to_string()
    }
}

/// The current round, to be reported if it fails.
#[derive(Clone)]
pub(crate) struct Summary {
    pub(crate) args: PowerCut,
    pub(crate) seed: u64,
    pub(crate) rounds: u64,
}

impl Summary {
    /// Prints a broken promise, and the command that replays it.
    pub(crate) fn print_failure(&self, totals: &Totals, what: &str) {
        if !self.args.json {
            println!("FAILED in round {}: {what}", self.rounds);
            println!("replay: {}", self.replay());
        }
        println!("{}", totals.line("fail", self.seed, Some(what)));
    }

    /// Installs a panic hook that reports the current round. A failed assertion in the code under test ends the
    /// process.
    pub(crate) fn on_panic(&self) {
        let summary = self.clone();
        std::panic::set_hook(Box::new(move |info| {
            let what = format!("assertion failed: {}", info.to_string().replace('\n', " "));
            eprintln!("{what}");
            if std::env::var_os("RUST_BACKTRACE").is_some() {
                eprintln!("{}", std::backtrace::Backtrace::force_capture());
            }
            let totals = Totals { rounds: summary.rounds - 1, ..Totals::default() };
            summary.print_failure(&totals, &what);
        }));
    }

    fn replay(&self) -> String {
        let mutation = self.args.mutation.as_ref().map_or_else(String::new, |name| format!(" --mutation {name}"));
        format!("ouzel-sim power-cut --rounds 1 --seed {}{mutation}", self.seed)
    }
}
