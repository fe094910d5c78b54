//! The patterns of a KIP-848 group. The group matches none itself: each member brings the matches of its own pattern
//! with a heartbeat. Lives on the shard that owns the group.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest;

use super::record::{ConsumerRecord, ResolvedPattern, Subscription};
use super::{ConsumerContext, ConsumerGroup};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::TopicName;
use crate::limits::{PATTERN_COUNT_MAX, PATTERN_MATCH_COUNT_MAX, PATTERN_REFRESH_INTERVAL_MS};
use crate::subscription_pattern::PatternMatches;
use crate::topics::Topics;

impl ConsumerGroup {
    /// Returns the pattern of a heartbeat's sender, if the group lacks its matches or has old ones.
    pub(crate) fn due_pattern(
        &self,
        now: Now,
        topics: &dyn Topics,
        request: &ConsumerGroupHeartbeatRequest<'_>,
    ) -> Option<Arc<str>> {
        let of_member = || self.members.get(request.member_id)?.subscription.pattern.as_deref();
        let pattern = request.subscribed_topic_regex.or_else(of_member).filter(|pattern| !pattern.is_empty())?;
        let is_old = |known: &ResolvedPattern| {
            known.version != topics.version()
                && now.wall.0.abs_diff(known.resolved_at.0) >= u64::from(PATTERN_REFRESH_INTERVAL_MS)
        };
        (request.member_epoch >= 0 && self.patterns.get(pattern).is_none_or(is_old)).then(|| pattern.into())
    }

    /// Checks that the pattern of a member is valid, and that the group has room for it. Returns the matches to keep.
    pub(super) fn check_pattern(
        &self,
        ctx: ConsumerContext<'_>,
        before: Option<&Subscription>,
        after: Option<&Subscription>,
        matches: Option<&PatternMatches>,
    ) -> Result<Option<(Arc<str>, ResolvedPattern)>, GroupError> {
        let Some(pattern) = after.or(before).and_then(|now| now.pattern.as_ref()) else { return Ok(None) };
        let is_new_reader = before.and_then(|before| before.pattern.as_ref()) != Some(pattern);
        let known = self.patterns.get(pattern);
        if is_new_reader && known.is_none() {
            ctx.room.check_members()?;
            check_count("patterns in the group", self.patterns.len() + 1, PATTERN_COUNT_MAX)?;
        }

        // Another member may have brought newer matches meanwhile.
        let replaces = |matches: &PatternMatches, known: &ResolvedPattern| {
            !(matches.version..=ctx.topics.version()).contains(&known.version) && ctx.room.check_members().is_ok()
        };
        let matches = matches.filter(|new| new.pattern == *pattern && known.is_none_or(|known| replaces(new, known)));
        let resolved_at = ctx.now.wall;
        let resolved = match matches {
            Some(new) => Some(ResolvedPattern { topics: new.topics.clone()?, version: new.version, resolved_at }),
            None => None,
        };

        if is_new_reader || resolved.is_some() {
            let count = resolved.as_ref().or(known).map_or(0, |resolved| resolved.topics.len());
            let counts = self.members.values().map(|member| match &member.subscription {
                same if same.pattern.as_ref() == Some(pattern) => count,
                other => self.matched(other).len(),
            });
            let got = counts.sum::<usize>() + if is_new_reader { count } else { 0 };
            check_count("topics matched by the members' patterns", got, PATTERN_MATCH_COUNT_MAX)?;
        }
        Ok(resolved.map(|resolved| (Arc::clone(pattern), resolved)))
    }

    pub(super) fn set_matches(&mut self, pattern: Arc<str>, resolved: ResolvedPattern, effects: &mut Effects) {
        if self.patterns.get(&pattern).is_none_or(|known| known.topics != resolved.topics) {
            self.record(ConsumerRecord::Pattern(Arc::clone(&pattern), Some(resolved.clone())), effects);
            self.hashed = None;
            self.is_job_outdated = true;
        }
        self.patterns.insert(pattern, resolved);
    }

    /// Returns the topics that the pattern of a subscription matches.
    pub(super) fn matched(&self, subscription: &Subscription) -> &[TopicName] {
        let resolved = subscription.pattern.as_ref().and_then(|pattern| self.patterns.get(pattern));
        resolved.map_or(&[], |resolved| &resolved.topics)
    }

    /// Removes the patterns that no member subscribes to any more.
    pub(super) fn forget_patterns(&mut self, effects: &mut Effects) {
        let wanted: BTreeSet<_> =
            self.members.values().filter_map(|member| member.subscription.pattern.as_ref()).collect();
        let unwanted: Vec<_> = self.patterns.extract_if(.., |pattern, _| !wanted.contains(pattern)).collect();
        for (pattern, _) in unwanted {
            self.record(ConsumerRecord::Pattern(pattern, None), effects);
        }
    }
}

fn check_count(what: &'static str, got: usize, max: usize) -> Result<(), GroupError> {
    if got > max { Err(GroupError::TooMany { what, got, max }) } else { Ok(()) }
}
