use std::net::IpAddr;

use ouzel_protocol::access::Operation::{self, *};
use ouzel_protocol::access::{PatternType, Permission, ResourceType};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::{Command, MetadataImage, Record};

const ALICE: Subject<'static> =
    Subject { principal: "User:alice", host: IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)) };

/// Returns a rule for alice and a topic. A name that ends with `+` is a prefix.
fn allow(operation: Operation, name: &str) -> AclBinding {
    let acl = AclBinding::allow(ALICE.principal, operation, ResourceType::Topic, name.trim_end_matches('+'));
    AclBinding { pattern_type: if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal }, ..acl }
}

fn deny(operation: Operation, name: &str) -> AclBinding {
    AclBinding { permission: Permission::Deny, ..allow(operation, name) }
}

fn with(acls: &[AclBinding]) -> Access {
    let mut access = Access::default();
    acls.iter().for_each(|acl| access.apply(&AccessChange::AddAcl { acl: acl.clone() }).unwrap());
    access
}

fn password(user: &str, mechanism: ScramMechanism, byte: u8) -> AccessChange {
    let key = vec![byte; mechanism.key_bytes()];
    let credential =
        ScramCredential { mechanism, iterations: 4096, salt: vec![1], stored_key: key.clone(), server_key: key };
    AccessChange::SetCredentials { user: user.to_owned(), credentials: vec![credential] }
}

fn quota(user: Option<Option<&str>>, client_id: Option<Option<&str>>, rate: Option<u64>) -> AccessChange {
    let entity = QuotaEntity { user: user.map(QuotaName::from), client_id: client_id.map(QuotaName::from), ip: None };
    AccessChange::SetQuotas { entity, rates: vec![(QuotaKey::ProducerByteRate, rate)], stored: Vec::new() }
}

#[test]
fn a_deny_wins_and_only_an_allow_implies_other_operations() {
    let from = |host: &str| AclBinding { host: host.to_owned(), ..allow(Read, "orders") };
    let of = |principal: &str| AclBinding { principal: principal.to_owned(), ..allow(Read, "orders") };
    for (acls, operation, expected) in [
        (vec![], Read, false),
        (vec![allow(Read, "orders")], Read, true),
        (vec![allow(Read, "orders")], Write, false),
        (vec![allow(Read, "order")], Read, false),
        (vec![allow(Read, "order+")], Read, true),
        (vec![allow(Read, "orders+")], Read, true),
        (vec![allow(Read, "*+")], Read, false),
        (vec![allow(All, "*")], Delete, true),
        (vec![allow(Write, "*")], Describe, true),
        (vec![allow(Create, "*")], Describe, false),
        (vec![allow(AlterConfigs, "*")], DescribeConfigs, true),
        (vec![allow(All, "orders"), deny(Read, "o+")], Read, false),
        (vec![allow(Read, "orders"), deny(All, "*")], Describe, false),
        (vec![allow(Describe, "orders"), deny(Read, "orders")], Describe, true),
        (vec![from("10.0.0.1")], Read, true),
        (vec![from("::ffff:10.0.0.1")], Read, true),
        (vec![from("10.0.0.2")], Read, false),
        (vec![of("User:*")], Read, true),
        (vec![of("User:Alice")], Read, false),
        (vec![AclBinding { resource_type: ResourceType::Group, ..allow(Read, "orders") }], Read, false),
    ] {
        assert_eq!(
            with(&acls).allows(ALICE, operation, Resource::topic("orders")),
            expected,
            "{operation} with {acls:?}"
        );
    }
}

