//! Targets of the schema registry's state machine: the records of its log, and the body of a registration.

use std::collections::BTreeMap;

use ouzel_schemas::api::SchemaRequest;
use ouzel_schemas::registry::{Deleted, Record, State, Submission};

use super::split_line;
use crate::oracle::{Heap, bounded};

/// A JSON tree takes a whole node of a B-tree for each `{"":0}`.
const JSON: Heap = Heap { fixed: 2048, times: 160 };

/// Applies one record from each line. Compaction must not change the resulting state.
pub(super) fn log(bytes: &[u8]) -> bool {
    let Some(records) = records(bytes) else { return false };
    let latest: BTreeMap<_, _> = records.iter().enumerate().map(|(index, record)| (record.encode().0, index)).collect();
    let mut kept = Vec::from_iter(latest.into_values());
    kept.sort_unstable();

    let compacted = state_of(kept.into_iter().map(|index| records[index].clone()));
    assert_eq!(describe(&state_of(records)), describe(&compacted), "compaction has changed the state");
    true
}

/// Resolves the registration in the first line against the log in the others.
pub(super) fn request(bytes: &[u8]) -> bool {
    let Some((body, log)) = split_line(bytes) else { return false };
    let Ok(request) = bounded(JSON, body.len(), || serde_json::from_str::<SchemaRequest>(body)) else { return false };
    let Ok(mut submission) = Submission::new(request) else { return false };

    let state = state_of(records(log).unwrap_or_default());
    if state.resolve(&mut submission).is_err() {
        return false;
    }
    assert!(submission.references.iter().all(|reference| reference.version != -1), "a reference is not pinned");
    for registered in state.versions_below("", Deleted::Included) {
        let _ = state.known_candidate(&registered.subject, &submission);
    }
    state.submitted_sources(&submission).is_ok()
}

fn records(bytes: &[u8]) -> Option<Vec<Record>> {
    let decode = |line: &[u8]| {
        let record = bounded(JSON, line.len(), || Record::decode(line)).ok()?;
        assert_eq!(Record::decode(&record.encode().1).ok().as_ref(), Some(&record));
        Some(record)
    };
    bytes.split(|byte| *byte == b'\n').map(decode).collect()
}

fn state_of(records: impl IntoIterator<Item = Record>) -> State {
    let mut state = State::default();
    records.into_iter().for_each(|record| state.apply(record));
    state
}

/// Returns what the queries say about every version. They must end even if references form a cycle.
fn describe(state: &State) -> Vec<String> {
    let versions = state.versions_below("", Deleted::Included).map(|one| {
        let usages = Vec::from_iter(state.usages(one.id, Deleted::Included));
        let referrers = Vec::from_iter(state.referrers(&one.subject, one.version));
        let settings = state.inherited_settings(Some(&one.subject));
        assert!(!state.is_readable([one.id], |_| false), "a user without permissions may read {one:?}");
        format!("{one:?} {usages:?} {referrers:?} {settings:?} {:?}", state.sources(&one.schema))
    });
    versions.chain([format!("{:?} in {} bytes", state.counts(), state.memory_bytes())]).collect()
}
