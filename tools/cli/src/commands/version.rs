//! `ouzel version`: describes this binary. Never connects. Runs on the CLI's main thread.

use std::env::consts::{ARCH, OS};

use anyhow::Result;
use ouzel_protocol::FeatureLevel;
use ouzel_runtime::ExecutorKind;
use serde_json::{Value, json};

use crate::output::{print_json, print_line};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn run(json: bool) -> Result<()> {
    if json {
        return print_json(&as_json());
    }
    let level = FeatureLevel::newest();
    let executors = executors().join(", ");
    print_line(&format!("ouzel {VERSION}\nplatform: {ARCH}-{OS}\nfeature level: {level}\nexecutors: {executors}"))
}

pub(crate) fn as_json() -> Value {
    json!({
        "version": VERSION,
        "platform": format!("{ARCH}-{OS}"),
        "feature_level": FeatureLevel::newest().0,
        "executors": executors(),
    })
}

fn executors() -> Vec<&'static str> {
    ExecutorKind::COMPILED.iter().map(|kind| kind.name()).collect()
}
