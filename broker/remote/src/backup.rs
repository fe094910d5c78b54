//! The backup object: the metadata, and the place of every record between the tiers and the cut.
//!
//! Layout, in the encodings of the native protocol:
//!
//! | Field | Type |
//! |---|---|
//! | magic, version | `OZBACK`, u16: 1 |
//! | cluster id, number, time and expiry in ms | u128, u64, i64, i64 |
//! | fingerprint of the token | 8 hexadecimal digits; 8 zero bytes without a token |
//! | topics, partitions, packed bytes, tiered bytes | u32, u32, u64, u64 |
//! | overtaken partitions, stale partitions, coordinators that were not paused | u32, u32, u32 |
//! | CRC-32C of all bytes before it | u32; the header ends here |
//! | metadata without users, ACLs and quotas | u32 length, snapshot |
//! | partitions | u32 x partition, in the order of their ids |
//! | partition | id u64, start u64, from u64, end u64, leader epoch u32, coverage, u32 x piece |
//! | coverage | u8: 1 complete, 2 overtaken, 3 stale with an optional time i64, 4 excluded |
//! | piece | pack u128, position u32, bytes u32, CRC-32C u32, from u64, end u64 |
//! | users, ACLs and quotas | u32 length, bytes; encrypted if there is a token |
//! | CRC-32C of all bytes before it | u32 |
//!
//! Deletion must read every kept backup, also after a rotation of the token. So the rest is not encrypted.
//! The token still authenticates it, because the context of the encryption is the SHA-256 of all bytes before the
//! users.

mod carry_over;
mod groups_ahead;
pub(crate) mod omissions;
pub(crate) mod partition;
pub(crate) mod plan;
pub(crate) mod reuse;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::access::AccessChange;
use ouzel_broker_core::limits::METADATA_VERSION_MAX;
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_broker_core::{Command, MetadataError, MetadataImage};
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::PackId;
use ouzel_protocol::{ClusterId, Incarnation, NodeId, PartitionId};
use ouzel_security::{Token, sha256};

use self::omissions::Omissions;
use self::partition::{Coverage, PartitionBackup};
use crate::name::BackupLabel;

/// Largest backup object. It has room for about 20 pieces of each partition that a cluster may have.
pub const BACKUP_BYTES_MAX: usize = 256 * 1024 * 1024;

const MAGIC: &[u8] = b"OZBACK";
const VERSION: u16 = 1;
const NO_TOKEN: &[u8] = &[0; 8];

/// The first bytes of a backup object, which describe it for a list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the other fields suffice")]
pub struct BackupHeader {
    pub cluster: ClusterId,
    pub label: BackupLabel,
    /// The fingerprint of the token that decrypts the users, ACLs and quotas.
    pub token: Option<String>,
    pub topic_count: u32,
    pub partition_count: u32,
    /// The bytes that a restore downloads.
    pub packed_bytes: u64,
    /// The bytes that stay in the bucket after a restore.
    pub tiered_bytes: u64,
    pub omissions: Omissions,
}

/// A cluster at one cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The description of the backup.
    pub header: BackupHeader,
    /// The metadata without users, ACLs and quotas.
    pub image: MetadataImage,
    /// All partitions of the image, except those of `__transaction_state`.
    pub partitions: BTreeMap<PartitionId, PartitionBackup>,
    /// The users, ACLs and quotas as they are stored.
    access: Vec<u8>,
    /// The SHA-256 of the stored bytes before `access`. A later release may encode the same values differently.
    digest: [u8; 32],
}

/// The reason why a backup object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum BackupError {
    #[error("the backup is damaged: {0}")]
    Damaged(&'static str),
    #[error("the backup has format version {got}, but this binary reads version {VERSION}; use a newer ouzel")]
    Version { got: u16 },
    #[error("the backup is damaged: {0}")]
    Malformed(#[from] DecodeError),
    #[error("cannot read the backup's metadata: {0}")]
    Metadata(#[from] MetadataError),
    #[error("the backup is damaged: it is missing offsets for partition {partition}")]
    Incomplete { partition: PartitionId },
    #[error(
        "the backup needs the token {fingerprint}, without which it could be forged; pass a file with that token as \
         --token-file, or if you trust the bucket, restore all but the users and ACLs with --without-users"
    )]
    NeedsToken { fingerprint: String },
    #[error(
        "the backup is not protected by a token, so either the cluster had none yet, or it is forged; if you trust the \
         bucket, restore all but the users and ACLs with --without-users, or leave out the token"
    )]
    Unprotected,
    #[error(
        "the backup does not match its token, so someone has changed it in the bucket; find out who can write there, \
         and choose another backup with --backup"
    )]
    Forged,
}

impl BackupHeader {
    /// The size of an encoded header.
    pub const BYTES: usize = 96;