#[test]
fn questions_about_many_topics_respect_every_deny() {
    for (acls, any, all_with_prefix) in [
        (vec![allow(Write, "a")], true, false),
        (vec![allow(Write, "a"), deny(Write, "a")], false, false),
        (vec![allow(Write, "a+")], true, true),
        (vec![allow(Write, "ab+")], true, false),
        (vec![allow(Write, "a+"), deny(Write, "a")], true, false),
        (vec![allow(Write, "*"), deny(All, "abc+")], true, false),
        (vec![allow(Write, "*"), deny(All, "b+")], true, true),
        (vec![allow(Write, "ab+"), deny(Write, "a+")], false, false),
        (vec![allow(Write, "*"), deny(Write, "*")], false, false),
    ] {
        let access = with(&acls);
        assert_eq!(access.allows_any(ALICE, Write, ResourceType::Topic), any, "{acls:?}");
        assert_eq!(access.allows_all(ALICE, Write, Resource::topic("a")), all_with_prefix, "{acls:?}");
    }
}

/// Kafka has lost a deny when another rule of the same resource was removed (CVE-2024-27309).
#[test]
fn no_order_of_changes_loses_a_rule() {
    let names = ["a", "ab", "a+", "ab+", "*"];
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut access = Access::default();
    let mut model: Vec<AclBinding> = Vec::new();
    for _ in 0..5_000 {
        let acl = [allow, deny].choose(&mut random).unwrap()(Read, names.choose(&mut random).unwrap());
        model.retain(|known| *known != acl);
        let adds = random.random_bool(if acl.permission == Permission::Deny { 0.2 } else { 0.5 });
        model.extend(adds.then(|| acl.clone()));
        access.apply(&if adds { AccessChange::AddAcl { acl } } else { AccessChange::DeleteAcl { acl } }).unwrap();
        assert_eq!(access, with(&model));
        for name in ["a", "ab", "abc", "b"] {
            let has = |permission| model.iter().any(|acl| acl.covers(name) && acl.permission == permission);
            let expected = has(Permission::Allow) && !has(Permission::Deny);
            assert_eq!(access.allows(ALICE, Read, Resource::topic(name)), expected, "{name} with {model:?}");
        }
    }
}

#[test]
fn a_full_table_accepts_the_removal_of_a_quota_that_it_lacks() {
    let mut access = Access::default();
    for number in 0..crate::limits::QUOTA_COUNT_MAX {
        access.apply(&quota(Some(Some(&number.to_string())), None, Some(1))).unwrap();
    }
    let removal = quota(Some(Some("absent")), None, None);
    assert!(access.check(&removal).is_ok() && !access.is_changed_by(&removal));
    assert!(access.check(&quota(Some(Some("absent")), None, Some(1))).is_err());
}

#[test]
fn the_most_specific_quota_applies() {
    let parts = |name| [Some(Some(name)), Some(None), None];
    let entities: Vec<_> =
        parts("alice").into_iter().flat_map(|user| parts("app").map(|id| (user, id))).take(8).collect();
    let mut access = Access::default();
    entities.iter().zip(1..).for_each(|((user, id), rate)| access.apply(&quota(*user, *id, Some(rate))).unwrap());
    for ((user, id), rate) in entities.into_iter().zip(1..) {
        let named = |name: &str| QuotaName::Named(name.to_owned());
        let sharers = QuotaEntity { user: user.map(|_| named("alice")), client_id: id.map(|_| named("app")), ip: None };
        assert_eq!(
            access.quota("alice", "app", QuotaKey::ProducerByteRate),
            Some(Quota { bytes_per_second: rate, sharers })
        );
        assert_eq!(access.quota("alice", "app", QuotaKey::ConsumerByteRate), None);
        access.apply(&quota(user, id, None)).unwrap();
    }
    assert_eq!(access, Access::default());
}

