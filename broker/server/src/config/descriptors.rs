//! Divides the process's open file limit among storage, peer links, the admin server and clients. Each of them gets a
//! budget of its own, so that a flood of connections cannot take the descriptors that storage and replication need
//! (`docs/design/runtime.md`). This module only does the arithmetic, and `node/open_files.rs` applies the result.

/// Descriptors of the process as a whole: the standard streams, the lock, signals, the metadata log, and the admin
/// server with its requests to other nodes.
const OF_PROCESS: usize = 32;
/// Descriptors for the bucket: a connection for each request, and some for its thread, for names and for credentials.
const OF_BUCKET: usize = ouzel_remote::REQUEST_COUNT_MAX + 32;
/// Descriptors of a shard that a start insists on, at most. A journal with more files grows to them only if the disk
/// has the space, and another check says so.
const OF_SHARD_AT_START_MAX: usize = 256;
/// Descriptors for the segments of a shard, at least.
const SEGMENTS_MIN: usize = 8;
/// Connections to a shard's peer port that have not become links yet.
const GREETINGS_MIN: usize = 4;
const GREETINGS_MAX: usize = 256;
/// Connections of the admin server, at least.
pub const ADMIN_CONNECTION_COUNT_MIN: usize = 16;
const ADMIN_CONNECTION_COUNT_MAX: usize = 128;
/// Descriptors of the listener for applications, apart from its connections: its sockets and its thread's runtime.
const OF_HTTP: usize = 8;
/// Connections of that listener, at least.
const HTTP_CONNECTION_COUNT_MIN: usize = 16;
const HTTP_CONNECTION_COUNT_MAX: usize = 1024;
/// It gets at most one connection for this much of the node's memory.
const HTTP_CONNECTION_BYTES: u64 = 512 * 1024;
/// Connections of clients, at least.
const CLIENTS_MIN: usize = 64;
/// Other nodes that a node of a cluster always keeps descriptors for.
const PEER_COUNT_MIN: usize = 2;

/// The descriptors that a node needs under any load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorNeeds {
    pub(crate) shards: usize,
    /// Descriptors of each shard: its executor, its listeners, and its files other than segments.
    pub(crate) of_shard: usize,
    /// Descriptors that the segments of a shard can use, at most.
    pub(crate) segments_max: usize,
    /// Set if the node listens for peers.
    pub(crate) has_peers: bool,
    pub(crate) has_bucket: bool,
    /// Connections that the listener for applications can use, at most. It is 0 without that listener.
    pub(crate) http_connections_max: usize,
}

/// The descriptors that each part of a node may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// Descriptors for the segments of each shard.
    pub(crate) segments: usize,
    /// Connections to each shard's peer port that have not become links yet.
    pub(crate) greetings: usize,
    /// Connections of the admin server.
    pub(crate) admin_connections: usize,
    /// Connections of the listener for applications.
    pub(crate) http_connections: usize,
    /// Connections of clients, on all ports and shards together.
    pub client_connections: usize,
}

/// Error: the limit of open files is too low for the shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the open file limit is {limit}, but at least {needed} are needed with --shards {shards}: raise it (`ulimit -n`; \
     systemd: `LimitNOFILE=1048576`), or use fewer shards"
)]
pub struct TooFewDescriptors {
    limit: u64,
    needed: usize,
    shards: usize,
}

impl DescriptorNeeds {
    /// Divides the limit of open files for a start.
    pub fn budget(self, limit: u64) -> Result<DescriptorBudget, TooFewDescriptors> {
        let least = self.divide(0, 0);
        let counted = Self { of_shard: self.of_shard.min(OF_SHARD_AT_START_MAX), ..self };
        let needed = counted.fixed(0) + least.total(self.shards);
        if limit < needed as u64 {
            return Err(TooFewDescriptors { limit, needed, shards: self.shards });
        }
        Ok(self.divide(limit, 0))
    }

