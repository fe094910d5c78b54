//! Tests of every message in every version against another implementation, in both directions, with random values.
//!
//! This side encodes a random value. The other side decodes it, and both values must look alike, field by field and
//! name by name. The other side encodes it again, to the same bytes. This side decodes these bytes and encodes them
//! once more. Then the bytes are damaged.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey as TheirKey, RequestKind, ResponseKind};
use ouzel_protocol::kafka::sample::Sampler;
use ouzel_protocol::kafka::{ApiKey, DecodeError, DecodeProblem, EncodeError, Request, Response};

/// Number of random values for each version of each message.
const ROUNDS: u64 = 40;

/// Returns the first seed; `OUZEL_FUZZ_SEED` sets another one.
fn seed() -> u64 {
    std::env::var("OUZEL_FUZZ_SEED").map_or(1, |text| text.parse().expect("a number"))
}

/// The output of `{:?}` for a value, without the names of types.
#[derive(Debug, PartialEq)]
enum Tree {
    Atom(String),
    List(Vec<Tree>),
    Fields(Vec<(String, Tree)>),
}

fn tree(value: &impl Debug) -> Tree {
    let text = format!("{value:?}");
    let mut rest = text.as_str();
    let tree = parse(&mut rest);
    assert_eq!(rest, "", "{text}");
    tree
}

fn eat(rest: &mut &str, token: &str) -> bool {
    rest.strip_prefix(token).inspect(|after| *rest = after).is_some()
}

fn quoted<'t>(rest: &mut &'t str) -> &'t str {
    let mut escaped = false;
    let end = rest.find(|c| {
        let ends = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    });
    let (text, after) = rest.split_at(end.expect("a closing quote"));
    *rest = &after[1..];
    text
}

/// Parses the bytes of a literal `b"…"` as a list of numbers.
fn bytes_literal(text: &str) -> Tree {
    let mut numbers = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let byte = match c {
            '\\' => match chars.next().expect("an escape") {
                'n' => b'\n',
                'r' => b'\r',
                't' => b'\t',
                '0' => 0,
                'x' => {
                    let digits: String = chars.by_ref().take(2).collect();
                    u8::from_str_radix(&digits, 16).expect("two digits")
                }
                c => c as u8,
            },
            c => c as u8,
        };
        numbers.push(Tree::Atom(byte.to_string()));
    }
    Tree::List(numbers)
}

fn parse(rest: &mut &str) -> Tree {
    if eat(rest, "b\"") {
        return bytes_literal(quoted(rest));
    }
    if eat(rest, "\"") {
        return Tree::Atom(format!("\"{}\"", quoted(rest)));
    }
    if eat(rest, "[") {
        let mut elements = Vec::new();
        while !eat(rest, "]") {
            elements.push(parse(rest));
            eat(rest, ", ");
        }
        return Tree::List(elements);
    }
    if eat(rest, "{}") {
        return Tree::List(vec![]);
    }
    let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"_-.".contains(c)).unwrap_or(rest.len());
    let (word, after) = rest.split_at(end);
    *rest = after;
    if eat(rest, "(") {
        // A newtype, or `Some`.
        let inner = parse(rest);
        assert!(eat(rest, ")"), "{rest}");
        return inner;
    }
    if eat(rest, " { ") {
        let mut fields = Vec::new();
        loop {
            let (name, after) = rest.split_once(": ").expect("a field");
            *rest = after;
            let value = if name == "acknowledge_types" { unsigned(parse(rest)) } else { parse(rest) };
            if name != "unknown_tagged_fields" {
                // `match` is a keyword, so the two sides have other names for that field of DescribeClientQuotas.
                fields.push((if name == "_match" { "name" } else { name }.to_owned(), value));
            }
            if !eat(rest, ", ") {
                assert!(eat(rest, " }"), "{rest}");
                break;
            }
        }
        // The test of the bytes checks the order of fields.
        fields.sort_by(|a, b| a.0.cmp(&b.0));
        return Tree::Fields(fields);
    }
    Tree::Atom(match word {
        "Null" => "None".to_owned(),
        // A UUID.
        word if word.len() == 36 => word.replace('-', ""),
        word => word.to_owned(),
    })
}

