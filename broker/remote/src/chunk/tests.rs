use std::cell::Cell;

use bytes::Bytes;
use futures_util::FutureExt;
use ouzel_broker_core::{ChunkEntry, ChunkId};
use ouzel_protocol::batch::{attributes, with_attributes};
use ouzel_protocol::{
    AbortedRange, BatchBuilder, BatchFilter, ClusterId, Codec, Dialect, LeaderEpoch, Marker, Offset, Outcome,
    PartitionId, ProducerId, ProducerIdentity, batches, parse_header, patched_prefix,
};

use crate::{Block, ChunkFault, ChunkReader, ChunkWriter, Manifest, ManifestWalk, MemoryBucket, Span};

const PARTITION: PartitionId = PartitionId(3);

/// The chunks of one partition.
#[derive(Default)]
struct Fixture {
    bucket: MemoryBucket,
    chunks: Vec<ChunkEntry>,
    manifest: Manifest,
}

impl Fixture {
    fn reader(&self) -> ChunkReader<'_> {
        ChunkReader::new(&self.bucket, ClusterId(1), PARTITION)
    }

    fn end(&self) -> Offset {
        self.chunks.last().map_or(Offset::ZERO, |chunk| chunk.end)
    }

    /// Uploads one chunk with the batches that fit.
    fn upload(&mut self, bytes_max: usize, read: &[u8], end: u64, aborted: Vec<AbortedRange>) -> ChunkEntry {
        let mut writer = ChunkWriter::new(PARTITION, self.end(), bytes_max);
        writer.push(read, Offset(end), aborted);
        let id = self.manifest.next_id(0, self.bucket.names().len() as u64 + 1);
        let chunk = writer.finish(id, 0, self.manifest.clone());
        self.bucket.insert(self.reader().name(&chunk.entry), chunk.parts.concat().into());
        self.manifest = chunk.manifest;
        self.chunks.push(chunk.entry);
        chunk.entry
    }

    fn block_at(&self, offset: Offset) -> Block {
        let chunk = self.chunks.iter().find(|chunk| offset < chunk.end).unwrap();
        let footer = done(self.reader().footer(chunk)).unwrap();
        let entry = footer.blocks().iter().find(|block| block.offsets.contains(&offset)).unwrap();
        Block::new(entry.clone(), done(self.reader().get(chunk, entry.range())).unwrap()).unwrap()
    }

    fn walk(&self, from: u64, mut is_wanted: impl FnMut(&Span) -> bool) -> Vec<ChunkEntry> {
        let mut walk = ManifestWalk::new(*self.chunks.last().unwrap(), Offset(from));
        std::iter::from_fn(|| done(self.reader().next(&mut walk, &mut is_wanted)).unwrap()).collect()
    }
}

fn done<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("the bucket is in memory")
}

/// Returns a marker, or else one record of a transaction. The timestamp is the offset.
fn batch(offset: u64, producer: i64, outcome: Option<Outcome>) -> Vec<u8> {
    let timestamp = offset.cast_signed();
    let (header, mut batch) = if let Some(outcome) = outcome {
        let producer = ProducerIdentity::from_wire(producer, 0).unwrap();
        Marker { producer, outcome, number: None }.to_batch(LeaderEpoch(0), timestamp)
    } else {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.push(timestamp, None, Some(b"v"), &[]);
        builder.set_producer(producer, 0, 0);
        let mut batch = builder.build().unwrap();
        (with_attributes(&parse_header(&batch).unwrap(), &mut batch, attributes::TRANSACTIONAL), batch)
    };
    batch[..16].copy_from_slice(&patched_prefix(&header, Offset(offset), LeaderEpoch(1)));
    batch
}

/// Returns a tier with one chunk for each offset, and pages of four.
fn tier_of(count: u64) -> Fixture {
    let mut fixture = Fixture::default();
    (0..count).for_each(|offset| _ = fixture.upload(1, &batch(offset, 1, None), offset + 1, Vec::new()));
    fixture
}

#[test]
fn a_read_from_any_offset_hides_exactly_the_aborted_batches() {
    // Two producers take turns. Each transaction has two batches and a marker, and two of three abort.
    let first_of = |offset: u64| offset / 6 * 6 + offset % 2;
    let aborts = |offset: u64| !(offset / 6 + offset % 2).is_multiple_of(3);
    let marker = |offset| (offset % 6 >= 4).then(|| if aborts(offset) { Outcome::Abort } else { Outcome::Commit });
    let log = Vec::from_iter((0..120).map(|offset| batch(offset, (offset % 2).cast_signed(), marker(offset))));

    for chunk_bytes in [1, 500, 4_000, 100_000] {
        let mut fixture = Fixture::default();
        while let Offset(from @ ..120) = fixture.end() {
            let markers = (from..120).filter(|offset| marker(*offset) == Some(Outcome::Abort));
            let aborted =
                markers.map(|at| AbortedRange { producer: ProducerId(at % 2), first_offset: Offset(first_of(at)) });
            fixture.upload(chunk_bytes, &log[from as usize..].concat(), 120, aborted.collect());
        }

        for (from, bytes_max) in (0..120).flat_map(|from| [(from, 0), (from, 700), (from, usize::MAX)]) {
            let block = fixture.block_at(Offset(from));
            let (read, end) = block.read(Offset(from)..Offset::MAX, bytes_max, true);
            assert!(end.0 > from && read == log[from as usize..end.0 as usize].concat());

            let mut filter = BatchFilter::new(block.aborted(Offset(from)..end));
            for (header, _) in batches(&read).flatten() {
                let offset = header.base_offset.0;
                assert_eq!(filter.admits(&header), marker(offset).is_none() && !aborts(offset), "{offset} from {from}");
            }
        }
    }
}

