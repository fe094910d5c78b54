//! Output on stdout: tables for people, JSON for programs. This module owns the buffer, and distinguishes a closed
//! stdout from other errors. Never logs. Runs on the CLI's main thread.

use std::io::{BufWriter, IsTerminal, StdoutLock, Write};
use std::os::fd::AsFd;

use anyhow::{Context, Result};
use comfy_table::{Cell, CellAlignment, ColumnConstraint, ContentArrangement, Table, presets};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::printable::{printable, printable_lines};

const BUFFER_BYTES: usize = 64 * 1024;
/// Width of a terminal that does not report one, in columns.
const WIDTH_DEFAULT: u16 = 80;
/// Smallest width to which a column of text is wrapped. If there is less room, the column moves to a table below.
const TEXT_WIDTH_MIN: usize = 16;

/// Marks an error as one of writing to stdout, so that a broken connection is not mistaken for a closed pipe.
#[derive(Debug)]
pub(crate) struct StdoutClosed;

impl std::fmt::Display for StdoutClosed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cannot write to stdout")
    }
}

/// Buffered stdout.
pub(crate) struct Output {
    writer: BufWriter<StdoutLock<'static>>,
}

impl Output {
    /// Locks stdout.
    pub(crate) fn new() -> Output {
        Output { writer: BufWriter::with_capacity(BUFFER_BYTES, std::io::stdout().lock()) }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.writer.write_all(bytes).context(StdoutClosed)
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        self.writer.flush().context(StdoutClosed)
    }

    /// Returns whether the buffer holds bytes.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.writer.buffer().is_empty()
    }
}

/// Waits until stdout is a pipe whose reader has gone. Never returns for a file.
pub(crate) async fn until_stdout_is_closed() {
    // This constructor leaves the descriptor in blocking mode, which our own writes and our children expect.
    if let Ok(stdout) = std::io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Prints one or more lines, with everything else that could control a terminal escaped. A name that a stranger has
/// chosen still needs [`printable`], or it could add a line.
pub(crate) fn print_line(text: &str) -> Result<()> {
    print_verbatim(&printable_lines(text))
}

fn print_verbatim(text: &str) -> Result<()> {
    let mut output = Output::new();
    output.write(text.as_bytes())?;
    output.write(b"\n")?;
    output.flush()
}

/// Prints a text with a secret. If stdout is an empty file, first makes that file private.
pub(crate) fn print_secret(text: &str) -> Result<()> {
    let stdout = std::io::stdout();
    if let Ok(stat) = fstat(&stdout)
        && FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
        && stat.st_size == 0
        && stat.st_mode & 0o077 != 0
        && fchmod(&stdout, Mode::RUSR | Mode::WUSR).is_err()
    {
        print_note("warning: other users can read the output file; protect it with chmod 600");
    }
    print_verbatim(text)
}

/// Prints a line on stderr. The line may quote a name that a stranger has chosen.
pub(crate) fn print_note(text: &str) {
    // If stderr is closed, there is no place to report that.
    let _ = writeln!(std::io::stderr(), "{}", printable(text));
}

/// Prints a warning on stderr. With `--json`, programs expect nothing but JSON there.
pub(crate) fn warn(warning: &str, json: bool) {
    let warning = crate::refusal::without_request_names(warning);
    print_note(&if json {
        serde_json::json!({ "warning": warning }).to_string()
    } else {
        format!("warning: {warning}")
    });
}

/// Prints one object as one line of JSON.
pub(crate) fn print_json<T: Serialize>(value: &T) -> Result<()> {
    print_line(&serde_json::to_string(value)?)
}

/// Returns numbers separated by commas, or a dash if there are none.
pub(crate) fn listed(numbers: &[u32]) -> String {
    if numbers.is_empty() { "-".to_owned() } else { numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(",") }
}

/// Returns a table with a header. The columns in `numbers` are aligned to the right. On a terminal, the table fits the
/// width: columns without room follow in further tables below, which repeat the first column. Cells may hold names that
/// a stranger has chosen, so unprintable characters are escaped.
pub(crate) fn table(header: &[&str], numbers: &[usize], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<String>> = rows.into_iter().map(|row| row.iter().map(|text| printable(text)).collect()).collect();
    let columns: Vec<usize> = (0..header.len()).collect();
    if !std::io::stdout().is_terminal() {
        return part(header, numbers, &rows, &columns, None);
    }
    fitted(header, numbers, &rows, Table::new().width().filter(|width| *width > 0).unwrap_or(WIDTH_DEFAULT))
}

fn fitted(header: &[&str], numbers: &[usize], rows: &[Vec<String>], width: u16) -> String {
    let widest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(String::as_str);
        let widest = cells.chain(header.get(column).copied()).map(|text| text.chars().count()).max().unwrap_or(0);
        // A border, and a space on either side.
        3 + if numbers.contains(&column) { widest } else { widest.min(TEXT_WIDTH_MIN) }
    };
    let mut parts: Vec<Vec<usize>> = Vec::new();
    let mut left = 0;
    for column in 0..header.len() {
        let needed = widest(column);
        match parts.last_mut() {
            Some(part) if needed <= left => part.push(column),
            None => parts.push(vec![column]),
            Some(_) => parts.push(vec![0, column]),
        }
        let taken: usize = parts.last().into_iter().flatten().map(|column| widest(*column)).sum();
        left = usize::from(width).saturating_sub(1 + taken);
    }
    let parts = parts.iter().map(|columns| part(header, numbers, rows, columns, Some(width)));
    parts.collect::<Vec<_>>().join("\n")
}

