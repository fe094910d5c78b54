//! A broker's checks of the records in a Produce request. Owns the rules that only Kafka's protocol has; `batch` owns
//! those of all batches. Never reads records. Any core.

use crate::batch::{BatchError, BatchHeader, Magic, check_produced};
use crate::codec::Codec;

/// The first version of Produce that allows zstd (KIP-110).
const ZSTD_FROM: i16 = 7;

/// The first version of Produce that has batches of magic 2.
const MAGIC_2_FROM: i16 = 3;

/// Reason why records cannot be appended. The client is at fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum RecordsError {
    #[error("a partition needs exactly one batch, got none")]
    Missing,
    #[error("a partition needs exactly one batch, got more: the first has {first_bytes} of {got} bytes")]
    Several { first_bytes: usize, got: usize },
    #[error("a Kafka batch's magic byte must be 2, got {got}")]
    Magic { got: u8 },
    #[error("batches with magic 2 require Produce version {MAGIC_2_FROM} or later, got version {version}")]
    Version { version: i16 },
    #[error("zstd requires Produce version {ZSTD_FROM} or later, got version {version}")]
    Zstd { version: i16 },
    /// The batch, or one of its records, breaks a rule for all batches.
    #[error(transparent)]
    Batch(#[from] BatchError),
}

/// Checks the records for one partition in a Produce request of this version. They must be exactly one batch of magic 2
/// that passes [`check_produced`]. [`Inspector`](crate::records::Inspector) checks the content of the records.
///
/// Allocates nothing. Reads every byte once for the CRC.
///
/// # Errors
/// The client broke a rule. The error names it.
pub fn check_records(records: Option<&[u8]>, version: i16) -> Result<BatchHeader, RecordsError> {
    if version < MAGIC_2_FROM {
        return Err(RecordsError::Version { version });
    }
    let bytes = records.filter(|bytes| !bytes.is_empty()).ok_or(RecordsError::Missing)?;
    let header = check_produced(bytes).map_err(|error| match error {
        BatchError::TrailingBytes { expected, got } => RecordsError::Several { first_bytes: expected, got },
        BatchError::UnknownMagic { got } => RecordsError::Magic { got },
        error => RecordsError::Batch(error),
    })?;
    if header.magic != Magic::Kafka2 {
        return Err(RecordsError::Magic { got: header.magic as u8 });
    }
    match header.codec().map_err(BatchError::Codec)? {
        Codec::Zstd if version < ZSTD_FROM => Err(RecordsError::Zstd { version }),
        _ => Ok(header),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{BatchBuilder, Dialect};

    fn batch(dialect: Dialect, codec: Codec) -> Vec<u8> {
        let mut builder = BatchBuilder::new(dialect, codec, None);
        // The values are long enough for compression to pay off.
        for value in [&[1; 300][..], &[2; 300], &[3; 300]] {
            builder.push(1000, Some(b"key"), Some(value), &[]);
        }
        builder.build().unwrap()
    }

    #[test]
    fn exactly_one_batch_of_magic_2_is_accepted() {
        let one = batch(Dialect::Kafka2, Codec::None);
        assert_eq!(check_records(Some(&one), 3).map(|header| header.record_count), Ok(3));
        assert_eq!(check_records(None, 9), Err(RecordsError::Missing));
        assert_eq!(check_records(Some(&[]), 9), Err(RecordsError::Missing));
        assert_eq!(check_records(Some(&one), 2), Err(RecordsError::Version { version: 2 }));
        let two = [&one[..], &one].concat();
        let several = RecordsError::Several { first_bytes: one.len(), got: two.len() };
        assert_eq!(check_records(Some(&two), 9), Err(several));
        let native = batch(Dialect::Native, Codec::None);
        assert_eq!(check_records(Some(&native), 9), Err(RecordsError::Magic { got: 79 }));
        for magic in [0, 1, 3] {
            let mut old = one.clone();
            old[16] = magic;
            assert_eq!(check_records(Some(&old), 9), Err(RecordsError::Magic { got: magic }));
        }
    }

    #[test]
    fn zstd_needs_version_7() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let bytes = batch(Dialect::Kafka2, codec);
            assert!(check_records(Some(&bytes), 7).is_ok());
            let expected = (codec == Codec::Zstd).then_some(RecordsError::Zstd { version: 6 });
            assert_eq!(check_records(Some(&bytes), 6).err(), expected);
        }
    }
}
