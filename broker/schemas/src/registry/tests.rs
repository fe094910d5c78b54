//! Runs the state machine on a log in memory. Nothing parses the texts, and their case is only a matter of spelling.

use std::collections::{BTreeMap, HashSet};

use ouzel_protocol::holders::{Capacity, Holder};
use ouzel_protocol::mutation::Mutation;

use super::*;
use crate::api::SchemaRequest;
use crate::{Compatibility, Forms, Mode, Reference};

struct Log {
    records: Vec<Record>,
    state: State,
    writer: Writer,
}

impl Log {
    fn new() -> Self {
        let capacity = Capacity { limit: 1 << 20, reserve: 1 << 19 };
        let writer = Writer { holder: Holder::user("a"), capacity, follows_loss: false, random: 0 };
        Self { records: Vec::new(), state: State::default(), writer }
    }

    /// Returns what a node builds from the first `count` records, if compaction has only left the last one of each key.
    fn reloaded(&self, count: usize) -> Self {
        let last = BTreeMap::from_iter(self.records[..count].iter().map(|record| record.encode().0).zip(0..));
        let mut log = Self { writer: self.writer.clone(), ..Self::new() };
        let kept = self.records[..count].iter().zip(0..).filter(|(record, index)| last[&record.encode().0] == *index);
        kept.for_each(|(record, _)| log.append(record));
        log
    }

    fn append(&mut self, record: &Record) {
        self.state.apply(Record::decode(&record.encode().1).unwrap());
        self.records.push(record.clone());
        self.writer.follows_loss = false;
    }

    fn run<T>(&mut self, decide: impl FnOnce(&State, &Writer) -> Result<Change<T>, RegistryError>) -> Result<T, u32> {
        let change = decide(&self.state, &self.writer).map_err(|error| error.code())?;
        change.records.iter().for_each(|record| self.append(record));
        Ok(change.result)
    }

    fn submit(&mut self, subject: &str, request: SchemaRequest, force: bool) -> Result<u32, u32> {
        let placement = Placement::new(&request, force);
        let text = request.schema.clone();
        let forms = Forms { identity: text.to_lowercase(), spelling: text.clone(), text, descriptor: None };
        let mut submission = Submission::new(request).map_err(|error| error.code())?;
        self.state.resolve(&mut submission).map_err(|error| error.code())?;
        let candidate = self.state.candidate(&submission, forms).unwrap();

        let mut passed = HashSet::new();
        loop {
            match self.run(|state, writer| state.register(writer, subject, &candidate, placement, &passed))? {
                Outcome::Id(id) => return Ok(id.0),
                Outcome::Compare(comparisons) => passed.extend(comparisons.iter().map(|one| (one.old.id, one.level))),
            }
        }
    }

    fn register(&mut self, subject: &str, text: &str) -> Result<u32, u32> {
        self.submit(subject, request(text), false)
    }

    fn register_referring(&mut self, subject: &str, text: &str, referenced: &str) -> Result<u32, u32> {
        let references = vec![Reference { name: "r".to_owned(), subject: referenced.to_owned(), version: -1 }];
        self.submit(subject, SchemaRequest { references, ..request(text) }, false)
    }

    fn import(&mut self, subject: &str, text: &str, id: u32, force: bool) -> Result<u32, u32> {
        self.set_mode(subject, Mode::Import);
        let outcome = self.submit(subject, SchemaRequest { id: Some(id.cast_signed()), ..request(text) }, force);
        self.set_mode(subject, Mode::ReadWrite);
        outcome
    }

    fn set_mode(&mut self, subject: &str, mode: Mode) {
        self.run(|state, writer| state.configure(writer, Some(subject), true, |own| own.mode = Some(mode))).unwrap();
    }

    fn delete(&mut self, subject: &str, is_permanent: bool) -> Result<(), u32> {
        self.run(|state, writer| state.delete_subject(writer, subject, is_permanent)).map(drop)
    }

    fn purge(&mut self, subject: &str) {
        assert_eq!([self.delete(subject, false), self.delete(subject, true)], [Ok(()); 2]);
    }
}