    /// Reads the first [`Self::BYTES`] of a backup object.
    ///
    /// # Errors
    /// The bytes are damaged, or a newer binary wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let bytes = Reader::new("backup", bytes).take("header", Self::BYTES)?;
        let mut reader = Reader::new("backup", bytes);
        if reader.take("magic", MAGIC.len())? != MAGIC {
            return Err(BackupError::Damaged("its magic bytes are wrong"));
        }
        match reader.read("version")? {
            VERSION => without_checksum(bytes)?,
            got => return Err(BackupError::Version { got }),
        };

        Ok(Self {
            cluster: reader.read("cluster id")?,
            label: reader.read("label")?,
            token: match reader.take("token", NO_TOKEN.len())? {
                NO_TOKEN => None,
                digits if digits.iter().all(u8::is_ascii_hexdigit) => Some(String::from_utf8_lossy(digits).into()),
                _ => return Err(BackupError::Damaged("its token fingerprint is malformed")),
            },
            topic_count: reader.read("topics")?,
            partition_count: reader.read("partitions")?,
            packed_bytes: reader.read("packed bytes")?,
            tiered_bytes: reader.read("tiered bytes")?,
            omissions: reader.read("omissions")?,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        VERSION.write(&mut out);
        (self.cluster, self.label).write(&mut out);
        out.extend_from_slice(self.token.as_ref().map_or(NO_TOKEN, String::as_bytes));
        (self.topic_count, self.partition_count).write(&mut out);
        (self.packed_bytes, self.tiered_bytes).write(&mut out);
        self.omissions.write(&mut out);
        crc32c(&out).write(&mut out);
        assert_eq!(out.len(), Self::BYTES, "a fingerprint has eight digits");
        out
    }
}

impl Backup {
    /// Creates the backup of a cluster. A token encrypts its users, ACLs and quotas, and authenticates the rest.
    /// `unpaused_count` is that of [`Omissions`].
    pub fn new(
        label: BackupLabel,
        image: &MetadataImage,
        partitions: BTreeMap<PartitionId, PartitionBackup>,
        unpaused_count: u32,
        token: Option<&Token>,
    ) -> Self {
        let included = partitions.iter().filter(|(_, one)| one.coverage != Coverage::Excluded);
        let header = BackupHeader {
            cluster: image.cluster_id().expect("a start names the cluster"),
            label,
            token: token.map(Token::fingerprint),
            topic_count: image.topics().filter(|topic| topic.name != TRANSACTIONS_TOPIC).count() as u32,
            partition_count: partitions.len() as u32,
            packed_bytes: partitions.values().flat_map(|one| &one.pieces).map(|piece| u64::from(piece.bytes)).sum(),
            tiered_bytes: included.map(|(id, _)| image.tier_or_default(*id).bytes).sum(),
            omissions: Omissions::count(partitions.values(), unpaused_count),
        };
        let (image, access) = image.with_own_settings().split_access();
        let mut backup = Self { header, image, partitions, access, digest: [0; 32] };
        backup.digest = sha256(&backup.encode_plain_part());
        if let Some(token) = token {
            backup.access = token.encrypt(&backup.digest, backup.access);
        }
        backup
    }

    /// Returns the object.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.encode_plain_part();
        write_part(&self.access, &mut out);
        crc32c(&out).write(&mut out);
        out
    }

    /// Returns the bytes that precede the users, ACLs and quotas.
    fn encode_plain_part(&self) -> Vec<u8> {
        let mut out = self.header.encode();
        write_part(&self.image.encode_snapshot(), &mut out);
        self.partitions.len().write(&mut out);
        for (id, partition) in &self.partitions {
            id.write(&mut out);
            partition.write(&mut out);
        }
        out
    }

    /// Reads an object. That needs no token, and so does not [authenticate](Self::authenticate) it.
    ///
    /// # Errors
    /// The bytes are damaged, or a newer binary wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let header = BackupHeader::decode(bytes)?;
        let mut reader = Reader::new("backup", without_checksum(bytes)?);
        reader.take("header", BackupHeader::BYTES)?;
        let image = MetadataImage::decode_snapshot(read_part(&mut reader, "metadata")?)?;
        let partitions = BTreeMap::from_iter(reader.read::<Vec<_>>("partitions")?);
        let digest = sha256(&bytes[..reader.location().1]);
        let access = read_part(&mut reader, "users, ACLs and quotas")?.to_vec();
        reader.finish()?;

