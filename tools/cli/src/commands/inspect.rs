//! `ouzel inspect`: reads a data directory, or one of its files, without a broker and without io_uring. This module
//! finds out the kind of a path, and prints the result. Never writes, locks or repairs. Runs on the CLI's main thread.
//!
//! A broker may be running on the directory, so files may change, grow and vanish while they are read. Therefore damage
//! is reported only if a second reading finds it at the same place. If a file vanishes, everything is read again.

mod data_dir;
mod findings;
mod history;
mod journal;
mod metadata;
mod node_state;
mod records;
mod reserve;
mod segment;
mod set_aside;
mod token;
mod witness;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use ouzel_broker_core::MetadataImage;
use ouzel_storage::format::size_mark::SizeMark;
use serde_json::Value;

use self::findings::{Findings, Section};
use crate::output::{print_json, print_line};
use crate::printable::printable;

/// Largest number of times that everything is read again to confirm damage.
const CONFIRMATIONS: usize = 2;

/// Largest number of times that everything is read again because a file vanished.
const VANISHED_COUNT_MAX: usize = 20;

/// `ouzel inspect`.
#[derive(Debug, Args)]
#[command(after_help = "Never writes anything, so it is safe to use while the broker is running.\n\nExamples:\n  \
                        ouzel inspect ./ouzel-data\n  \
                        ouzel inspect --verify ./ouzel-data\n  \
                        ouzel inspect ./ouzel-data/journals/0000000000000001-0000/00000000.journal")]
pub(crate) struct InspectArgs {
    /// A data directory, one of its subdirectories, or a single file such as a journal, segment or metadata log
    #[arg(value_name = "FILE|DIR")]
    pub(crate) path: PathBuf,
    /// Verify every checksum; if anything is damaged, print the file and position and exit with 1
    #[arg(long)]
    pub(crate) verify: bool,
    /// Print the intact records in a segment, partition directory or journal directory as JSON lines
    #[arg(long, conflicts_with = "verify")]
    pub(crate) records: bool,
}

/// Kind of a path, by its name and its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    DataDir,
    JournalDir,
    JournalsDir,
    PartitionDir,
    MetadataDir,
    JournalFile,
    SizeMark(SizeMark),
    Checkpoint,
    Segment,
    Check,
    Index,
    MetadataFile,
    Witness,
    NodeState,
    History,
    Reserve,
    Token,
}

/// Result of an inspection: tables for people, JSON for programs, and the findings.
struct Inspection {
    sections: Vec<Section>,
    json: Value,
    findings: Findings,
}

/// Returns the metadata in a data directory; `None` if it has none that can be read.
pub(crate) fn stored_metadata(data_dir: &Path) -> Option<MetadataImage> {
    metadata::read(&data_dir.join("metadata")).ok()?.image
}

/// Inspects a path and prints the result. Fails if there is damage.
pub(crate) fn run(args: &InspectArgs, json: bool) -> Result<()> {
    let path = &args.path;
    let kind = kind_of(path)?;
    if args.records {
        return match kind {
            Kind::Segment => records::print_segments(std::slice::from_ref(path)),
            Kind::PartitionDir => records::print_segments(&segment::segments_of(path)?),
            Kind::JournalDir => records::print_journal(path),
            _ => bail!(
                "--records cannot read {}; specify a segment, or a directory under partitions/ or journals/",
                path.display()
            ),
        };
    }
    let mut inspection = inspect_settled(kind, path, args.verify)?;
    for _ in 0..CONFIRMATIONS {
        if inspection.findings.damage.is_empty() {
            break;
        }
        let again = inspect_settled(kind, path, args.verify)?;
        let confirmed = inspection.findings.damage;
        inspection = again;
        inspection.findings.damage.retain(|damage| confirmed.contains(damage));
    }
    print(&mut inspection, path, args.verify, json)?;
    match inspection.findings.damage.as_slice() {
        [] => Ok(()),
        [first, rest @ ..] => {
            let more = if rest.is_empty() { String::new() } else { format!(" (and {} more)", rest.len()) };
            bail!("damaged: {} at byte {}: {}{more}", first.file, first.offset, first.what)
        }
    }
}

/// Inspects a path, and repeats that if a file vanishes between the listing and the reading.
fn inspect_settled(kind: Kind, path: &Path, verify: bool) -> Result<Inspection> {
    let has_vanished = |error: &anyhow::Error| {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        causes.any(|cause| cause.kind() == std::io::ErrorKind::NotFound)
    };
    for _ in 0..VANISHED_COUNT_MAX {
        match inspect(kind, path, verify) {
            Err(error) if has_vanished(&error) && path.exists() => {}
            inspected => return inspected,
        }
    }
    inspect(kind, path, verify)
}