#[test]
fn a_read_in_a_gap_finds_the_next_batch_or_a_placeholder() {
    let mut fixture = Fixture::default();
    fixture.upload(4_000, &batch(5, 1, None), 9, Vec::new());
    let read = |from| fixture.block_at(Offset(from)).read(Offset(from)..Offset::MAX, 0, true).0;
    let headers = [0, 7].map(|from| parse_header(&read(from)).unwrap());
    assert_eq!(headers.map(|header| (header.end_offset().0, header.is_placeholder())), [(6, false), (9, true)]);
}

#[test]
fn a_walk_from_any_offset_finds_and_sums_exactly_the_later_chunks() {
    let fixture = tier_of(90);
    for from in 0..=90 {
        let later = &fixture.chunks[from as usize..];
        assert_eq!(fixture.walk(from, |_| true), later);
        assert_eq!(fixture.walk(0, |span| span.max_timestamp >= from.cast_signed()), later);

        let mut bytes = 0;
        fixture.walk(from, |span| {
            bytes += span.bytes;
            false
        });
        assert_eq!(bytes, later.iter().map(|chunk| u64::from(chunk.footer_position)).sum::<u64>());
    }
}

#[test]
fn a_lookup_reads_one_footer_for_each_level() {
    let fixture = tier_of(256);
    for from in 0..256 {
        let count = Cell::new(0);
        let footer_of = |chunk| {
            count.set(count.get() + 1);
            std::future::ready(done(fixture.reader().footer(&chunk)))
        };
        let mut walk = ManifestWalk::new(fixture.chunks[255], Offset(from));
        let found = done(fixture.reader().next_with(&mut walk, |_| true, footer_of)).unwrap();
        assert!(found.unwrap().base == Offset(from) && count.get() <= 4, "{from}: {count:?}");
    }
}

#[test]
fn a_walk_needs_no_chunk_below_the_start() {
    let mut fixture = tier_of(1);
    for offset in 1..150 {
        let start = offset / 3;
        fixture.manifest = fixture.manifest.since(Offset(start));
        fixture.upload(1, &batch(offset, 1, None), offset + 1, Vec::new());
        let (deleted, kept) = fixture.chunks.split_at(start as usize);
        deleted.iter().for_each(|chunk| drop(fixture.bucket.remove(fixture.reader().name(chunk))));
        assert_eq!(fixture.walk(start, |_| true), kept);
    }
}

#[test]
fn a_lost_chunk_hides_no_other_one() {
    let fixture = tier_of(70);
    for chunk in &fixture.chunks {
        let name = fixture.reader().name(chunk);
        let object = fixture.bucket.remove(name).unwrap();
        assert_eq!(fixture.walk(0, |_| true), fixture.chunks, "{name}");
        fixture.bucket.insert(name, object);
    }
}

#[test]
fn a_tier_grows_behind_a_lost_chunk_that_may_come_back() {
    for count in 2..24 {
        let mut fixture = tier_of(count);
        let lost = *fixture.chunks.last().unwrap();
        let name = fixture.reader().name(&lost);
        let object = fixture.bucket.remove(name).unwrap();
        let error = fixture.reader().error(&lost, ChunkFault::Missing);
        fixture.manifest = done(fixture.reader().salvage(&lost, error)).unwrap();
        (count..40).for_each(|offset| _ = fixture.upload(1, &batch(offset, 1, None), offset + 1, Vec::new()));

        assert_eq!(fixture.walk(0, |_| true), fixture.chunks);
        fixture.bucket.insert(name, object);
        assert_eq!(fixture.walk(0, |_| true), fixture.chunks);
    }
}

#[test]
fn an_upload_that_has_lost_its_race_is_not_taken_for_the_chunk_before() {
    let mut fixture = Fixture { bucket: tier_of(1).bucket, ..Fixture::default() };
    let [_, lost] = [0, 1].map(|offset| fixture.upload(1, &batch(offset, 2, None), offset + 1, Vec::new()));
    fixture.bucket.remove(fixture.reader().name(&lost));
    assert_eq!(fixture.walk(0, |_| true), fixture.chunks);
}

#[test]
fn any_flipped_byte_and_any_cut_is_damage() {
    let mut fixture = tier_of(5);
    let chunk = fixture.upload(1_000, &batch(5, 1, Some(Outcome::Abort)), 9, Vec::new());
    let name = fixture.reader().name(&chunk);
    done(fixture.reader().verify(&chunk)).unwrap();

    let sound = fixture.bucket.remove(name).unwrap();
    assert!(matches!(done(fixture.reader().verify(&chunk)).unwrap_err().fault, ChunkFault::Missing));
    for at in 0..sound.len() {
        let mut flipped = sound.to_vec();
        flipped[at] ^= 1;
        for damaged in [Bytes::from(flipped), sound.slice(..at)] {
            fixture.bucket.insert(name, damaged);
            assert!(done(fixture.reader().verify(&chunk)).unwrap_err().is_damage(), "byte {at}");
        }
    }
}

#[test]
fn the_object_of_another_chunk_with_the_same_offsets_is_damage() {
    let fixture = tier_of(1);
    let reader = fixture.reader();
    let other = ChunkEntry { id: ChunkId(7), ..fixture.chunks[0] };
    fixture.bucket.insert(reader.name(&other), fixture.bucket.object(reader.name(&fixture.chunks[0])).unwrap());
    assert!(done(reader.verify(&other)).unwrap_err().to_string().ends_with("its footer belongs to another chunk"));
}
