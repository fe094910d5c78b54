//! Checks that dividing a node's memory and journal space leaves every shard enough to work with, whatever the number
//! of shards. The minimum sizes asserted here are also documented in `docs/internals/memory-and-time.md`.

use ouzel_broker_core::limits::SHARD_COUNT_MAX;

use super::*;

const KIB: usize = 1024;
const GIB: u64 = 1024 * MIB;

fn with_defaults(host: HostSize, shards: u16) -> BrokerConfig {
    BrokerConfig {
        shards,
        memory_bytes_max: host.memory_bytes_auto(shards),
        journal_bytes_max: host.journal_bytes_auto(shards),
        is_journal_auto: true,
        ..BrokerConfig::new("d")
    }
}

#[test]
fn with_the_defaults_clients_have_the_same_limits_on_every_host() {
    for (memory_bytes, disk_bytes) in [(GIB / 2, GIB), (GIB, 20 * GIB), (7_777 * MIB, 9 * GIB), (512 * GIB, 4096 * GIB)]
    {
        for shards in 1..=SHARD_COUNT_MAX {
            let config = with_defaults(HostSize { memory_bytes, disk_bytes }, shards);
            let limits = config.size_limits();
            let found = (limits.request_bytes_max, limits.batch_bytes_max, limits.remedy());
            assert_eq!(found, (100 << 20, 64 << 20, None), "{shards} shards in {memory_bytes} bytes");
            let least = |bytes: u64| bytes * u64::from(shards);
            assert!(config.memory_bytes_max <= (memory_bytes / 4 * 3).max(least(BrokerConfig::MEMORY_BYTES_MIN)));
            assert!(config.journal_bytes_max <= (disk_bytes / 4).max(least(BrokerConfig::JOURNAL_BYTES_MIN)));
            assert_sane(&config);
        }
    }
}

#[test]
fn on_a_large_host_no_shard_has_less_memory_than_one_of_two() {
    for shards in 1..=SHARD_COUNT_MAX {
        assert!(with_defaults(HostSize::UNLIMITED, shards).shard_bytes() >= 256 << 20, "{shards} shards");
    }
}

#[test]
fn sizes_that_lower_a_limit_have_a_remedy_that_works() {
    for shards in 1..=SHARD_COUNT_MAX {
        let count = u64::from(shards);
        let least = BrokerConfig {
            is_journal_auto: false,
            ..with_defaults(HostSize { memory_bytes: 0, disk_bytes: 0 }, shards)
        };
        assert_sane(&least);
        let remedy = least.size_limits().remedy().expect("the journal is small");
        assert!(remedy.contains(&format!("journal.bytes.max to auto, or to {}MiB", 256 * count)), "{remedy}");
        assert_eq!(remedy.contains("memory.bytes.max to 384MiB"), shards < 24, "{shards} shards: {remedy}");
        let memory_bytes_max = least.memory_bytes_max.max(384 * MIB);
        let mended = BrokerConfig { memory_bytes_max, journal_bytes_max: 256 * MIB * count, ..least };
        assert_eq!(mended.size_limits().remedy(), None, "{shards} shards");
    }
}

fn assert_sane(config: &BrokerConfig) {
    config.check().expect("legal");
    let store = config.store_config();
    store.assert_sane();
    let budget = config.connection_budget();
    let requests: usize = budget.bodies.iter().map(|body| body.total_bytes).sum();
    let records = budget.record_bytes + 2 * budget.reserved_record_bytes + budget.small_record_bytes;
    let connections = requests + records + budget.response_bytes + budget.session_bytes;
    // Unsent responses borrow from the cache, which never shrinks below a quarter of its size.
    assert!(budget.shared_bytes - (connections - records) >= store.cache_bytes_max / 2);
    assert!(budget.shared_bytes - connections >= store.cache_bytes_max / 4);
    assert!(budget.shared_bytes < config.shard_bytes());
    assert!(budget.bodies.is_sorted_by_key(|body| body.grant_bytes_max));
    assert!(budget.bodies.iter().all(|body| body.grant_bytes_max <= body.total_bytes));
    assert!(budget.frame_bytes_max <= budget.grant_bytes_max() + budget.pool_bytes);
    assert!(budget.pool_bytes <= budget.grant_bytes_max() * usize::from(config.shards - 1));
    let receive_bytes = usize::from(config.recv_buffer_count()) * config.recv_buffer_bytes() as usize;
    for (name, value, floor) in [
        ("largest request", budget.frame_bytes_max, 4352 * KIB),
        ("largest batch", config.size_limits().batch_bytes_max, 2048 * KIB),
        ("request without its batches", budget.outline_bytes_max(), 256 * KIB),
        ("records in responses", budget.record_bytes, 3584 * KIB),
        ("fetch sessions", budget.session_bytes, 512 * KIB),
        ("receive buffers", receive_bytes, 512 * KIB),
        ("dirty records", store.dirty_bytes_max, 8192 * KIB),
        ("cache", store.cache_bytes_max, 10_240 * KIB),
        ("keys of a compaction", store.compaction_bytes_max, 4096 * KIB),
        ("producers", store.producers_max, 2048),
        ("producers of a partition", store.producers.partition_limit(), 1536),
        ("commit", store.commit_bytes_max, 512 * KIB),
        ("open segments", store.segments_open_with(config.descriptor_needs().divide(1024, 0).segments), 2),
    ] {
        assert!(value >= floor, "{name}: {value} with {} shards", config.shards);
    }
}

#[test]
fn the_memory_that_a_refused_node_is_advised_to_set_holds_the_batch() {
    for (shards, batch_bytes) in [1, 3, 14].into_iter().flat_map(|shards| [(shards, 64 << 20), (shards, 60_000_001)]) {
        let memory_bytes_max = (crate::memory::size_limits::memory_mib_for(batch_bytes) as u64) << 20;
        let config = BrokerConfig { shards, memory_bytes_max, ..BrokerConfig::new("d") };
        assert!(config.size_limits().batch_limits().of_memory as usize >= batch_bytes, "{shards} shards");
    }
}
