//! The time and the company in which a failed record is delivered again (rules S9 and S15). Pure functions.

use ouzel_broker_core::ShareRules;
use ouzel_protocol::share::DeliveryHistory;

/// Returns the wait of a record after `delivery_count` failed deliveries, in ms. `seed` selects the jitter.
pub(super) fn backoff_ms(rules: &ShareRules, delivery_count: u16, seed: u64) -> u32 {
    let factor = 2u32.saturating_pow(u32::from(delivery_count - 1));
    let base_ms = rules.backoff_ms.saturating_mul(factor).min(rules.backoff_ms_max);
    // Fibonacci hashing spreads the seeds of adjacent records.
    let spread = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32;
    base_ms.saturating_add(spread % (base_ms / 5 + 1))
}

/// Returns the longest wait of any record, in ms. With order by key, a wait may stand for a lock (rule S16).
pub(super) fn wait_ms_max(rules: &ShareRules) -> u32 {
    let backoff_ms =
        if rules.backoff_ms == 0 { 0 } else { rules.backoff_ms_max.saturating_add(rules.backoff_ms_max / 5) };
    if rules.is_ordered_by_key { backoff_ms.max(rules.lock_duration_ms) } else { backoff_ms }
}

/// Returns whether a record must not share a response with healthy ones.
pub(super) fn is_suspect(rules: &ShareRules, history: DeliveryHistory) -> bool {
    halvings(rules, history) > 0
}

/// Returns whether the next delivery of a record has to be the only job that its worker holds. A worker that goes
/// silent does not say which of its jobs was to blame, so this is the only way to find out before the record dies.
pub(super) fn needs_isolation(rules: &ShareRules, history: DeliveryHistory) -> bool {
    history.was_abandoned && history.delivery_count().saturating_add(2) >= rules.delivery_count_max
}

/// Returns how often a batch is halved for the next delivery of a record. Without that, a record that fails its whole
/// batch would use up the attempts of its neighbours too.
pub(super) fn halvings(rules: &ShareRules, history: DeliveryHistory) -> u32 {
    let first_suspect = rules.delivery_count_max.div_ceil(2).max(2);
    match history.failure_count.checked_sub(first_suspect) {
        _ if needs_isolation(rules, history) => u64::BITS,
        None => 0,
        Some(_) if history.failure_count >= rules.delivery_count_max - 1 => u64::BITS,
        Some(further) => u32::from(further) + 1,
    }
}
