//! A map from hashes to short byte strings, which takes six bytes for an entry besides its value. Several entries may
//! have one hash. No operation touches more than a page, so none takes longer in a large map.
//!
//! A page has the entries of a range of hashes, in any order. An entry is its hash (`u32`), the length of its value
//! (`u16`), and the value.

use std::collections::BTreeMap;
use std::ops::Bound;

const HEADER_BYTES: usize = size_of::<u32>() + size_of::<u16>();
/// Size above which a page is split.
const PAGE_BYTES_MAX: usize = 2_048;
/// Smallest step by which the memory of a page changes.
const STEP_BYTES_MIN: usize = 128;
/// Memory of a page in the tree, whose nodes may be half empty.
const SLOT_BYTES: usize = 2 * size_of::<(u32, Vec<u8>)>();

#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    /// The pages by the start of their range. None is empty.
    pages: BTreeMap<u32, Vec<u8>>,
    bytes: usize,
}

impl Pages {
    /// Returns the memory of the map.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the values with this hash.
    pub(super) fn get(&self, hash: u32) -> impl Iterator<Item = &[u8]> {
        entries(self.page_of(hash).1).filter(move |(own, _)| *own == hash).map(|(_, value)| value)
    }

    /// Returns the values from a hash to the end of its page, and the hash with which the next page starts.
    pub(super) fn rest_of_page(&self, from: u32) -> (impl Iterator<Item = &[u8]>, Option<u32>) {
        let values = entries(self.page_of(from).1).filter(move |(hash, _)| *hash >= from).map(|(_, value)| value);
        let next = self.pages.range((Bound::Excluded(from), Bound::Unbounded)).next();
        (values, next.map(|(start, _)| *start))
    }

    pub(super) fn insert(&mut self, hash: u32, value: &[u8]) {
        let (start, mut page) = self.take_page(hash);
        let length = page.len() + HEADER_BYTES + value.len();
        fit(&mut page, length);
        push(&mut page, hash, value);
        if length <= PAGE_BYTES_MAX {
            return self.put_page(start, page);
        }

        let mut hashes: Vec<u32> = entries(&page).map(|(hash, _)| hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let middle = hashes[hashes.len() / 2];
        let mut lower = Vec::new();
        let mut upper = Vec::new();
        for (hash, value) in entries(&page) {
            push(if hash < middle { &mut lower } else { &mut upper }, hash, value);
        }
        self.put_page(start, lower);
        self.put_page(middle, upper);
    }

    /// Removes one entry with this hash and this value. The entry must exist.
    pub(super) fn remove(&mut self, hash: u32, value: &[u8]) {
        let (start, mut page) = self.take_page(hash);
        let before = entries(&page).take_while(|entry| *entry != (hash, value));
        let at: usize = before.map(|(_, value)| HEADER_BYTES + value.len()).sum();
        page.drain(at..at + HEADER_BYTES + value.len());
        self.put_page(start, page);
    }

    /// Returns the page whose range has a hash, with the start of that range.
    fn page_of(&self, hash: u32) -> (u32, &[u8]) {
        self.pages.range(..=hash).next_back().map(|(start, page)| (*start, page.as_slice())).unwrap_or_default()
    }

    fn take_page(&mut self, hash: u32) -> (u32, Vec<u8>) {
        let start = self.page_of(hash).0;
        let page = self.pages.remove(&start);
        self.bytes -= page.as_ref().map_or(0, |page| SLOT_BYTES + page.capacity());
        (start, page.unwrap_or_default())
    }

    fn put_page(&mut self, start: u32, mut page: Vec<u8>) {
        let length = page.len();
        if length > 0 {
            fit(&mut page, length);
            self.bytes += SLOT_BYTES + page.capacity();
            self.pages.insert(start, page);
        }
    }
}

/// Gives a page the memory for `length` bytes. The allocator has four sizes for each power of two, so it adds nothing.
fn fit(page: &mut Vec<u8>, length: usize) {
    let capacity = length.next_multiple_of((length.next_power_of_two() / 8).max(STEP_BYTES_MIN));
    if capacity != page.capacity() {
        // An allocation that shrinks in place would keep its memory.
        let mut fitted = Vec::with_capacity(capacity);
        fitted.extend_from_slice(page);
        *page = fitted;
    }
}

fn push(page: &mut Vec<u8>, hash: u32, value: &[u8]) {
    page.extend_from_slice(&hash.to_le_bytes());
    page.extend_from_slice(&u16::try_from(value.len()).expect("a value is short").to_le_bytes());
    page.extend_from_slice(value);
}

fn entries(mut page: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        let (hash, rest) = page.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_at(u16::from_le_bytes(*length).into());
        page = rest;
        Some((u32::from_le_bytes(*hash), value))
    })
}
