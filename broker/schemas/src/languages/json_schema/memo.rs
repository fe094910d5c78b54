//! Remembers the results of a recursive check, so that it ends on cyclic schemas and repeats no work on shared ones.

use std::collections::HashMap;
use std::hash::Hash;

/// The failures of a check by its arguments.
///
/// A check that is still running counts as passed, which is right because every value is finite. If it then fails, the
/// passes since its start are forgotten, since they may rest on that assumption. Failures are final.
pub(super) struct Memo<K, F> {
    failures: HashMap<K, Option<F>>,
    passed: Vec<K>,
}

impl<K: Clone + Eq + Hash, F: Clone> Memo<K, F> {
    pub(super) fn new() -> Self {
        Self { failures: HashMap::new(), passed: Vec::new() }
    }

    /// Returns the failure of a check, which runs unless its result is known. `memo` finds the memo in `owner`.
    pub(super) fn check<O>(
        owner: &mut O,
        memo: fn(&mut O) -> &mut Self,
        key: K,
        run: impl FnOnce(&mut O) -> Option<F>,
    ) -> Option<F> {
        let this = memo(owner);
        if let Some(known) = this.failures.get(&key) {
            return known.clone();
        }
        let start = this.passed.len();
        this.failures.insert(key.clone(), None);
        this.passed.push(key.clone());

        let failure = run(owner)?;
        let this = memo(owner);
        for assumed in this.passed.drain(start..) {
            this.failures.remove(&assumed);
        }
        this.failures.insert(key, Some(failure.clone()));
        Some(failure)
    }
}