fn request(text: &str) -> SchemaRequest {
    SchemaRequest { schema: text.to_owned(), ..SchemaRequest::default() }
}

#[test]
fn equal_schemas_share_an_id_across_subjects_and_deletions() {
    let mut log = Log::new();
    assert_eq!([log.register("a", "x"), log.register("a", "y"), log.register("b", "x")], [Ok(1), Ok(2), Ok(1)]);
    assert_eq!(log.delete("a", true), Err(40405));
    log.purge("a");
    assert!(log.state.schema(SchemaId(1)).is_some() && log.state.schema(SchemaId(2)).is_none());

    assert_eq!([log.register("c", "z"), log.register("c", "y")], [Ok(3), Ok(2)]);
    assert_eq!(log.state.counts(), (3, 2));
}

#[test]
fn another_spelling_is_the_same_version_in_its_subject_but_is_never_served_for_another_subject() {
    let mut log = Log::new();
    assert_eq!([log.register("evil", "X"), log.register("evil", "x")], [Ok(1), Ok(1)]);
    assert_eq!([log.register("a", "x"), log.register("b", "x")], [Ok(2), Ok(2)]);
}

#[test]
fn a_subject_cannot_take_the_ids_that_a_global_import_needs() {
    let mut log = Log::new();
    log.run(|state, writer| state.configure(writer, None, false, |all| all.mode = Some(Mode::Import))).unwrap();
    log.set_mode("evil", Mode::ReadWrite);
    assert_eq!([log.register("evil", "x"), log.import("a", "y", 1, false)], [Err(42205), Ok(1)]);
}

#[test]
fn a_level_decides_which_live_versions_a_new_schema_is_compared_with() {
    let mut log = Log::new();
    ["x", "y", "z"].into_iter().for_each(|text| _ = log.register("a", text));
    log.run(|state, writer| state.delete_version(writer, "a", Version(3), false)).unwrap();

    for (level, expected) in
        [(Compatibility::None, &[][..]), (Compatibility::Full, &[2]), (Compatibility::ForwardTransitive, &[2, 1])]
    {
        log.run(|state, writer| state.configure(writer, None, false, |all| all.compatibility = Some(level))).unwrap();
        assert_eq!(Vec::from_iter(log.state.comparisons("a").iter().map(|one| one.old.version.0)), expected);
    }
}

#[test]
fn a_referenced_version_outlives_the_ids_that_need_it() {
    let mut log = Log::new();
    log.register("type", "x").unwrap();
    let first_id = log.register_referring("a", "y", "type").unwrap();
    assert!(log.state.is_readable([SchemaId(1)], |subject| subject == "a"));
    assert!(!log.state.is_readable([SchemaId(first_id)], |subject| subject == "type"));

    assert_eq!(log.delete("type", false), Err(42206));
    assert_eq!([log.delete("a", false), log.delete("type", false)], [Ok(()); 2]);
    assert_eq!(log.delete("type", true), Err(42206));
    assert_eq!([log.delete("a", true), log.delete("type", true)], [Ok(()); 2]);

    // The text and the reference look the same as before, but they mean something else.
    log.register("type", "z").unwrap();
    assert_ne!(log.register_referring("a", "y", "type"), Ok(first_id));
}

#[test]
fn an_import_cannot_change_what_an_id_means_or_once_meant() {
    let mut log = Log::new();
    log.register("a", "x").unwrap();
    assert_eq!(log.import("b", "y", 1, true), Err(42205));
    log.purge("a");

    let mut log = log.reloaded(log.records.len());
    assert_eq!([log.import("b", "y", 1, true), log.import("b", "x", 1, false)], [Err(42205), Ok(1)]);
    assert_eq!([log.import("b", "y", 7, false), log.register("b", "z")], [Ok(7), Ok(100_008)]);
}

