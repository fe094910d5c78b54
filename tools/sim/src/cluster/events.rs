//! Counts the events of a seed, to show which paths have run. The log lines of the nodes are events too. An error in
//! the log ends the seed, unless a fault explains it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use ouzel_runtime::sim::World;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

pub(super) type Counts = BTreeMap<String, u64>;

/// Parts of the errors that a full disk, an empty one or a crash causes.
const EXPLAINED: [&str; 5] = [
    "metadata log repaired from its copy",
    "disk full",
    "No space left",
    "this node had the only replica",
    "backup failed",
];
/// The event of a batch that was acknowledged before it was committed.
pub(super) const EARLY_ACK: &str = "batch acknowledged early";
/// The event of damage to a segment, and parts of the errors that it causes.
pub(super) const ROT: &str = "segment damaged";
const EXPLAINED_BY_ROT: [&str; 4] = ["damaged records", "damaged segment", "damaged side file", "corrupt segment"];
/// The event of damage to all copies of a record, and a part of the errors that it causes.
pub(super) const LOSS: &str = "all copies damaged";
const EXPLAINED_BY_LOSS: &str = "intact replica";
/// Parts of the errors that damaged files cause.
const EXPLAINED_BY_DAMAGE: [&str; 5] =
    ["damaged journal", "the metadata log", "acknowledged records are", "records may be lost", "may have lost writes"];
/// The event of a lost commit. If that commit had released a direct write, the segment may be deleted already.
const DISCARDED_COMMIT: &str = "damaged journal commit discarded: its records now exist only on other replicas";
const EXPLAINED_BY_DISCARDED_COMMIT: &str = "an entry of a replica set is damaged in its segment";
/// The event of a wrong response of the bucket, and a part of the errors that it causes.
pub(super) const WRONG_READ: &str = "bucket: wrong read";
const EXPLAINED_BY_WRONG_READ: &str = "cannot be read from the bucket";
/// The event of an operator's mistake.
pub(super) const MISTAKE: &str = "mistake made";
/// The messages with which a node ends.
const ENDINGS: [&str; 2] = ["a start has failed", "leaving the cluster"];

thread_local! {
    /// The fields of the endings on each machine.
    static LAST_WORDS: RefCell<BTreeMap<usize, String>> = RefCell::default();
    static IS_DAMAGED: Cell<bool> = const { Cell::new(false) };
    static COUNTS: RefCell<Counts> = RefCell::default();
}

/// Takes over the log and the reports of panics.
pub(super) fn install(is_verbose: bool) -> anyhow::Result<()> {
    if !is_verbose {
        std::panic::set_hook(Box::new(|panic| {
            println!("{}: {}", std::thread::current().name().unwrap_or_default(), panic.to_string().replace('\n', " "));
        }));
    }
    Ok(tracing::subscriber::set_global_default(subscriber(is_verbose))?)
}

/// Returns the subscriber that counts and checks the log lines.
pub(super) fn subscriber(is_verbose: bool) -> impl Subscriber {
    // While a process has only one subscriber, tracing asks the first thread that reaches a log statement whether it is
    // enabled, and caches the answer. A test without a subscriber would then hide that line from the test next to it.
    #[cfg(test)]
    {
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
    }

    tracing_subscriber::registry().with(Log { is_verbose })
}

/// Notes that a file was damaged on purpose.
pub(super) fn expect_damage() {
    IS_DAMAGED.set(true);
}

pub(super) fn count(name: &str, count: u64) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(name.to_owned()).or_default() += count);
}

pub(super) fn counted(name: &str) -> u64 {
    COUNTS.with_borrow(|counts| counts.get(name).copied().unwrap_or(0))
}

/// Returns the reasons with which a node has ended since the last call.
pub(super) fn take_last_words(node: usize) -> String {
    LAST_WORDS.with_borrow_mut(|words| words.remove(&node).unwrap_or_default())
}

pub(super) fn take() -> Counts {
    COUNTS.take()
}

struct Log {
    is_verbose: bool,
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut message = String::new();
        let mut fields = String::new();
        let level = *event.metadata().level();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => message = format!("{value:?}"),
            name if self.is_verbose || level <= Level::WARN || name == "error" => {
                _ = write!(fields, " {name}={value:?}")
            }
            _ => {}
        });
        if self.is_verbose {
            let (at, machine, core) = World::last_turn();
            println!("{:.4} {machine}/{core} {level} {message}{fields}", at.as_secs_f64());
        }
        count(&message, 1);
        if ENDINGS.contains(&message.as_str()) && counted(MISTAKE) > 0 {
            return LAST_WORDS
                .with_borrow_mut(|words| words.entry(World::last_turn().1).or_default().push_str(&fields));
        }
        let has = |part: &&str| message.contains(part) || fields.contains(part);
        let is_explained = || {
            EXPLAINED.iter().any(has)
                || (IS_DAMAGED.get() && EXPLAINED_BY_DAMAGE.iter().any(has))
                || (counted(DISCARDED_COMMIT) > 0 && has(&EXPLAINED_BY_DISCARDED_COMMIT))
                || (counted(ROT) > 0 && EXPLAINED_BY_ROT.iter().any(has))
                || (counted(WRONG_READ) > 0 && has(&EXPLAINED_BY_WRONG_READ))
                || (counted(LOSS) > 0 && has(&EXPLAINED_BY_LOSS))
        };
        let is_error = level == Level::ERROR || (level == Level::WARN && message.contains("failed"));
        assert!(!is_error || is_explained(), "a node has logged an error: {message}{fields}");
    }
}
