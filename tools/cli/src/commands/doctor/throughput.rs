//! The writes and the bytes that the device takes in a second, and whether they suffice for the shards that share it.

use ouzel_protocol::units::counted;

use super::finding::Finding;
use crate::units::human_bytes;

/// Writes a second for each shard. With fewer, the commits of a busy shard are more than 2 ms apart.
const SHARD_WRITES_MIN: u64 = 700;

pub(super) fn look(writes_per_second: u64, bytes_per_second: u64, shards: u16) -> Finding {
    let check = "disk throughput";
    let seen = format!("{writes_per_second} write IOPS, {}/s", human_bytes(bytes_per_second));
    let wanted = SHARD_WRITES_MIN * u64::from(shards);
    if writes_per_second >= wanted {
        return Finding::good(check, seen);
    }

    let fewer = (writes_per_second / SHARD_WRITES_MIN).max(1);
    let alternative = if shards > 1 { format!(", or start with --shards {fewer}") } else { String::new() };
    Finding::warning(
        check,
        format!(
            "{seen}; that is too few IOPS for {}, so small batches will see higher latency",
            counted(shards, "shard")
        ),
        format!("provision at least {wanted} IOPS for the volume{alternative}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_basic_cloud_volume_suffices_for_four_shards() {
        assert_eq!(look(3_000, 125 << 20, 4).remedy, None);

        let crowded = look(3_000, 125 << 20, 16);
        assert!(crowded.seen.starts_with("3000 write IOPS, 125.0 MiB/s; that is too few IOPS for 16 shards"));
        assert!(crowded.remedy.is_some_and(|remedy| remedy.ends_with("--shards 4")));
    }
}
