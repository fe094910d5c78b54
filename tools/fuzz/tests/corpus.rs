//! Runs the targets on stable: over the committed corpus, and over random mutations of it. `OUZEL_FUZZ_SEED` chooses
//! other mutations, or those of a report. `OUZEL_FUZZ_TIMES` multiplies their number, and `OUZEL_FUZZ_TARGET` limits
//! them to one target.

use std::path::Path;

use ouzel_fuzz::corpus::{self, CORPUS_BYTES_MAX, FILE_BYTES_MAX, Input};
use ouzel_fuzz::harness::{self, Campaign, Failure};
use ouzel_fuzz::seeds;
use ouzel_fuzz::targets::{TARGETS, Target, find, words};
use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::native::Api;

fn inputs(target: &Target) -> Vec<Input> {
    corpus::read(target.name).unwrap_or_else(|error| panic!("corpus of {}: {error}", target.name))
}

/// Writes the input of a failure to a file, and panics. The file is to be added to the corpus with the fix.
fn fail(failure: &Failure) -> ! {
    let name = format!("crash-{:08x}", crc32c::crc32c(&failure.input));
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(&name);
    let kept = match std::fs::write(&path, &failure.input) {
        Ok(()) => format!("kept as {}: with the fix, into tools/fuzz/corpus/{}/", path.display(), failure.target),
        Err(error) => format!("not kept in {}: {error}", path.display()),
    };
    panic!("{failure}\n{kept}");
}

#[test]
fn every_target_keeps_its_promises_on_the_corpus() {
    for target in TARGETS.iter() {
        let corpus = inputs(target);
        harness::replay(target, &corpus).unwrap_or_else(|failure| fail(&failure));
    }
}

#[test]
#[ignore = "slow: a long search"]
fn every_target_keeps_its_promises_on_mutations_of_the_corpus() {
    let campaign = Campaign::from_environment();
    if let Ok(name) = std::env::var("OUZEL_FUZZ_TARGET") {
        let target = find(&name).unwrap_or_else(|| panic!("there is no target {name}"));
        let accepted = harness::campaign(target, &inputs(target), campaign).unwrap_or_else(|failure| fail(&failure));
        return println!("{name}: {accepted} of {} inputs were accepted", target.rounds * campaign.times);
    }
    // Two threads, each with every second target. The two slowest targets simulate a disk, and are in different halves.
    std::thread::scope(|scope| {
        for half in 0..2 {
            scope.spawn(move || {
                for target in TARGETS.iter().skip(half).step_by(2) {
                    let corpus = inputs(target);
                    harness::campaign(target, &corpus, campaign).unwrap_or_else(|failure| fail(&failure));
                }
            });
        }
    });
}

#[test]
fn every_seed_is_in_the_corpus_and_is_accepted_by_its_parser() {
    for target in TARGETS.iter() {
        let seeds = seeds::of(target.name);
        assert!(!seeds.is_empty(), "target {} has no seed", target.name);
        let corpus = inputs(target);
        for seed in seeds {
            let kept = corpus.iter().find(|input| input.name == seed.name);
            let kept = kept
                .unwrap_or_else(|| panic!("{}/{}: run `cargo run -p ouzel-fuzz --bin seeds`", target.name, seed.name));
            // The file may be older than the current encoder. Like all stored data, it must stay readable.
            for bytes in [&kept.bytes, &seed.bytes] {
                assert_eq!(harness::check(target, bytes), Ok(true), "{}/{}", target.name, seed.name);
            }
        }
    }
}

#[test]
fn every_target_of_kafkas_protocol_has_a_seed_of_each_version() {
    for api in ApiKey::ALL {
        let versions = api.api().versions.clone().count();
        for direction in ["request", "response"] {
            let name = format!("kafka-{}-{direction}", words(api.api().name));
            let target = find(&name).unwrap_or_else(|| panic!("there is no target {name}"));
            assert!(seeds::of(target.name).len() >= versions, "{name} has no seed of some version");
        }
    }
}

#[test]
fn every_api_of_the_native_protocol_has_targets_for_its_request_and_its_response() {
    // The body of a Control request is one of Kafka's.
    for api in Api::ALL.iter().filter(|api| **api != Api::Control) {
        // Some messages have no body.
        let directions: &[_] = match api {
            Api::FinishRestore | Api::AlterMirrors => &["request"],
            Api::DescribeMirrors => &["response"],
            _ => &["request", "response"],
        };
        for direction in directions {
            let name = format!("{}-{direction}", words(&format!("{api:?}")));
            assert!(find(&name).is_some(), "there is no target {name}");
        }
    }
}

#[test]
fn the_corpus_is_small_and_every_directory_in_it_is_a_target() {
    let root = corpus::directory("");
    let mut bytes = 0;
    for entry in std::fs::read_dir(&root).expect("the corpus is there") {
        let name = entry.expect("a directory").file_name().to_string_lossy().into_owned();
        let target = TARGETS.iter().find(|target| target.name == name);
        for input in inputs(target.unwrap_or_else(|| panic!("there is no target {name}"))) {
            assert!(input.bytes.len() as u64 <= FILE_BYTES_MAX, "{name}/{} is large", input.name);
            bytes += input.bytes.len() as u64;
        }
    }
    assert!(bytes <= CORPUS_BYTES_MAX, "the corpus has {bytes} bytes");
}
