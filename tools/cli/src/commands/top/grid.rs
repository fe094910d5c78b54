//! A table that can be sorted and filtered, and that drops its least important columns when the screen is too narrow.

use std::cmp::Ordering;

use ratatui::text::Line;

use crate::printable::printable;

/// Width of the gap between two columns.
pub(super) const SPACING: u16 = 2;
/// Smallest width of a column that is cut.
const WIDTH_MIN: u16 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) kind: ColumnKind,
    /// Rank of the column. If there is no room, columns with the highest rank are left out first. Columns of rank 0
    /// always stay.
    pub(super) rank: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnKind {
    /// Text: aligned to the left, sorted from A to Z.
    Text,
    /// Numbers: aligned to the right, sorted from the largest.
    Number,
}

/// One cell: the shown text, and the number to sort by, if there is one.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Cell {
    pub(super) text: String,
    number: Option<f64>,
}

impl Cell {
    /// Returns a cell with text, without unprintable characters.
    pub(super) fn text(text: impl Into<String>) -> Cell {
        Cell { text: printable(&text.into()), number: None }
    }

    /// Returns a cell with a number in the format of `shown`, or with a dash if the number is unknown.
    pub(super) fn number<T: Copy + SortKey>(number: Option<T>, shown: impl FnOnce(T) -> String) -> Cell {
        Cell { text: number.map_or_else(|| "-".to_string(), shown), number: number.map(SortKey::sort_key) }
    }
}

/// Returns the part of a text that fits into `width`, with an ellipsis if it was cut.
pub(super) fn shortened(text: &str, width: u16) -> String {
    if Line::raw(text).width() <= usize::from(width) {
        return text.to_string();
    }
    let mut kept = String::new();
    for char in text.chars() {
        kept.push(char);
        if Line::raw(&kept).width() >= usize::from(width) {
            kept.pop();
            break;
        }
    }
    kept + "\u{2026}"
}

/// A number that cells can be sorted by.
pub(super) trait SortKey {
    fn sort_key(self) -> f64;
}

impl SortKey for f64 {
    fn sort_key(self) -> f64 {
        self
    }
}

impl SortKey for u64 {
    fn sort_key(self) -> f64 {
        self as f64
    }
}

/// The order of the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sort {
    pub(super) column: usize,
    /// Whether the usual order of the column's kind is reversed.
    pub(super) is_reversed: bool,
}

/// Columns and rows. Each row has a cell for each column.
#[derive(Clone, Debug)]
pub(super) struct Grid {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Vec<Cell>>,
}

impl Grid {
    /// Keeps the rows that contain `filter` in a text cell, in upper or lower case, and sorts them by `sort`.
    pub(super) fn arrange(&mut self, filter: &str, sort: Sort) {
        let filter = filter.to_lowercase();
        self.rows.retain(|row| {
            let words = self.columns.iter().zip(row).filter(|(column, _)| column.kind == ColumnKind::Text);
            filter.is_empty() || words.into_iter().any(|(_, cell)| cell.text.to_lowercase().contains(&filter))
        });
        let Some(column) = self.columns.get(sort.column) else { return };
        self.rows.sort_by(|a, b| {
            let (Some(a), Some(b)) = (a.get(sort.column), b.get(sort.column)) else { return Ordering::Equal };
            let order = match column.kind {
                ColumnKind::Text => a.text.cmp(&b.text),
                // Unknown numbers come last.
                ColumnKind::Number => b.number.partial_cmp(&a.number).unwrap_or(Ordering::Equal),
            };
            if sort.is_reversed { order.reverse() } else { order }
        });
    }

    /// Returns the columns that fit into `available`, and their widths. The sorted column always stays.
    pub(super) fn fit(&self, available: u16, sort: Sort) -> Vec<(usize, u16)> {
        let mut columns: Vec<(usize, u16)> = (0..self.columns.len()).map(|index| (index, self.width(index))).collect();
        // One long name must not displace the other columns, so it is cut to half of the line first.
        let half = (available / 2).max(WIDTH_MIN);
        self.cut_name(&mut columns, available, half);
        let rank = |index: usize| match self.columns.get(index) {
            Some(column) if index != sort.column => column.rank,
            _ => 0,
        };
        while total(&columns) > available {
            let Some(last) = columns.iter().map(|(index, _)| rank(*index)).max().filter(|rank| *rank > 0) else {
                break;
            };
            let Some(at) = columns.iter().rposition(|(index, _)| rank(*index) == last) else { break };
            columns.remove(at);
            self.cut_name(&mut columns, available, half);
        }
        self.cut_name(&mut columns, available, WIDTH_MIN);
        columns
    }