#[test]
fn illegal_changes_are_refused() {
    let add = |acl| AccessChange::AddAcl { acl };
    for change in [
        password("", ScramMechanism::Sha256, 1),
        password("ouzel-node", ScramMechanism::Sha256, 1),
        password("ANONYMOUS", ScramMechanism::Sha256, 1),
        password("a\nb", ScramMechanism::Sha256, 1),
        AccessChange::DeleteCredentials { user: "nobody".to_owned(), mechanisms: vec![ScramMechanism::Sha256] },
        add(allow(Read, "")),
        add(allow(Read, &"n".repeat(70_000))),
        add(AclBinding { principal: "alice".to_owned(), ..allow(Read, "a") }),
        add(AclBinding { host: "a.lan".to_owned(), ..deny(Read, "a") }),
        add(AclBinding { resource_type: ResourceType::Cluster, ..allow(Alter, "a") }),
        quota(None, None, Some(1)),
        quota(Some(None), None, Some(0)),
    ] {
        assert!(Access::default().apply(&change).is_err(), "{change:?}");
    }
}

#[test]
fn access_survives_the_log_and_a_snapshot() {
    let mut image = MetadataImage::new();
    for change in [
        AccessChange::Enforce,
        password("alice", ScramMechanism::Sha512, 1),
        password("alice", ScramMechanism::Sha256, 2),
        password("alice", ScramMechanism::Sha512, 3),
        password("bob", ScramMechanism::Sha256, 4),
        AccessChange::DeleteCredentials { user: "bob".to_owned(), mechanisms: vec![ScramMechanism::Sha256] },
        AccessChange::AddAcl { acl: deny(Read, "a+") },
        quota(Some(None), Some(Some("app")), Some(1_000)),
    ] {
        let record = image.propose(Command::AlterAccess { change }).unwrap();
        assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
        assert!(!format!("{record:?}").contains("key"), "{record:?}");
        image.apply(&record).unwrap();
        assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&image));
    }
    let keys = |(user, all): (_, &[ScramCredential])| (user, Vec::from_iter(all.iter().map(|one| one.stored_key[0])));
    assert_eq!(Vec::from_iter(image.access().users().map(keys)), [("alice", vec![2, 3])]);
}

#[test]
fn the_search_for_prefixes_finds_the_same_rules_as_a_scan() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut name = || (0..rng.random_range(1..6)).map(|_| ['a', 'ä', 'ö'][rng.random_range(0..3)]).collect::<String>();
    for _ in 0..200 {
        let rules = [allow, allow, allow, allow, deny, deny].map(|rule| rule(Read, &(name() + "+")));
        let mut access = Access::default();
        rules.iter().for_each(|rule| access.acls.set(rule, true));
        for topic in std::iter::repeat_with(&mut name).take(20) {
            let strongest = rules.iter().filter(|rule| rule.covers(&topic)).map(|rule| rule.permission).min();
            let is_allowed = access.allows(ALICE, Read, Resource::topic(&topic));
            assert_eq!(is_allowed, strongest == Some(Permission::Allow), "{topic}: {rules:?}");
        }
    }
}

#[test]
fn a_user_is_early_until_each_of_its_credentials_is_newer_than_the_token() {
    let require = |is_required| AccessChange::RequireToken { is_required };
    let mut image = MetadataImage::new();
    for (change, expected) in [
        (password("alice", ScramMechanism::Sha512, 1), "alice"),
        (password("bob", ScramMechanism::Sha256, 2), "alice bob"),
        (require(true), "alice bob"),
        (password("carol", ScramMechanism::Sha256, 3), "alice bob"),
        (require(true), "alice bob"),
        (password("alice", ScramMechanism::Sha256, 4), "alice bob"),
        (password("alice", ScramMechanism::Sha512, 5), "bob"),
        (AccessChange::DeleteCredentials { user: "bob".to_owned(), mechanisms: vec![ScramMechanism::Sha256] }, ""),
        (require(false), "alice carol"),
        (require(true), "alice carol"),
        (AccessChange::Enforce, ""),
    ] {
        let record = image.propose(Command::AlterAccess { change }).unwrap();
        image.apply(&Record::decode(&record.encode()).unwrap()).unwrap();
        assert_eq!(image.access().early_users().join(" "), expected, "{record:?}");
        assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&image));
    }
}