/// Returns a table of some of the columns. It has borders if there is a width to fit.
fn part(header: &[&str], numbers: &[usize], rows: &[Vec<String>], columns: &[usize], width: Option<u16>) -> String {
    let mut table = Table::new();
    match width {
        Some(width) => {
            table.load_style(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
            table.set_width(width);
        }
        None => drop(table.load_style(presets::NOTHING)),
    }
    table.set_header(columns.iter().filter_map(|column| header.get(*column)));
    for row in rows {
        table.add_row(columns.iter().filter_map(|column| row.get(*column)).map(Cell::new));
    }
    for (at, _) in columns.iter().enumerate().filter(|(_, column)| numbers.contains(column)) {
        if let Some(column) = table.column_mut(at) {
            column.set_cell_alignment(CellAlignment::Right);
            if width.is_some() {
                column.set_constraint(ColumnConstraint::ContentWidth);
            }
        }
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_holds_its_header_and_rows() {
        let text = table(&["name", "count"], &[1], [vec!["orders".to_string(), "6".to_string()]]);
        assert!(text.contains("name") && text.contains("orders") && text.lines().count() >= 2, "{text}");
    }

    #[test]
    fn a_table_of_any_number_of_columns_fits_a_terminal() {
        let header: Vec<String> = (0..14).map(|column| format!("column {column}")).collect();
        let header: Vec<&str> = header.iter().map(String::as_str).collect();
        let row: Vec<String> = (0..14).map(|column| format!("{column}{}", "0".repeat(column))).collect();
        let numbers: Vec<usize> = (1..14).collect();
        for width in [40, 80, 200] {
            let text = fitted(&header, &numbers, std::slice::from_ref(&row), width);
            assert!(text.lines().all(|line| line.chars().count() <= usize::from(width)), "{width}: {text}");
            assert!(row.iter().all(|cell| text.contains(cell)), "{text}");
        }
        let words = vec!["word ".repeat(100), "1".to_owned()];
        let text = fitted(&["said", "count"], &[1], &[words], 80);
        assert!(text.lines().all(|line| line.chars().count() <= 80) && text.matches("said").count() == 1, "{text}");
    }

    #[test]
    fn a_name_in_a_table_does_nothing_to_the_terminal() {
        let text = table(&["group"], &[], [vec!["a\u{1b}]0;x\u{7}\u{202e}b\nc".to_string()]]);
        assert!(text.contains(r"a\u001b]0;x\u0007\u202eb\nc"), "{}", text.escape_debug());
    }
}
