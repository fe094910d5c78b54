//! Purge: finds the groups and transactional ids of one holder on one node, and deletes the idle ones. Owns the
//! layouts. Any core.

use super::table::structures;

/// Names that a response has of each kind of entry.
const NAME_COUNT_MAX: usize = 20;
/// Length to which these names are cut.
const NAME_BYTES_MAX: usize = 255;

structures! {
    /// The holder whose entries are wanted.
    PurgeRequest = "purge request" {
        /// Such as `User:shop`; empty for the entries without a recorded holder.
        holder: String;
        /// Without it, nothing changes.
        deletes: bool;
    }

    /// The entries that the holder had before the request.
    PurgeResponse = "purge response" {
        groups: HeldEntries;
        transactional_ids: HeldEntries;
    }

    /// A holder's entries of one kind.
    HeldEntries {
        idle_count: u64;
        /// Entries with a member or with a transaction. They stay.
        busy_count: u64;
        /// The names of a few idle entries.
        names: Vec<String>;
    }
}

impl HeldEntries {
    /// Returns the start of a count.
    #[must_use]
    pub fn none() -> Self {
        Self { idle_count: 0, busy_count: 0, names: Vec::new() }
    }

    /// Counts one entry.
    pub fn add(&mut self, name: &str, is_idle: bool) {
        self.idle_count += u64::from(is_idle);
        self.busy_count += u64::from(!is_idle);
        if is_idle && self.names.len() < NAME_COUNT_MAX {
            self.names.push(name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned());
        }
    }

    /// Adds the entries of another shard or node.
    pub fn merge(&mut self, other: Self) {
        self.idle_count = self.idle_count.saturating_add(other.idle_count);
        self.busy_count = self.busy_count.saturating_add(other.busy_count);
        self.names.extend(other.names);
        self.names.sort();
        self.names.truncate(NAME_COUNT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden;

    #[test]
    fn purge_has_its_golden_bytes() {
        let request = PurgeRequest { holder: "h".into(), deletes: true };
        check_golden(&request, "0100 68 01", PurgeRequest::encode, PurgeRequest::decode);

        let mut response = PurgeResponse { groups: HeldEntries::none(), transactional_ids: HeldEntries::none() };
        response.groups.add("g", true);
        response.transactional_ids.add("t", false);
        let golden = "0100000000000000 0000000000000000 01000000 0100 67 0000000000000000 0100000000000000 00000000";
        check_golden(&response, golden, PurgeResponse::encode, PurgeResponse::decode);
    }
}