fn inspect(kind: Kind, path: &Path, verify: bool) -> Result<Inspection> {
    match kind {
        Kind::DataDir => data_dir::inspect(path, verify),
        Kind::Token => token::inspect(path),
        Kind::JournalsDir => data_dir::inspect_journals(path, verify),
        Kind::JournalDir => journal::inspect_directory(path, verify),
        Kind::JournalFile => journal::inspect_file(path, verify),
        Kind::SizeMark(mark) => Ok(journal::inspect_size_mark(path, mark)),
        Kind::Checkpoint => journal::inspect_checkpoint(path),
        Kind::PartitionDir => segment::inspect_directory(path, verify),
        Kind::Segment => segment::inspect_segment(path, verify),
        Kind::Check => segment::inspect_check(path),
        Kind::Index => segment::inspect_index(path),
        Kind::MetadataDir => metadata::inspect_directory(path),
        Kind::MetadataFile => metadata::inspect_file(path),
        Kind::Witness => Ok(witness::inspect(path)),
        Kind::NodeState => node_state::inspect(path),
        Kind::History => history::inspect(path),
        Kind::Reserve => reserve::inspect(path),
    }
}

fn kind_of(path: &Path) -> Result<Kind> {
    let about = std::fs::metadata(path).with_context(|| format!("cannot inspect {}", path.display()))?;
    let name = findings::name_of(path).unwrap_or_default();
    if about.is_dir() {
        let kinds = [
            (path.join("journals").is_dir() || path.join("metadata").is_dir(), Kind::DataDir),
            (holds(path, ".journal") || holds(path, "checkpoint.0") || holds(path, "checkpoint.1"), Kind::JournalDir),
            (holds(path, ".segment"), Kind::PartitionDir),
            (holds(path, ".log"), Kind::MetadataDir),
            (name == "journals", Kind::JournalsDir),
            (name == "metadata", Kind::MetadataDir),
        ];
        return kinds.into_iter().find(|(is_it, _)| *is_it).map(|(_, kind)| kind).with_context(|| {
            format!(
                "{} is neither an ouzel data directory nor part of one; specify the broker's --data-dir",
                path.display()
            )
        });
    }
    if reserve::is_reserve(path) {
        return Ok(Kind::Reserve);
    }
    if token::NAMES.contains(&&*name) {
        return Ok(Kind::Token);
    }
    if let Some(mark) = SizeMark::parse(&name) {
        return Ok(Kind::SizeMark(mark));
    }
    let kinds = [
        (".journal", Kind::JournalFile),
        (".segment", Kind::Segment),
        (".check", Kind::Check),
        (".index", Kind::Index),
        (".log", Kind::MetadataFile),
        (".copy", Kind::MetadataFile),
        ("checkpoint.0", Kind::Checkpoint),
        ("checkpoint.1", Kind::Checkpoint),
        (ouzel_storage::format::witness::FILE_NAME, Kind::Witness),
        (ouzel_storage::format::node_state::FILE_NAME, Kind::NodeState),
        (ouzel_storage::format::history::FILE_NAME, Kind::History),
    ];
    kinds.into_iter().find(|(suffix, _)| name.ends_with(suffix)).map(|(_, kind)| kind).with_context(|| {
        format!(
            "{} is not an ouzel file: expected a journal, checkpoint, segment, check, index, metadata log, node-state, \
             history, witness, reserve or token file",
            path.display()
        )
    })
}

/// Returns whether a directory contains a file whose name ends with `suffix`.
fn holds(path: &Path, suffix: &str) -> bool {
    findings::list(path).is_ok_and(|names| names.iter().any(|name| name.ends_with(suffix)))
}

fn print(inspection: &mut Inspection, path: &Path, verify: bool, json: bool) -> Result<()> {
    if json {
        let Value::Object(object) = &mut inspection.json else { bail!("an inspection is an object") };
        object.insert("path".to_string(), path.display().to_string().into());
        object.insert("verified".to_string(), verify.into());
        object.insert("notes".to_string(), serde_json::to_value(&inspection.findings.notes)?);
        object.insert("damage".to_string(), serde_json::to_value(&inspection.findings.damage)?);
        return print_json(object);
    }
    let mut text = Vec::new();
    for section in &inspection.sections {
        text.push(section.text());
    }
    for note in &inspection.findings.notes {
        text.push(format!("note: {}", printable(note)));
    }
    if !inspection.findings.damage.is_empty() {
        let damage = inspection.findings.damage.iter();
        let rows = damage.map(|damage| vec![damage.file.clone(), damage.offset.to_string(), damage.what.clone()]);
        text.push(format!("Damage\n{}", crate::output::table(&["file", "byte", "what"], &[1], rows)));
    } else if verify {
        text.push("every checksum matches".to_string());
    }
    print_line(&text.join("\n\n"))
}
