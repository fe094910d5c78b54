//! Random values of every message, for tests and for the seeds of fuzzing. Owns the distribution of values: often edge
//! cases, short strings, few elements. Only in builds with the feature `samples`, and in tests. Any core.
//!
//! Data that a value borrows is leaked. This is harmless: a run creates a limited number of values and ends.

/// A generator of random values from a seed.
#[derive(Debug)]
pub struct Sampler {
    state: u64,
    flood: Option<Flood>,
    /// The number of arrays around the next value.
    depth: usize,
}

/// The plan of a message with many rows. Its values are plain, so that a broker accepts them. Nothing is leaked.
#[derive(Debug, Clone, Copy)]
pub struct Flood {
    /// Elements of each array: of the message's own arrays, of those inside them, and of all deeper ones.
    pub counts: [usize; 3],
    /// The source of all strings. Each string is a part of it, from a random position on.
    pub letters: &'static str,
    /// Length of each string in bytes, at most that of `letters`.
    pub text_bytes: usize,
    /// The value of all integers.
    pub integer: u64,
}

impl Sampler {
    /// Creates the generator for `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Sampler {
        Sampler { state: seed, flood: None, depth: 0 }
    }

    /// Creates a generator of messages with many rows. `seed` decides which values are null.
    #[must_use]
    pub fn flooding(seed: u64, flood: Flood) -> Sampler {
        Sampler { flood: Some(flood), ..Sampler::new(seed) }
    }

    /// Returns the elements of an array.
    pub(super) fn rows<T>(&mut self, mut row: impl FnMut(&mut Sampler) -> T) -> Vec<T> {
        let count = match self.flood {
            Some(flood) => flood.counts[self.depth.min(2)],
            None => self.below(4) as usize,
        };
        self.depth += 1;
        let rows = (0..count).map(|_| row(self)).collect();
        self.depth -= 1;
        rows
    }

    /// Returns a boolean. It is true in a flood, which then asks for every detail and only validates changes.
    pub(super) fn flag(&mut self) -> bool {
        self.flood.is_some() || self.below(2) == 1
    }

    /// Returns the next 64 bits (splitmix64).
    pub fn draw(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut value = self.state;
        value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    }

    /// Returns a number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end
    }

    /// Returns an integer of `bits` bits, often a small one or an edge case. The caller must cut the higher bits.
    pub(super) fn integer(&mut self, bits: u32) -> u64 {
        if let Some(flood) = self.flood {
            return flood.integer;
        }
        match self.below(8) {
            0 => 0,
            1 => u64::MAX,
            2 => (1 << (bits - 1)) - 1,
            3 => 1 << (bits - 1),
            4 | 5 => self.below(100),
            _ => self.draw(),
        }
    }

    /// Returns a short text, which is leaked.
    pub(super) fn text(&mut self) -> &'static str {
        const TEXTS: [&str; 4] = ["", "orders", "é\u{1f426}", "a.b_c-9"];
        if let Some(Flood { letters, text_bytes, .. }) = self.flood {
            let start = self.below((letters.len() - text_bytes) as u64 + 1) as usize;
            return &letters[start..start + text_bytes];
        }
        match self.below(16) {
            0..12 => {
                let digits = self.below(1000);
                let text = TEXTS[self.below(4) as usize];
                if digits.is_multiple_of(2) { text } else { format!("{text}{digits}").leak() }
            }
            // Lengths around the limit at which a varint needs a second byte.
            12 => "x".repeat(127 + self.below(3) as usize).leak(),
            _ => "group",
        }
    }
}