/// Returns the fields that the other side names differently, with their names here. A field without a name here belongs
/// to a version that only Kafka's brokers send, that Kafka has removed, or that needs two-phase commit.
fn other_names(key: ApiKey) -> &'static [(&'static str, Option<&'static str>)] {
    match key {
        ApiKey::AddPartitionsToTxn => &[
            ("transactions", None),
            ("results_by_transaction", None),
            ("error_code", None),
            ("v3_and_below_transactional_id", Some("transactional_id")),
            ("v3_and_below_producer_id", Some("producer_id")),
            ("v3_and_below_producer_epoch", Some("producer_epoch")),
            ("v3_and_below_topics", Some("topics")),
            ("results_by_topic_v3_and_below", Some("topics")),
            ("results_by_partition", Some("partitions")),
            ("partition_error_code", Some("error_code")),
        ],
        ApiKey::InitProducerId => &[
            ("enable_2_pc", None),
            ("keep_prepared_txn", None),
            ("ongoing_txn_producer_epoch", None),
            ("ongoing_txn_producer_id", None),
        ],
        ApiKey::WriteTxnMarkers => {
            &[("transaction_result", Some("committed")), ("partition_indexes", Some("partitions"))]
        }
        ApiKey::DescribeTransactions | ApiKey::ListTransactions => &[
            ("transaction_states", Some("transactions")),
            ("transaction_state", Some("state")),
            ("transaction_timeout_ms", Some("timeout_ms")),
            ("transaction_start_time_ms", Some("start_time_ms")),
            ("topic", Some("name")),
        ],
        ApiKey::ShareFetch => &[("partition_max_bytes", None)],
        _ => &[],
    }
}

/// Turns a list of `i8` into a list of the same bytes.
fn unsigned(list: Tree) -> Tree {
    match list {
        Tree::List(numbers) => Tree::List(numbers.into_iter().map(unsigned).collect()),
        Tree::Atom(text) => Tree::Atom(text.parse().map_or(text, |number: i8| number.cast_unsigned().to_string())),
        fields @ Tree::Fields(_) => fields,
    }
}

fn rename(tree: &mut Tree, names: &[(&str, Option<&str>)]) {
    match tree {
        Tree::Atom(_) => {}
        Tree::List(elements) => elements.iter_mut().for_each(|element| rename(element, names)),
        Tree::Fields(fields) => {
            fields.retain_mut(|(name, value)| {
                rename(value, names);
                let Some((_, ours)) = names.iter().find(|(theirs, _)| theirs == name) else { return true };
                ours.map(|ours| *name = ours.to_owned()).is_some()
            });
            fields.sort_by(|a, b| a.0.cmp(&b.0));
        }
    }
}