    /// Makes the first text column as narrow as the line requires, but not narrower than `width_min`.
    fn cut_name(&self, columns: &mut [(usize, u16)], available: u16, width_min: u16) {
        let is_text = |index: usize| self.columns.get(index).is_some_and(|column| column.kind == ColumnKind::Text);
        let Some(at) = columns.iter().position(|(index, _)| is_text(*index)) else { return };
        let (index, width) = columns[at];
        let others = total(columns) - width;
        let whole = self.width(index);
        columns[at].1 = available.saturating_sub(others).clamp(width_min.min(whole), whole);
    }

    /// Returns the width of a column: that of its widest text, or of its name and the mark of the sorted column.
    fn width(&self, index: usize) -> u16 {
        let name = self.columns.get(index).map_or(0, |column| column.name.len() + 1);
        let cells = self.rows.iter().filter_map(|row| row.get(index)).map(|cell| Line::raw(&cell.text).width());
        u16::try_from(cells.max().unwrap_or(0).max(name)).unwrap_or(u16::MAX)
    }
}

fn total(columns: &[(usize, u16)]) -> u16 {
    let spaces = SPACING * u16::try_from(columns.len().saturating_sub(1)).unwrap_or(0);
    columns.iter().fold(spaces, |total, (_, width)| total.saturating_add(*width))
}

#[cfg(test)]
mod tests {
    use super::*;

    static COLUMNS: [Column; 3] = [
        Column { name: "name", kind: ColumnKind::Text, rank: 0 },
        Column { name: "rate", kind: ColumnKind::Number, rank: 2 },
        Column { name: "size", kind: ColumnKind::Number, rank: 1 },
    ];

    fn grid() -> Grid {
        let row = |name: &str, rate: Option<f64>, size: u64| {
            vec![
                Cell::text(name),
                Cell::number(rate, |rate| rate.to_string()),
                Cell::number(Some(size), |size| size.to_string()),
            ]
        };
        let rows = vec![row("Orders", Some(2.0), 10), row("clicks", None, 9), row("bill\n[2J", Some(-1.0), 100)];
        Grid { columns: COLUMNS.to_vec(), rows }
    }

    fn names(sort: Sort, filter: &str) -> Vec<String> {
        let mut grid = grid();
        grid.arrange(filter, sort);
        grid.rows.into_iter().map(|mut row| row.remove(0).text).collect()
    }

    #[test]
    fn numbers_are_sorted_from_the_largest_and_words_from_the_first() {
        let by = |column, is_reversed| names(Sort { column, is_reversed }, "");
        assert_eq!(by(2, false), [r"bill\n[2J", "Orders", "clicks"]);
        assert_eq!(by(2, true), ["clicks", "Orders", r"bill\n[2J"]);
        assert_eq!(by(1, false), ["Orders", r"bill\n[2J", "clicks"]);
        assert_eq!(by(0, false), ["Orders", r"bill\n[2J", "clicks"]);
        assert_eq!(by(7, false).len(), 3);
    }

    #[test]
    fn a_filter_applies_only_to_text() {
        assert_eq!(names(Sort::default(), "oRd"), ["Orders"]);
        assert!(names(Sort::default(), "10").is_empty());
    }

    #[test]
    fn a_long_name_is_cut_before_a_column_is_left_out() {
        let mut grid = grid();
        grid.rows[0][0] = Cell::text("x".repeat(100));
        assert_eq!(grid.fit(200, Sort::default()), [(0, 100), (1, 5), (2, 5)]);
        assert_eq!(grid.fit(60, Sort::default()), [(0, 46), (1, 5), (2, 5)]);
        assert_eq!(grid.fit(24, Sort::default()), [(0, 17), (2, 5)]);
        assert_eq!(shortened("orders", 6), "orders");
        assert_eq!(shortened("orders", 5), "orde\u{2026}");
        assert_eq!(shortened("\u{6ce8}\u{6587}\u{66f8}", 5), "\u{6ce8}\u{6587}\u{2026}");
    }

    #[test]
    fn columns_of_high_rank_are_left_out_first_and_then_the_name_is_cut() {
        let fitted = |available| grid().fit(available, Sort::default());
        assert_eq!(fitted(40), [(0, 9), (1, 5), (2, 5)]);
        assert_eq!(fitted(23), [(0, 9), (1, 5), (2, 5)]);
        assert_eq!(fitted(22), [(0, 9), (2, 5)]);
        assert_eq!(fitted(15), [(0, 8), (2, 5)]);
        assert_eq!(fitted(14), [(0, 9)]);
        assert_eq!(fitted(5), [(0, 8)]);
        assert_eq!(fitted(0), [(0, 8)]);
        assert_eq!(grid().fit(15, Sort { column: 1, is_reversed: false }), [(0, 8), (1, 5)]);
    }
}
