//! The connections on which a delayed EndTxn of protocol 1 may still arrive (rule X8).
//!
//! A client that gives up on EndTxn abandons its connection, and repeats the request on a new one. A producer that only
//! uses several connections by turns has abandoned none.

use std::ops::Range;

use crate::request::ConnectionTime;

/// The connections of one producer in its present epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Connections {
    /// The newest connection that has added a partition or ended a transaction.
    newest: ConnectionTime,
    /// The connections that the producer may have abandoned during an EndTxn.
    abandoned: Range<ConnectionTime>,
    /// The last connection that has added a partition since the last EndTxn. It was not abandoned before.
    adding: Option<ConnectionTime>,
    /// A time at which the producer waited for no EndTxn.
    added_at: ConnectionTime,
}

impl Connections {
    /// Returns the connections of a producer that an earlier coordinator has served.
    pub(super) fn unknown_before(loaded_at: ConnectionTime) -> Self {
        Self { newest: loaded_at, abandoned: ConnectionTime(0)..loaded_at, ..Self::default() }
    }

    /// Returns whether an EndTxn on this connection may be meant for an earlier transaction.
    pub(super) fn may_be_abandoned(&self, connection: ConnectionTime) -> bool {
        self.abandoned.contains(&connection) && self.adding != Some(connection)
    }

    pub(super) fn note_add(&mut self, connection: ConnectionTime, now: ConnectionTime) {
        self.adding = Some(connection);
        // A request on an older connection may be a delayed one.
        if connection >= self.newest {
            self.newest = connection;
            self.added_at = now;
        }
    }

    pub(super) fn note_end(&mut self, connection: ConnectionTime) {
        let may_be_repeated = connection > self.newest && connection >= self.added_at;
        if may_be_repeated {
            let first = if self.abandoned.is_empty() { self.newest } else { self.abandoned.start };
            self.abandoned = first..connection;
        }
        self.newest = self.newest.max(connection);
        self.adding = None;
    }

    /// Returns the numbers that an idle id keeps. They are small where possible.
    pub(super) fn pack(known: Option<&Self>) -> [u64; 4] {
        let Some(Self { newest, abandoned, added_at, .. }) = known else { return [0; 4] };
        let added_after_ms = added_at.0.saturating_sub(newest.0) / 1_000;
        [newest.0.saturating_add(1), abandoned.start.0, abandoned.end.0, added_after_ms]
    }

    pub(super) fn unpack([newest, first, end, added_after_ms]: [u64; 4]) -> Option<Self> {
        let newest = ConnectionTime(newest.checked_sub(1)?);
        let added_at = ConnectionTime(newest.0 + added_after_ms * 1_000);
        Some(Self { newest, abandoned: ConnectionTime(first)..ConnectionTime(end), adding: None, added_at })
    }
}
