//! Switches that break one rule G of `docs/rules.md` each, so that the simulators can show that they notice. They exist
//! only in builds with debug assertions or `--cfg ouzel_mutations`.

use std::cell::Cell;

/// Whether this build can break rules.
pub const IS_AVAILABLE: bool = cfg!(any(debug_assertions, ouzel_mutations));

/// A rule of replica sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[expect(missing_docs, reason = "docs/rules.md explains them")]
pub enum Rule {
    G1,
    G2,
    G3,
    G4,
    G5,
    G6,
    G7,
    G8,
    G9,
    G10,
    G11,
    G12,
    G13,
    G14,
    G15,
    G16,
}

thread_local! {
    static BROKEN: Cell<Option<Rule>> = const { Cell::new(None) };
}

/// Chooses the rule that the code on this thread breaks from now on.
pub fn set(rule: Option<Rule>) {
    BROKEN.set(rule);
}

/// Returns whether the caller must break `rule`.
#[inline]
pub fn is_broken(rule: Rule) -> bool {
    IS_AVAILABLE && BROKEN.get() == Some(rule)
}
