//! Tests of several users in a full table.

use ouzel_protocol::native::{HeldEntries, PurgeRequest};

use super::*;

/// The limit of these tests, which fill many tables.
const SMALL: Footprint = Footprint { group_bytes: LIMIT_BYTES / 2, member_bytes: LIMIT_BYTES / 2 };

impl Node {
    fn as_user(&mut self, user: &str) -> &mut Self {
        self.caller = Holder::user(user);
        self
    }

    /// Lets a group grow until no byte is left for it.
    fn fill(&mut self, group_id: &str) {
        let mut partitions = 0..STEP_COUNT;
        for note in ["x".repeat(4_096), String::new()] {
            assert!(partitions.any(|partition| self.commit(group_id, "t0", partition, &note).is_err()));
        }
    }

    /// Uses new groups in all ways.
    fn use_new_groups(&mut self) -> Outcome {
        self.commit("plain", "t0", 0, "")?;
        self.lead("classic", joining(b""), b"")?;
        self.hear("consumer", first("m"))?;
        self.producer = Some(ProducerId(9));
        self.commit("transactional", "t0", 0, "")
    }
}

#[test]
fn two_users_that_pile_up_state_in_any_way_leave_room_for_a_third() {
    for (way, step) in WAYS {
        let mut node = Node { limit: SMALL, ..Node::new() };
        let mut numbers = 0..STEP_COUNT;
        for user in ["first", "second"] {
            assert!(numbers.any(|number| step(node.as_user(user), number, &number.to_string()).is_err()), "{way}");
        }
        assert_eq!(node.as_user("shop").use_new_groups(), Ok(()), "{way}");
        node.groups.assert_invariants();
    }
}

#[test]
fn pending_offsets_of_one_user_do_not_stop_the_transactions_of_a_larger_holder() {
    let mut node = Node::new();
    node.as_user("tenant").commit("own", "t0", 0, "").expect("there is room");
    node.as_user("shop").fill("billing");
    assert!((1..1_000).any(|id| {
        node.producer = Some(ProducerId(id));
        node.as_user("tenant").commit("own", "t0", 0, "").is_err()
    }));

    node.producer = Some(ProducerId(0));
    assert_eq!(node.as_user("shop").commit("billing", "t0", 0, ""), Ok(()));
}

#[test]
fn the_largest_holder_gets_no_room_through_the_group_of_another_user() {
    let mut node = Node::new();
    node.as_user("tenant").fill("own");
    node.as_user("shop").commit("shared", "t0", 0, "").expect("there is a reserve");

    assert_eq!(node.as_user("tenant").commit("shared", "t0", 0, ""), Ok(()), "it adds nothing");
    assert!(node.commit("shared", "t0", 1, "").is_err());
    assert_eq!(node.groups.holder("shared"), Holder::user("shop"));
}

#[test]
fn a_group_without_a_holder_passes_to_its_user_and_grows_beside_the_other_ones() {
    let mut node = Node::new();
    node.commit("billing", "t0", 0, "").expect("there is room");
    node.fill("forgotten");
    node.limit = SMALL;

    assert_eq!(node.as_user("shop").commit("billing", "t1", 0, ""), Ok(()));
    assert_eq!(["billing", "forgotten"].map(|id| node.groups.holder(id)), [Holder::user("shop"), Holder::UNKNOWN]);
}

#[test]
fn a_purge_deletes_only_the_idle_groups_that_the_user_still_holds() {
    let mut node = Node::new();
    node.as_user("old").commit("taken over", "t0", 0, "").expect("there is room");
    node.use_new_groups().expect("there is room");
    node.as_user("new").commit("taken over", "t0", 0, "").expect("there is room");
    node.groups.end_transaction(ProducerId(9), ouzel_protocol::Outcome::Commit);

    for (deletes, left_count) in [(false, 5), (true, 3)] {
        let mut found = HeldEntries::none();
        let request = PurgeRequest { holder: "User:old".into(), deletes };
        let (has_more, effects) = node.groups.purge_slice(&request, &mut None, &mut found);
        assert_eq!((has_more, found.busy_count, found.names.join(" ").as_str()), (false, 2, "plain transactional"));
        assert_eq!((node.groups.group_count(), effects.records.len()), (left_count, 5 - left_count));
    }
    node.groups.assert_invariants();
}

#[test]
fn a_refused_request_does_not_take_a_group_over() {
    let mut node = Node::new();
    node.as_user("new").lead("g", joining(b""), b"").expect("there is room");
    assert!(node.as_user("old").commit("g", "t0", 0, "").is_err());
    assert!(node.join("g", JoinRequest { member_id: "stale", ..joining(b"") }).is_err());
    assert_eq!(node.groups.holder("g"), Holder::user("new"));
}
