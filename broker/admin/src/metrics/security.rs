//! Metrics of authentications, ACLs, quotas and certificates.

use ouzel_broker::admin::SecurityMetrics;

use super::table;
use super::text::Text;

pub(super) fn write(text: &mut Text, metrics: SecurityMetrics) {
    text.family(&table::FAILED_LOGINS).sample(&[], metrics.failed_logins);
    text.family(&table::DENIALS).sample(&[], metrics.denials);
    text.family(&table::THROTTLED).sample(&[], metrics.throttled_ms as f64 / 1e3);
    if let Some(expiry) = metrics.certificate_expiry {
        text.family(&table::CERTIFICATE_EXPIRY).sample(&[], expiry);
    }
    text.family(&table::OLD_CA).sample(&[], u64::from(metrics.has_old_ca));
}
