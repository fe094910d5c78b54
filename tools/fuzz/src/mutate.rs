//! Mutations: they turn an input of the corpus into one that nobody wrote.
//!
//! All random choices come from the caller's generator, so a seed always gives the same inputs. This module knows no
//! format, and finds the positions of lengths by trying. In a text, it mostly exchanges whole words and brackets,
//! because random bytes would rarely get past its syntax. Runs on any thread.

use std::ops::Range;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// Largest input that a mutation creates, in bytes.
pub const INPUT_BYTES_MAX: usize = 64 * 1024;

/// Words at the edges of the types that a text may have.
const EDGE_WORDS: [&str; 12] =
    ["", "0", "-1", "0.5", "1e308", "1e-400", "2147483648", "18446744073709551616", "null", "true", "[]", "{}"];

/// Damages `input` in one to five ways. A splice may take bytes from `other`.
pub fn mutate(rng: &mut SmallRng, input: &[u8], other: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    if is_text(input) && rng.random_ratio(3, 4) {
        (0..rng.random_range(1..=2)).for_each(|_| exchange(rng, &mut bytes, other));
    } else {
        (0..rng.random_range(1..=5)).for_each(|_| once(rng, &mut bytes, other));
    }
    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| !text.is_empty() && text.chars().all(|one| one == '\n' || !one.is_control()))
}

/// Replaces a word or a pair of brackets with another one from this input or from `other`, or with an edge case.
fn exchange(rng: &mut SmallRng, bytes: &mut Vec<u8>, other: &[u8]) {
    let source = if rng.random() { other.to_vec() } else { bytes.clone() };
    let find = if rng.random_ratio(2, 3) { words } else { brackets };
    let Some(old) = find(bytes).choose(rng).cloned() else { return };
    let new = match find(&source).choose(rng) {
        Some(range) if rng.random_ratio(3, 4) => &source[range.clone()],
        _ => EDGE_WORDS[rng.random_range(0..EDGE_WORDS.len())].as_bytes(),
    };
    bytes.splice(old, new.iter().copied());
}

fn words(text: &[u8]) -> Vec<Range<usize>> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.$#/".contains(byte);
    let mut words = Vec::new();
    let mut start = 0;
    for run in text.chunk_by(|one, next| is_letter(one) == is_letter(next)) {
        if is_letter(&run[0]) {
            words.push(start..start + run.len());
        }
        start += run.len();
    }
    words
}

/// Returns every range from an opening bracket to its closing one.
fn brackets(text: &[u8]) -> Vec<Range<usize>> {
    let mut open = Vec::new();
    let mut pairs = Vec::new();
    for (at, byte) in text.iter().enumerate() {
        match byte {
            b'{' | b'[' => open.push(at),
            b'}' | b']' => pairs.extend(open.pop().map(|start| start..at + 1)),
            _ => {}
        }
    }
    pairs
}

fn once(rng: &mut SmallRng, bytes: &mut Vec<u8>, other: &[u8]) {
    match rng.random_range(0..10) {
        0 | 1 => flip_bit(rng, bytes),
        2 => set_byte(rng, bytes),
        3..=5 => set_number(rng, bytes),
        6 => bytes.truncate(rng.random_range(0..=bytes.len())),
        7 => remove(rng, bytes),
        8 => insert(rng, bytes),
        _ => splice(rng, bytes, other),
    }
}

fn flip_bit(rng: &mut SmallRng, bytes: &mut [u8]) {
    let at = position(rng, bytes.len());
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << rng.random_range(0..8);
    }
}

fn set_byte(rng: &mut SmallRng, bytes: &mut [u8]) {
    let at = position(rng, bytes.len());
    if let Some(byte) = bytes.get_mut(at) {
        *byte = rng.random();
    }
}

/// Overwrites a position where a length or a count may be. The number has 1, 2, 4 or 8 bytes in either byte order. It
/// is an extreme value, a power of two, a small number, or near the length of the input.
fn set_number(rng: &mut SmallRng, bytes: &mut [u8]) {
    let width = [1, 2, 4, 4, 8][rng.random_range(0..5usize)];
    let bits = 8 * width as u32;
    let all = u64::MAX >> (64 - bits);
    let number = match rng.random_range(0..8) {
        0 => 0,
        1 => all,
        2 => all >> 1,
        3 => (all >> 1) + 1,
        4 => all - 1,
        5 => 1 << rng.random_range(0..bits),
        6 => (bytes.len() as u64).wrapping_add(rng.random_range(0..5)).wrapping_sub(2),
        _ => rng.random_range(0..=16),
    };
    let at = position(rng, bytes.len());
    let Some(field) = bytes.get_mut(at..).and_then(|rest| rest.get_mut(..width)) else { return };
    match rng.random() {
        true => field.copy_from_slice(&number.to_le_bytes()[..width]),
        false => field.copy_from_slice(&number.to_be_bytes()[8 - width..]),
    }
}

fn remove(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let from = position(rng, bytes.len());
    let to = bytes.len().min(from + length(rng));
    bytes.drain(from..to);
}

fn insert(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let at = rng.random_range(0..=bytes.len());
    let fill: u8 = [0, 0xff, rng.random()][rng.random_range(0..3usize)];
    let added = vec![fill; length(rng)];
    bytes.splice(at..at, added);
}

/// Takes a piece of another input, or of this one, and inserts it or overwrites bytes with it.
fn splice(rng: &mut SmallRng, bytes: &mut Vec<u8>, other: &[u8]) {
    let source = if rng.random() { other.to_vec() } else { bytes.clone() };
    let from = position(rng, source.len());
    let piece = source.get(from..source.len().min(from + length(rng))).unwrap_or_default();
    let at = rng.random_range(0..=bytes.len());
    let over = if rng.random() { bytes.len().min(at + piece.len()) } else { at };
    bytes.splice(at..over, piece.iter().copied());
}

/// Returns a random position. It is more often near the start, where headers are.
fn position(rng: &mut SmallRng, length: usize) -> usize {
    let end = if rng.random_ratio(1, 3) { length.min(64) } else { length };
    if end == 0 { 0 } else { rng.random_range(0..end) }
}

/// Returns the number of bytes to add, remove or copy. It is usually small.
fn length(rng: &mut SmallRng) -> usize {
    match rng.random_range(0..8) {
        0..=4 => rng.random_range(1..=8),
        5 | 6 => rng.random_range(1..=64),
        _ => rng.random_range(1..=4096),
    }
}
