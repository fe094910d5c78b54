//! The columns of the four lists, and how their numbers are formatted.

use ouzel_admin_api::{Connection, Jobs};

use super::grid::{Cell, Column, ColumnKind, Grid};
use super::picture::{GroupRow, ShardRow, TopSnapshot, TopicRow};
use crate::units::{human_age, human_bytes, human_rate};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tab {
    Shards,
    Topics,
    Groups,
    Connections,
}

impl Tab {
    pub(super) const ALL: [Tab; 4] = [Tab::Shards, Tab::Topics, Tab::Groups, Tab::Connections];

    pub(super) fn title(self) -> &'static str {
        match self {
            Tab::Shards => "Shards",
            Tab::Topics => "Topics",
            Tab::Groups => "Groups",
            Tab::Connections => "Connections",
        }
    }

    pub(super) fn index(self) -> usize {
        self as usize
    }

    /// Returns the number of rows. Connections are counted even if they are not listed.
    pub(super) fn row_count(self, picture: &TopSnapshot) -> u64 {
        match self {
            Tab::Shards => picture.shards.len() as u64,
            Tab::Topics => picture.topics.len() as u64,
            Tab::Groups => picture.groups.len() as u64,
            Tab::Connections => picture.overview.connection_count,
        }
    }

    pub(super) fn grid(self, picture: &TopSnapshot) -> Grid {
        match self {
            Tab::Shards => grid(&SHARDS, &picture.shards),
            Tab::Topics => grid(&TOPICS, &picture.topics),
            Tab::Groups if picture.groups.iter().any(|group| group.jobs.is_some()) => {
                grid(&[&GROUPS[..], &QUEUES].concat(), &picture.groups)
            }
            Tab::Groups => grid(&GROUPS, &picture.groups),
            Tab::Connections => grid(&CONNECTIONS, picture.connections.iter().flatten()),
        }
    }
}

/// A column, and its cell for a row.
type ColumnSpec<Row> = (Column, fn(&Row) -> Cell);

fn grid<'a, Row: 'a>(columns: &[ColumnSpec<Row>], rows: impl IntoIterator<Item = &'a Row>) -> Grid {
    Grid {
        columns: columns.iter().map(|(column, _)| *column).collect(),
        rows: rows.into_iter().map(|row| columns.iter().map(|(_, cell)| cell(row)).collect()).collect(),
    }
}

const fn words(name: &'static str, rank: u8) -> Column {
    Column { name, kind: ColumnKind::Text, rank }
}

const fn number(name: &'static str, rank: u8) -> Column {
    Column { name, kind: ColumnKind::Number, rank }
}

static SHARDS: [ColumnSpec<ShardRow>; 14] = [
    // Numbers are sorted from the largest, but shards from the first, so their sort key is negative.
    (number("shard", 0), |row| Cell::number(Some(-f64::from(row.shard)), |_| row.shard.to_string())),
    (words("state", 0), |row| Cell::text(row.state.as_str())),
    (number("busy", 0), |row| share(row.busy_ratio)),
    (number("payload/s", 1), |row| bytes_rate(row.payload_bytes_per_s)),
    (number("commits/s", 3), |row| rate(row.commits_per_s)),
    (number("queued", 1), |row| count(row.queued)),
    (number("in flight", 2), |row| count(row.requests_in_flight)),
    (number("journal", 1), |row| share(Some(row.journal_ratio))),
    (number("dirty", 3), |row| bytes(Some(row.dirty_bytes))),
    (number("cache", 2), |row| bytes(Some(row.cache_bytes))),
    (number("hits", 3), |row| share(row.cache_hit_ratio)),
    (number("buffers", 6), |row| bytes(Some(row.connection_bytes))),
    (number("partitions", 4), |row| count(row.partitions)),
    (number("connections", 5), |row| count(row.connections)),
];

static TOPICS: [ColumnSpec<TopicRow>; 6] = [
    (words("topic", 0), |row| Cell::text(row.topic.as_str())),
    (number("partitions", 2), |row| count(row.partitions)),
    (number("in/s", 0), |row| bytes_rate(row.bytes_in_per_s)),
    (number("records/s", 3), |row| rate(row.records_in_per_s)),
    (number("out/s", 0), |row| bytes_rate(row.bytes_out_per_s)),
    (number("size", 1), |row| bytes(row.stored_bytes)),
];