/// The functions of both sides for one direction: requests or responses.
struct Side<Ours, Theirs> {
    sample: fn(ApiKey, i16, &mut Sampler) -> Ours,
    encode: fn(&Ours, i16, &mut Vec<u8>) -> Result<(), EncodeError>,
    decode: fn(ApiKey, i16, &'static [u8]) -> Result<Ours, DecodeError>,
    their_decode: fn(TheirKey, &mut Bytes, i16) -> Theirs,
    their_encode: fn(&Theirs, i16) -> Vec<u8>,
}

fn check<Ours: Debug + PartialEq, Theirs: Debug>(side: &Side<Ours, Theirs>) {
    let base = seed();
    for &key in ApiKey::ALL {
        let theirs = TheirKey::try_from(key.to_wire()).expect("they know it");
        let known = theirs.valid_versions();
        for version in key.api().versions.clone() {
            let seed = base ^ u64::from(key.to_wire().cast_unsigned()) << 32 ^ u64::from(version.cast_unsigned()) << 16;
            for round in 0..ROUNDS {
                let context = || format!("{key:?} {version}, round {round}, OUZEL_FUZZ_SEED={base}");
                let value = (side.sample)(key, version, &mut Sampler::new(seed + round));
                let mut bytes = Vec::new();
                (side.encode)(&value, version, &mut bytes).unwrap_or_else(|e| panic!("{}: {e}", context()));
                if (known.min..=known.max).contains(&version) {
                    let mut input = Bytes::copy_from_slice(&bytes);
                    let their_value = (side.their_decode)(theirs, &mut input, version);
                    assert!(input.is_empty(), "{}: {} bytes are left", context(), input.len());
                    let mut expected = tree(&their_value);
                    rename(&mut expected, other_names(key));
                    let mut seen = tree(&value);
                    if key == ApiKey::OffsetFetch && version < 8 {
                        // We use one struct for the topics of all versions, while they have two.
                        rename(&mut seen, &[("topic_id", None)]);
                    }
                    assert_eq!(seen, expected, "{}", context());
                    assert_eq!((side.their_encode)(&their_value, version), bytes, "{}", context());
                }
                let bytes: &'static [u8] = bytes.leak();
                let decoded = (side.decode)(key, version, bytes).unwrap_or_else(|e| panic!("{}: {e}", context()));
                assert_eq!(decoded, value, "{}", context());
                let mut again = Vec::new();
                (side.encode)(&decoded, version, &mut again).expect("it was decoded");
                assert_eq!(again, bytes, "{}", context());
                if round < 4 {
                    damage(side, key, version, bytes);
                }
            }
        }
    }
}

/// Checks that every cut is an error with a position within the cut bytes, and that no other damage panics or
/// allocates.
fn damage<Ours, Theirs>(side: &Side<Ours, Theirs>, key: ApiKey, version: i16, bytes: &'static [u8]) {
    let decode = |bytes: &[u8]| {
        let bytes: &'static [u8] = bytes.to_vec().leak();
        let mut result = None;
        let taken = allocation_counter::measure(|| result = Some((side.decode)(key, version, bytes))).bytes_max;
        assert_eq!(taken, 0, "{key:?} {version}: decoding takes no memory");
        result.expect("it was run")
    };
    for cut in 0..bytes.len() {
        match decode(&bytes[..cut]) {
            Ok(_) => panic!("{key:?} {version}: cut at {cut} of {} and taken", bytes.len()),
            Err(error) => assert!(error.at <= cut, "{error} speaks of a byte past {cut}"),
        }
    }
    let error = decode(&[bytes, &[0]].concat()).err().expect("a byte too many");
    assert_eq!(error.problem, DecodeProblem::Trailing { got: 1 }, "{key:?} {version}");
    for start in 0..bytes.len() {
        for lie in [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff, 0xff, 0xff, 0xff, 0x0f], &[0xff, 0xfe], &[0x80, 0], &[0xc3]]
        {
            let mut lying = bytes.to_vec();
            let end = bytes.len().min(start + lie.len());
            lying[start..end].copy_from_slice(&lie[..end - start]);
            let _ = decode(&lying);
        }
    }
}

#[test]
fn requests_match_another_implementation() {
    check(&Side {
        sample: Request::sample,
        encode: Request::encode,
        decode: Request::decode,
        their_decode: |key, bytes, version| RequestKind::decode(key, bytes, version).expect("they read it"),
        their_encode: |value: &RequestKind, version| {
            let mut out = BytesMut::new();
            value.encode(&mut out, version).expect("they write it");
            out.to_vec()
        },
    });
}

#[test]
fn responses_match_another_implementation() {
    check(&Side {
        sample: Response::sample,
        encode: Response::encode,
        decode: Response::decode,
        their_decode: |key, bytes, version| ResponseKind::decode(key, bytes, version).expect("they read it"),
        their_encode: |value: &ResponseKind, version| {
            let mut out = BytesMut::new();
            value.encode(&mut out, version).expect("they write it");
            out.to_vec()
        },
    });
}