        let backup = Self { header, image, partitions, access, digest };
        backup.check()?;
        Ok(backup)
    }

    /// Checks that tiers and pieces have all offsets of all partitions.
    ///
    /// # Errors
    /// The parts of the backup contradict each other.
    pub fn check(&self) -> Result<(), BackupError> {
        let mut count = 0;
        for (.., partition) in self.image.partitions().filter(|(topic, ..)| topic.name != TRANSACTIONS_TOPIC) {
            let partition = partition.partition_id;
            let tier_end = self.image.tier_or_default(partition).end;
            if !self.partitions.get(&partition).is_some_and(|one| one.is_complete(tier_end)) {
                return Err(BackupError::Incomplete { partition });
            }
            count += 1;
        }
        if count != self.partitions.len() || self.image.cluster_id() != Some(self.header.cluster) {
            return Err(BackupError::Damaged("its metadata does not match its contents"));
        }
        Ok(())
    }

    /// Checks that a cluster with one of these tokens has written the backup object, and that nobody has changed it.
    /// That covers the metadata and the list of pieces, but not the records in packs and chunks.
    ///
    /// # Errors
    /// [`BackupError::Forged`] if the backup was changed, [`BackupError::NeedsToken`] if its token is not among
    /// `tokens`, and [`BackupError::Unprotected`] if there are tokens but the backup has none.
    pub fn authenticate(&self, tokens: &[Token]) -> Result<(), BackupError> {
        self.authentic_access(tokens).map(drop)
    }

    /// Returns the whole metadata.
    ///
    /// # Errors
    /// Those of [`Self::authenticate`]. The bytes are damaged.
    pub fn image_with_access(&self, tokens: &[Token]) -> Result<MetadataImage, BackupError> {
        Ok(self.image.join_access(&self.authentic_access(tokens)?)?)
    }

    /// Returns the metadata without users, ACLs and quotas. If the cluster had a token or gets one, it enforces
    /// security from the start, so only that token gives access.
    ///
    /// # Errors
    /// [`BackupError::Forged`] if one of the tokens proves that the backup was changed.
    pub fn image_without_access(&self, tokens: &[Token]) -> Result<MetadataImage, BackupError> {
        if let Err(forged @ BackupError::Forged) = self.authenticate(tokens) {
            return Err(forged);
        }
        if self.header.token.is_none() && tokens.is_empty() {
            return Ok(self.image.split_access().0);
        }

        let mut access = Vec::new();
        vec![AccessChange::Enforce].write(&mut access);
        Ok(self.image.join_access(&access).expect("we have just encoded it"))
    }

    /// Returns the metadata of a new cluster whose only node is `node`. `image` is this backup's, with or without its
    /// users.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] if a counter is so near its limit that the node could not start or keep running.
    pub fn restored_image(
        &self,
        image: &MetadataImage,
        cluster: ClusterId,
        node: NodeId,
    ) -> Result<MetadataImage, BackupError> {
        let cuts = self.partitions.iter().map(|(id, partition)| (*id, partition.start, partition.leader_epoch));
        let restored = image.restored(cluster, node, cuts);

        let start = Command::NodeStarted { node, incarnation: Incarnation(1), shards: 1 };
        let can_run = restored.version().0 <= METADATA_VERSION_MAX.0 / 2
            && restored.propose(start).is_ok()
            && MetadataImage::decode_snapshot(&restored.encode_snapshot()).is_ok();
        if !can_run {
            return Err(BackupError::Damaged("its metadata has a version, an id or an epoch that is too high"));
        }
        Ok(restored)
    }

    /// Returns the encoded users, ACLs and quotas. Decrypting them is what authenticates the backup.
    fn authentic_access(&self, tokens: &[Token]) -> Result<Vec<u8>, BackupError> {
        let Some(fingerprint) = self.header.token.clone() else {
            // Anyone who can write to the bucket could otherwise remove the ACLs, or add a user.
            return if tokens.is_empty() { Ok(self.access.clone()) } else { Err(BackupError::Unprotected) };
        };
        let token = tokens.iter().find(|token| token.fingerprint() == fingerprint);
        let token = token.ok_or(BackupError::NeedsToken { fingerprint })?;
        token.decrypt(&self.digest, &self.access).ok_or(BackupError::Forged)
    }

    /// Returns the packs that the backup needs.
    pub fn packs(&self) -> BTreeSet<PackId> {
        let pieces = self.partitions.values().flat_map(|partition| &partition.pieces);
        pieces.filter(|piece| piece.bytes > 0).map(|piece| piece.pack).collect()
    }
}

fn write_part(part: &[u8], out: &mut Vec<u8>) {
    part.len().write(out);
    out.extend_from_slice(part);
}

fn read_part<'a>(reader: &mut Reader<'a>, what: &'static str) -> Result<&'a [u8], DecodeError> {
    let length = reader.count(what, 1, BACKUP_BYTES_MAX)?;
    reader.take(what, length)
}

/// Checks the checksum at the end of `bytes`, and returns the bytes before it.
fn without_checksum(bytes: &[u8]) -> Result<&[u8], BackupError> {
    match bytes.split_last_chunk() {
        Some((covered, checksum)) if crc32c(covered) == u32::from_le_bytes(*checksum) => Ok(covered),
        _ => Err(BackupError::Damaged("its checksum is wrong")),
    }
}
