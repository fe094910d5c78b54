//! The mark of a journal file's size: an empty file beside it, named `<slot:08x>.<bytes>.size`. Pure functions.
//!
//! A journal has no end mark, so a file that was cut short or removed would look like a journal that ends there. The
//! mark is durable after the whole file, and before its first commit. So it also covers the commits of the last
//! second, which the witness does not know yet.

/// The size that a journal file must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeMark {
    /// The number in the name of the journal file.
    pub slot: usize,
    /// The size of the journal file.
    pub bytes: u64,
}

impl SizeMark {
    /// Reads the name of a mark; `None` for other names.
    pub fn parse(name: &str) -> Option<Self> {
        let (slot, bytes) = name.strip_suffix(".size")?.split_once('.')?;
        Some(Self { slot: usize::from_str_radix(slot, 16).ok()?, bytes: bytes.parse().ok()? })
    }

    /// Returns the name of the mark.
    pub fn name(self) -> String {
        format!("{:08x}.{}.size", self.slot, self.bytes)
    }

    /// Returns the name of the journal file.
    pub fn journal_name(self) -> String {
        format!("{:08x}.journal", self.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_mark_is_read_as_one() {
        let mark = SizeMark { slot: 26, bytes: 4096 };
        assert_eq!(mark.name(), "0000001a.4096.size");
        assert_eq!(SizeMark::parse(&mark.name()), Some(mark));
        for name in ["0000001a.journal", "checkpoint.0", "0000001a.size", "x.4096.size", "1.-1.size"] {
            assert_eq!(SizeMark::parse(name), None, "{name}");
        }
    }
}
