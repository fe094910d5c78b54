//! The time and the company in which a failed record is delivered again (rule S9). Pure functions.

use ouzel_broker_core::ShareRules;

/// Returns the wait of a record after `delivery_count` failed deliveries, in ms. `seed` selects the jitter.
pub(super) fn backoff_ms(rules: &ShareRules, delivery_count: u16, seed: u64) -> u32 {
    let factor = 2u32.saturating_pow(u32::from(delivery_count - 1));
    let base_ms = rules.backoff_ms.saturating_mul(factor).min(rules.backoff_ms_max);
    // Fibonacci hashing spreads the seeds of adjacent records.
    let spread = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32;
    base_ms.saturating_add(spread % (base_ms / 5 + 1))
}

/// Returns the longest wait of any record, in ms.
pub(super) fn backoff_ms_max(rules: &ShareRules) -> u32 {
    if rules.backoff_ms == 0 { 0 } else { rules.backoff_ms_max.saturating_add(rules.backoff_ms_max / 5) }
}

/// Returns how often a batch is halved for the next delivery of a record that has failed `delivery_count` times.
/// Without that, a record that kills its workers would use up the attempts of its neighbours too.
pub(super) fn halvings(rules: &ShareRules, delivery_count: u16) -> u32 {
    let first_suspect = rules.delivery_count_max.div_ceil(2).max(2);
    match delivery_count.checked_sub(first_suspect) {
        None => 0,
        Some(_) if delivery_count >= rules.delivery_count_max - 1 => u64::BITS,
        Some(further) => u32::from(further) + 1,
    }
}
