//! Targets of the metadata state machine: the bytes of records and snapshots, and the effect of records and of clients'
//! commands on an image.
//!
//! After every accepted input, the image must keep its invariants, and its snapshot must be decoded to the same image.

use bytes::Buf;
use ouzel_broker_core::{Command, MetadataImage, Record, decode_entry, encode_entry};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{Incarnation, NodeId, TopicId};

use crate::oracle::{Heap, bounded, settles};

/// Memory for records. A partition takes 24 bytes for 14 bytes of input, and a record takes 144 for 19. An error quotes
/// the refused text, with escapes.
const RECORD: Heap = Heap { fixed: 16 * 1024, times: 12 };

/// Memory for a snapshot. A topic without a name takes two tree nodes, and trees are not full.
const SNAPSHOT: Heap = Heap { fixed: 32 * 1024, times: 32 };

pub(super) fn record(bytes: &[u8]) -> bool {
    settles(RECORD, bytes, decode_entry, |records, out| out.extend(encode_entry(records)))
}

pub(super) fn snapshot(bytes: &[u8]) -> bool {
    let Ok(image) = bounded(SNAPSHOT, bytes.len(), || MetadataImage::decode_snapshot(bytes)) else { return false };
    check(&image);
    // A start must be possible after every snapshot.
    let command = Command::NodeStarted { node: NodeId(0), incarnation: image.next_incarnation(NodeId(0)), shards: 2 };
    advance(&mut image.clone(), command);
    true
}

/// Applies the input of a start: a snapshot, and then records, each after a `u16` length. A snapshot without bytes is
/// the empty image.
pub(super) fn history(bytes: &[u8]) -> bool {
    let mut rest = bytes;
    let image = match take_chunk(&mut rest) {
        None => return false,
        Some([]) => Ok(MetadataImage::new()),
        Some(snapshot) => MetadataImage::decode_snapshot(snapshot),
    };
    let Ok(mut image) = image else { return false };
    let mut applied = 0;
    while let Some(record) = take_chunk(&mut rest) {
        let Ok(record) = Record::decode(record) else { break };
        let before = image.clone();
        match image.apply(&record) {
            Ok(()) => applied += 1,
            Err(_) => assert_eq!(image, before, "a record that does not fit changes nothing: {record:?}"),
        }
        image.assert_invariants();
    }
    check(&image);
    applied > 0
}

/// Applies commands of clients: bodies, each after a byte for its kind and a `u16` length. Texts have a `u16` length,
/// lists a `u32` count, and a byte says whether an optional value follows.
pub(super) fn command(bytes: &[u8]) -> bool {
    let mut image = MetadataImage::new();
    let start = Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 2 };
    advance(&mut image, start);
    let mut rest = bytes;
    let mut applied = 0;
    while let Some((kind, body)) = rest.split_first() {
        rest = body;
        let Some(body) = take_chunk(&mut rest) else { break };
        let topic_id = TopicId(u128::from(image.version().0));
        if let Some(command) = request(*kind, body, topic_id) {
            applied += usize::from(advance(&mut image, command));
        }
    }
    check(&image);
    applied > 0
}

/// Reads the body of a command.
fn request(kind: u8, mut body: &[u8], topic_id: TopicId) -> Option<Command> {
    let rest = &mut body;
    let name = text(rest)?;
    Some(match kind {
        0 => {
            // This is enough to reach the limits. More partitions would only take time.
            let partitions = rest.try_get_u32_le().ok()? % 20_000;
            let replication_factor = rest.try_get_u16_le().ok()?;
            Command::CreateTopic {
                name,
                topic_id,
                partitions,
                replication_factor,
                configs: configs(rest, text)?,
                holder: Holder::UNKNOWN,
            }
        }
        1 => {
            let partitions = optional(rest, |rest| rest.try_get_u32_le().ok())?;
            Command::AlterTopic { name, partitions, configs: configs(rest, |rest| optional(rest, text))? }
        }
        _ => Command::DeleteTopic { name },
    })
}

fn text(rest: &mut &[u8]) -> Option<String> {
    String::from_utf8(take_chunk(rest)?.to_vec()).ok()
}

fn optional<T>(rest: &mut &[u8], value: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Option<T>> {
    if rest.try_get_u8().ok()? == 0 { Some(None) } else { value(rest).map(Some) }
}

fn configs<T>(rest: &mut &[u8], value: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<(String, T)>> {
    (0..rest.try_get_u32_le().ok()?).map(|_| Some((text(rest)?, value(rest)?))).collect()
}

/// Proposes a command and applies the resulting record. The record must be readable from its bytes, and must fit.
fn advance(image: &mut MetadataImage, command: Command) -> bool {
    let Ok(record) = image.propose(command) else { return false };
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record), "what is proposed can be read back");
    let applied = image.apply(&record);
    assert_eq!(applied, Ok(()), "what is proposed fits: {record:?}");
    image.assert_invariants();
    true
}

fn check(image: &MetadataImage) {
    image.assert_invariants();
    let bytes = image.encode_snapshot();
    assert_eq!(MetadataImage::decode_snapshot(&bytes).as_ref(), Ok(image), "an image comes back from its snapshot");
}

/// Removes a chunk from the front: a `u16` length and that many bytes, or fewer at the end.
fn take_chunk<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::from(rest.try_get_u16_le().ok()?);
    let (chunk, behind) = rest.split_at_checked(length).unwrap_or((rest, &[]));
    *rest = behind;
    Some(chunk)
}