    /// Divides the limit of open files, for a node with this many links to peers. Each part gets its minimum. Of the
    /// surplus, segments get half, the listener for applications an eighth, the admin port and the peer ports a
    /// sixteenth each, and clients the rest.
    pub(crate) fn divide(self, limit: u64, link_count: usize) -> DescriptorBudget {
        let rest = usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(self.fixed(link_count));
        let minima = self.shards * (SEGMENTS_MIN + GREETINGS_MIN) + ADMIN_CONNECTION_COUNT_MIN + CLIENTS_MIN;
        let http_min = HTTP_CONNECTION_COUNT_MIN.min(self.http_connections_max);
        let surplus = rest.saturating_sub(minima + http_min);
        let greetings = (GREETINGS_MIN + surplus / 16 / self.shards).min(GREETINGS_MAX);
        let others = DescriptorBudget {
            segments: (SEGMENTS_MIN + surplus / 2 / self.shards).min(self.segments_max),
            greetings: if self.has_peers { greetings } else { 0 },
            admin_connections: (ADMIN_CONNECTION_COUNT_MIN + surplus / 16).min(ADMIN_CONNECTION_COUNT_MAX),
            http_connections: (http_min + surplus / 8).min(self.http_connections_max),
            client_connections: 0,
        };
        let client_connections = rest.saturating_sub(others.total(self.shards)).max(CLIENTS_MIN);
        DescriptorBudget { client_connections, ..others }
    }

    /// Returns the descriptors that are not divided. A link has two connections, and three while one is replaced.
    fn fixed(self, link_count: usize) -> usize {
        let link_count = if self.has_peers { link_count.max(PEER_COUNT_MIN * self.shards) } else { 0 };
        let of_bucket = if self.has_bucket { OF_BUCKET } else { 0 };
        let of_http = if self.http_connections_max > 0 { OF_HTTP } else { 0 };
        OF_PROCESS + of_bucket + of_http + self.shards * self.of_shard + 3 * link_count
    }
}

impl DescriptorBudget {
    /// The budget until a shard has read the limit. A simulated node keeps it, because it needs no descriptors.
    pub(crate) const UNLIMITED: Self = Self {
        segments: usize::MAX,
        greetings: GREETINGS_MAX,
        admin_connections: ADMIN_CONNECTION_COUNT_MAX,
        http_connections: HTTP_CONNECTION_COUNT_MAX,
        client_connections: usize::MAX,
    };

    fn total(self, shards: usize) -> usize {
        shards * (self.segments + self.greetings)
            + self.admin_connections
            + self.http_connections
            + self.client_connections
    }
}

/// Returns how many connections the listener for applications may have on a node with this much memory.
pub(crate) fn http_connections_max(memory_bytes_max: u64) -> usize {
    (memory_bytes_max / HTTP_CONNECTION_BYTES).min(HTTP_CONNECTION_COUNT_MAX as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(shards: usize, has_peers: bool) -> DescriptorNeeds {
        DescriptorNeeds {
            shards,
            of_shard: 18,
            segments_max: 18_728,
            has_peers,
            has_bucket: false,
            http_connections_max: 0,
        }
    }

    fn with_http(shards: usize, memory_bytes: u64) -> DescriptorNeeds {
        DescriptorNeeds { http_connections_max: http_connections_max(memory_bytes), ..needs(shards, true) }
    }

    #[test]
    fn the_parts_never_exceed_a_limit_that_a_start_accepts() {
        for needs in (1..=64).flat_map(|shards| [needs(shards, false), needs(shards, true), with_http(shards, 1 << 30)])
        {
            for limit in (0..5_000).chain([20_000, 1 << 20, u64::MAX]) {
                let Ok(budget) = needs.budget(limit) else { continue };
                let total = needs.fixed(0) + budget.total(needs.shards);
                assert!(total as u64 <= limit, "{needs:?} take {total} of {limit}: {budget:?}");
            }
            assert!(needs.budget(4_096).is_ok(), "{needs:?}");
        }
    }

    #[test]
    fn a_limit_that_is_too_low_is_refused_with_the_number_that_is_needed() {
        let error = needs(64, false).budget(1_024).expect_err("too few");
        assert!(error.to_string().contains("is 1024, but at least 1776 are needed with --shards 64"), "{error}");
        assert!(needs(64, false).budget(1_776).is_ok());
    }

    #[test]
    fn both_descriptors_and_memory_limit_the_connections_of_applications() {
        let connections = |needs: DescriptorNeeds, limit| needs.divide(limit, 0).http_connections;
        assert_eq!(connections(needs(1, true), 1 << 20), 0);
        assert_eq!(connections(with_http(1, 1 << 30), 1 << 20), 1_024);
        assert_eq!(connections(with_http(1, 64 << 20), 1 << 20), 128);
        assert!(connections(with_http(1, 1 << 30), 1_024) < 128);
    }

    #[test]
    fn more_links_leave_less_to_clients() {
        let clients = |link_count| needs(8, true).divide(4_096, link_count).client_connections;
        assert!(clients(200) < clients(16));
    }
}