#[test]
fn no_id_is_reused_after_a_loss_even_if_the_first_change_needs_none() {
    Mutation::SchemaLossIgnored.assert_caught_by(|| {
        let mut log = Log::new();
        log.register("a", "x").unwrap();
        let backup_count = log.records.len();
        let mut ids = HashSet::from([log.register("a", "lost").unwrap()]);

        for (random, has_loss_record) in [(1_000, false), (2_000, false), (3_000, true)] {
            let mut restored = log.reloaded(backup_count);
            restored.writer = Writer { follows_loss: !has_loss_record, random, ..restored.writer };
            if has_loss_record {
                restored.append(&Record::Loss {});
            }
            restored.set_mode("a", Mode::ReadWrite);

            let mut restored = restored.reloaded(restored.records.len());
            let id = restored.register("a", "new").unwrap();
            assert!(ids.insert(id));
            assert_eq!(restored.register("a", "next"), Ok(id + 1));
            assert_eq!([restored.import("b", "y", 2, false), restored.import("b", "y", 2, true)], [Err(42205), Ok(2)]);
        }
    });
}

#[test]
fn a_user_who_fills_the_registry_leaves_room_for_others_and_can_still_delete() {
    let mut log = Log::new();
    let text = |number: u32| format!("{number:01000}");
    let refusal = (0..2_000).find_map(|number| log.register(&number.to_string(), &text(number)).err());
    assert_eq!(refusal, Some(50701));
    log.purge("0");

    log.writer.holder = Holder::user("b");
    assert!((5_000..5_050).all(|number| log.register("b", &text(number)).is_ok()));
}

#[test]
fn random_changes_keep_the_meaning_of_ids_and_give_the_same_state_after_compaction() {
    for seed in 1..=50_u64 {
        let mut random = seed;
        let mut below = |count: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % count
        };
        let mut log = Log::new();
        let mut meanings = BTreeMap::new();
        for _ in 0..200 {
            let [subject, other, text] = [below(4), below(4), below(8)].map(|number| number.to_string());
            let _ = match below(6) {
                0 | 1 => log.register(&subject, &text).map(drop),
                2 => log.register_referring(&subject, &text, &other).map(drop),
                3 => log.import(&subject, &text, 1 + below(12) as u32, true).map(drop),
                _ => log.delete(&subject, below(2) == 0),
            };
            for one in log.state.versions_below("", Deleted::Included) {
                let meaning = format!("{:?}", log.state.sources(&one.schema).unwrap());
                assert_eq!(*meanings.entry(one.id).or_insert(meaning.clone()), meaning, "seed {seed}");
            }
        }

        let facts = |state: State| {
            let versions = Vec::from_iter(state.versions_below("", Deleted::Included));
            (format!("{versions:?}"), state.highest_id, state.by_spelling, state.referrers, state.holdings)
        };
        assert_eq!(facts(log.reloaded(log.records.len()).state), facts(log.state), "seed {seed}");
    }
}

#[test]
fn records_have_their_golden_bytes() {
    let mut log = Log::new();
    log.writer.follows_loss = true;
    log.register("a", "x").unwrap();
    log.set_mode("a", Mode::ReadOnly);
    log.append(&Record::decode(ouzel_protocol::peer::SCHEMA_LOSS_RECORD.1.as_bytes()).unwrap());

    let encoded = log.records.iter().map(Record::encode);
    let lines = Vec::from_iter(encoded.map(|(key, value)| format!("{key} {}", String::from_utf8(value).unwrap())));
    assert_eq!(
        lines,
        [
            r#"skipped/1 {"skipped":{"start":1,"end":100001}}"#,
            concat!(
                r#"schema/100001 {"schema":{"id":100001,"fingerprint":"BG57rhb5zkweoRjIledd3kOdZB8JIpOW75M6AtfgKro=","#,
                r#""spelling":"rf75wzlOIFRD/0FXYyi+3r6QNZY9aGOJAaE6XGLgflw=","#,
                r#""is_imported":false,"schema":{"type":"AVRO","text":"x"},"holder":"User:a"}}"#
            ),
            r#"version/a/1 {"version":{"subject":"a","version":1,"id":100001,"status":"live","holder":"User:a"}}"#,
            concat!(
                r#"settings/a {"settings":{"subject":"a","#,
                r#""settings":{"compatibility":null,"mode":"READONLY","normalize":null},"holder":"User:a"}}"#
            ),
            r#"loss {"loss":{}}"#,
        ]
    );
}