static GROUPS: [ColumnSpec<GroupRow>; 7] = [
    (words("group", 0), |row| Cell::text(row.group.as_str())),
    (words("kind", 2), |row| Cell::text(row.kind.as_str())),
    (words("state", 1), |row| Cell::text(row.state.as_str())),
    (number("members", 1), |row| count(row.members)),
    (number("lag", 0), |row| Cell::number(row.lag, |lag| lag.to_string())),
    (number("behind", 1), |row| Cell::number(row.lag_seconds, |seconds| human_age((seconds * 1e3) as u64))),
    (number("lag change/s", 0), |row| {
        Cell::number(row.lag_per_s, |change| match change {
            0.0 => "0".to_string(),
            change if change > 0.0 => format!("+{}", human_rate(change)),
            change => format!("-{}", human_rate(-change)),
        })
    }),
];

/// The further columns of groups, if one of them is a share group.
static QUEUES: [ColumnSpec<GroupRow>; 3] = [
    (number("locked", 1), |row| job_count(row, |jobs| jobs.locked)),
    (number("retried", 1), |row| job_count(row, |jobs| jobs.retried)),
    (number("dead", 1), |row| job_count(row, |jobs| jobs.dead)),
];

static CONNECTIONS: [ColumnSpec<Connection>; 6] = [
    (words("peer", 0), |row| Cell::text(row.peer.as_str())),
    (words("client", 0), |row| Cell::text(row.client.as_deref().unwrap_or("-"))),
    (words("protocol", 2), |row| Cell::text(row.protocol.as_str())),
    (number("in flight", 1), |row| count(row.requests_in_flight)),
    (number("age", 1), |row| Cell::number(Some(row.age_ms), human_age)),
    (number("shard", 3), |row| count(u64::from(row.shard))),
];

fn count(count: u64) -> Cell {
    Cell::number(Some(count), |count| count.to_string())
}

fn rate(rate: Option<f64>) -> Cell {
    Cell::number(rate, human_rate)
}

fn bytes(bytes: Option<u64>) -> Cell {
    Cell::number(bytes, human_bytes)
}

fn bytes_rate(rate: Option<f64>) -> Cell {
    Cell::number(rate, |rate| human_bytes(rate as u64))
}

fn share(ratio: Option<f64>) -> Cell {
    Cell::number(ratio, percent)
}

pub(super) fn percent(ratio: f64) -> String {
    format!("{:.0} %", ratio * 100.0)
}

fn job_count(row: &GroupRow, count: fn(Jobs) -> Option<u64>) -> Cell {
    Cell::number(row.jobs.and_then(count), |count| count.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::fixture;
    use super::super::grid::Sort;
    use super::*;

    #[test]
    fn every_list_has_rows_and_its_first_column_always_stays() {
        let picture = fixture::picture();
        for tab in Tab::ALL {
            let grid = tab.grid(&picture);
            assert!(!grid.rows.is_empty(), "{tab:?}");
            assert!(Tab::ALL[tab.index()] == tab && grid.columns[0].rank == 0);
        }
    }

    #[test]
    fn shards_are_sorted_by_number_and_the_change_of_lag_has_a_sign() {
        let picture = fixture::picture();
        let mut shards = Tab::Shards.grid(&picture);
        shards.arrange("", Sort::default());
        let first: Vec<&str> = shards.rows.iter().map(|row| row[0].text.as_str()).collect();
        assert_eq!(first, ["0", "1"]);
        let groups = Tab::Groups.grid(&picture);
        assert_eq!([&groups.rows[0][5].text, &groups.rows[0][6].text], ["9s", "-3.0"]);
    }

    #[test]
    fn a_share_group_adds_the_columns_of_its_jobs() {
        let mut picture = fixture::picture();
        picture.groups[0].jobs = Some(Jobs { locked: Some(3), dead: Some(1), ..Jobs::default() });

        let groups = Tab::Groups.grid(&picture);
        assert_eq!(Vec::from_iter(groups.rows[0][GROUPS.len()..].iter().map(|cell| &*cell.text)), ["3", "-", "1"]);
    }
}
