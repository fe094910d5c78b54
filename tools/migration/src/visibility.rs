//! The proof that Kafka hides nothing from the check.
//!
//! Kafka silently leaves the topics that a login may not describe out of its list. But it refuses a request that names
//! such a topic, whether the topic exists or not. The rights to a name depend only on the ACLs that cover the name. So
//! one name for each ACL, and one that only the wildcard covers, stand for all names.
//!
//! The right to list ACLs is also the right to list all groups.

use std::collections::BTreeMap;

use ouzel_protocol::access::{PatternType, ResourceType, WILDCARD};
use ouzel_protocol::kafka::{KafkaError, MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ouzel_toolkit::kafka::RunError;

use crate::access::Acls;
use crate::args::{CheckArgs, matches};
use crate::report::{Finding, Kind};
use crate::side::Side;

/// The end of a name that no ACL is expected to name.
const PROBE: &str = "0uzel-migration-probe";
/// Names in one request.
const NAMES_MAX: usize = 500;

/// Returns a finding for each set of topics that the login may not describe.
pub(crate) async fn check(
    kafka: &mut Side,
    acls: &Result<Acls, String>,
    args: &CheckArgs,
) -> Result<Vec<Finding>, RunError> {
    let acls = match acls {
        Ok(None) => return Ok(Vec::new()),
        Ok(Some(acls)) => acls,
        Err(reason) => {
            let text = format!("Kafka may hide topics and groups, because the user cannot list its ACLs: {reason}");
            return Ok(vec![Finding::new(Kind::Unchecked, text)]);
        }
    };
    let mut probes = BTreeMap::from([(PROBE.to_owned(), "every topic".to_owned())]);
    for acl in acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic && acl.name != WILDCARD) {
        let name = &acl.name;
        if is_skipped(&args.skipped_topics, name, acl.pattern_type) {
            continue;
        }
        probes.extend([match acl.pattern_type {
            PatternType::Literal => (name.clone(), format!("the topic {name}")),
            PatternType::Prefixed => (format!("{name}{PROBE}"), format!("the topics with the prefix {name}")),
        }]);
    }
    let names: Vec<&String> = probes.keys().collect();
    let mut findings = Vec::new();
    for some in names.chunks(NAMES_MAX) {
        let topics = some.iter().map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let request =
            MetadataRequest { topics: Some(topics.collect()), allow_auto_topic_creation: false, ..Default::default() };
        let response = kafka.cluster.call(&request).await?;
        for topic in &response.decode::<MetadataResponse<'_>>()?.topics {
            if topic.error_code == KafkaError::TOPIC_AUTHORIZATION_FAILED {
                let hidden = topic.name.and_then(|name| probes.get(name)).map_or("a topic", String::as_str);
                findings
                    .push(Finding::new(Kind::Unchecked, format!("the Kafka user is not allowed to describe {hidden}")));
            }
        }
    }
    Ok(findings)
}

/// Returns whether the patterns leave out every topic that an ACL covers.
fn is_skipped(patterns: &[String], name: &str, pattern_type: PatternType) -> bool {
    match pattern_type {
        PatternType::Literal => matches(patterns, name),
        PatternType::Prefixed => patterns.iter().filter_map(|one| one.strip_suffix('*')).any(|it| name.starts_with(it)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_skipped_only_if_all_its_topics_are() {
        for (pattern, expected) in [("log*", true), ("log-*", true), ("log-0*", false), ("log-", false)] {
            assert_eq!(is_skipped(&[pattern.to_owned()], "log-", PatternType::Prefixed), expected, "{pattern}");
        }
    }
}
