//! Seeds of the records that groups store: a few of every kind, including a tombstone. Also seeds of assignments.

use ouzel_protocol::kafka::StoredGroupRecord;
use ouzel_protocol::kafka::sample::Sampler;

/// Number of records of each kind.
const DRAWS: usize = 3;

/// Largest seed, in bytes.
const SEED_BYTES_MAX: usize = 600;

/// An assignment of one topic with two partitions, and user data, as a group's leader writes it for a member.
const ASSIGNMENT: &[u8] =
    b"\x00\x01\x00\x00\x00\x01\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x01u";
/// An assignment without partitions.
const ASSIGNMENT_OF_NOTHING: &[u8] = b"\x00\x00\x00\x00\x00\x00\xff\xff\xff\xff";

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let drawn = |kind: i16| (0..).filter_map(move |draw| record(kind, draw)).take(DRAWS);
    if target == "group-assignment" {
        return Some(vec![ASSIGNMENT.to_vec(), ASSIGNMENT_OF_NOTHING.to_vec()]);
    }
    (target == "group-record").then(|| StoredGroupRecord::KINDS.iter().flat_map(|&kind| drawn(kind)).collect())
}

/// Returns the record of a draw, unless it is too long.
fn record(kind: i16, draw: u64) -> Option<Vec<u8>> {
    let record = StoredGroupRecord::sample(kind, &mut Sampler::new(u64::from(kind.unsigned_abs()) << 32 | draw));
    let mut out = Vec::new();
    let mut key = Vec::new();
    record.encode_key(&mut key).expect("short names");
    out.push(u8::try_from(key.len()).ok()?);
    out.append(&mut key);
    record.encode_value(&mut out).expect("short names");
    (out.len() <= SEED_BYTES_MAX).then_some(out)
}
