//! Draws the screen: facts about the node, the names of the four lists, the selected list, and a line of help. Only
//! layout and styles are decided here.

use std::time::Instant;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Block, Clear, Paragraph, Row, Table};

use super::grid::{ColumnKind, Grid, SPACING, shortened};
use super::keys::HELP;
use super::overview::{holdings, identity, traffic, warnings};
use super::tables::Tab;
use super::view::{List, Mode, View};
use crate::units::human_age;

/// Largest number of warnings on the screen, including the one that counts the others.
const WARNING_COUNT_MAX: usize = 3;
/// Largest number of lines for one warning.
const WARNING_LINES_MAX: usize = 3;

/// Styles of the text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Styles {
    strong: Style,
    chosen: Style,
    quiet: Style,
    alarm: Style,
}

impl Styles {
    /// Returns the styles with or without colours. Without colours, text is only bold, dim or reversed; see
    /// <https://no-color.org>.
    pub(super) fn new(is_coloured: bool) -> Styles {
        let plain = Styles {
            strong: Style::new().add_modifier(Modifier::BOLD),
            chosen: Style::new().add_modifier(Modifier::REVERSED),
            quiet: Style::new().add_modifier(Modifier::DIM),
            alarm: Style::new().add_modifier(Modifier::BOLD | Modifier::REVERSED),
        };
        if !is_coloured {
            return plain;
        }
        Styles {
            strong: plain.strong.fg(Color::Cyan),
            alarm: Style::new().add_modifier(Modifier::BOLD).fg(Color::Red),
            ..plain
        }
    }
}

pub(super) fn draw(frame: &mut Frame, view: &mut View, styles: &Styles, now: Instant) {
    let alarms = wrapped(&alarms(view, now), frame.area().width);
    let alarm_lines = u16::try_from(alarms.len()).unwrap_or(0);
    let [head, alarm, tabs, body, foot] = Layout::vertical([
        Constraint::Length(3),
        Constraint::Length(alarm_lines),
        Constraint::Length(1),
        Constraint::Min(0),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    draw_head(frame, head, view, styles);
    frame.render_widget(Text::from_iter(alarms).style(styles.alarm), alarm);
    draw_tabs(frame, tabs, view, styles);
    let row_count = draw_list(frame, body, view, styles);
    draw_foot(frame, foot, view, row_count, styles);
    if view.mode == Mode::Help {
        draw_help(frame, styles);
    }
}

/// Returns the current problems, one text for each.
fn alarms(view: &View, now: Instant) -> Vec<String> {
    let away = view.outage.as_ref().map(|outage| {
        let age_ms = now.saturating_duration_since(outage.since).as_millis();
        format!("no response for {}, retrying: {}", human_age(u64::try_from(age_ms).unwrap_or(u64::MAX)), outage.why)
    });
    let mut warnings = view.picture.as_ref().map(warnings).unwrap_or_default();
    if warnings.len() > WARNING_COUNT_MAX {
        let more = warnings.split_off(WARNING_COUNT_MAX - 1).len();
        warnings.push(format!("and {more} more warnings, see `ouzel top --once`"));
    }
    away.into_iter().chain(warnings).collect()
}

/// Wraps texts between words, into lines of at most `width`.
fn wrapped(texts: &[String], width: u16) -> Vec<String> {
    let wrap = |text: &String| {
        let mut lines = vec![String::new()];
        for word in text.split(' ') {
            match lines.last_mut() {
                Some(line) if line.is_empty() => line.push_str(word),
                Some(line) if Line::raw(format!("{line} {word}")).width() <= usize::from(width) => {
                    line.push(' ');
                    line.push_str(word);
                }
                _ => lines.push(word.to_string()),
            }
        }
        lines.truncate(WARNING_LINES_MAX);
        lines
    };
    texts.iter().flat_map(wrap).collect()
}

fn draw_head(frame: &mut Frame, area: Rect, view: &View, styles: &Styles) {
    let Some(picture) = &view.picture else {
        let asking = format!("ouzel top: connecting to {} ...", view.address);
        return frame.render_widget(Line::styled(asking, styles.strong), area);
    };
    let overview = &picture.overview;
    let mut first = identity(overview);
    if view.is_paused {
        first.insert(0, "PAUSED".to_string());
    }
    first.push(view.address.clone());
    let lines = [(first, styles.strong), (traffic(overview), Style::new()), (holdings(overview), Style::new())];
    let lines = lines.map(|(facts, style)| Line::styled(fitting(&facts, area.width), style));
    frame.render_widget(Text::from_iter(lines), area);
}

/// Joins as many facts as fit into a line. The first fact is always included.
fn fitting(facts: &[String], width: u16) -> String {
    let mut line = String::new();
    for fact in facts {
        let separator = if line.is_empty() { "" } else { "   " };
        if !line.is_empty() && line.len() + separator.len() + fact.len() > usize::from(width) {
            break;
        }
        line = format!("{line}{separator}{fact}");
    }
    line
}

fn draw_tabs(frame: &mut Frame, area: Rect, view: &View, styles: &Styles) {
    let is_narrow = area.width < 70;
    let spans = Tab::ALL.into_iter().flat_map(|tab| {
        let count = view.picture.as_ref().filter(|_| !is_narrow).map(|picture| tab.row_count(picture));
        let count = count.map_or_else(String::new, |count| format!(" ({count})"));
        let title = format!(" {} {}{count} ", tab.index() + 1, tab.title());
        let style = if tab == view.tab { styles.chosen } else { Style::new() };
        [Span::styled(title, style), Span::raw(if is_narrow { "" } else { " " })]
    });
    frame.render_widget(Line::from_iter(spans), area);
}

/// Draws the list and returns its number of rows.
fn draw_list(frame: &mut Frame, area: Rect, view: &mut View, styles: &Styles) -> usize {
    let Some(picture) = &view.picture else { return 0 };
    let tab = view.tab;
    let mut grid = tab.grid(picture);
    let is_requested = tab == Tab::Connections && picture.connections.is_none();
    let list = view.list();
    grid.arrange(&list.filter, list.sort);
    list.settle(grid.rows.len(), usize::from(area.height.saturating_sub(1)));
    let fitted = grid.fit(area.width, list.sort);
    list.columns = fitted.iter().map(|(index, _)| *index).collect();
    frame.render_widget(table(&grid, &fitted, list, styles), area);
    if grid.rows.is_empty() {
        let said = match (is_requested, list.filter.is_empty()) {
            (true, _) => "asking ...",
            (false, true) => "none",
            (false, false) => "nothing matches the filter",
        };
        let [_, below] = Layout::vertical([Constraint::Length(1), Constraint::Min(0)]).areas(area);
        frame.render_widget(Line::styled(said, styles.quiet), below);
    }
    grid.rows.len()
}

/// Returns a table of the visible rows. The other rows are not built.
fn table(grid: &Grid, fitted: &[(usize, u16)], list: &List, styles: &Styles) -> Table<'static> {
    let aligned = |index: usize, text: String| match grid.columns.get(index).map(|column| column.kind) {
        Some(ColumnKind::Number) => Text::raw(text).right_aligned(),
        _ => Text::raw(text),
    };
    let header = fitted.iter().map(|(index, _)| {
        let name = grid.columns.get(*index).map_or("", |column| column.name);
        let is_sorted = *index == list.sort.column;
        let mark = if !is_sorted {
            ""
        } else if list.sort.is_reversed {
            "\u{25b2}"
        } else {
            "\u{25bc}"
        };
        aligned(*index, format!("{name}{mark}"))
    });
    let rows = grid.rows.iter().enumerate().skip(list.top).take(list.page_rows).map(|(at, row)| {
        let cells = fitted.iter().map(|(index, width)| {
            aligned(*index, row.get(*index).map(|cell| shortened(&cell.text, *width)).unwrap_or_default())
        });
        Row::new(cells).style(if at == list.selected { styles.chosen } else { Style::new() })
    });
    let widths: Vec<Constraint> = fitted.iter().map(|(_, width)| Constraint::Length(*width)).collect();
    Table::new(rows.collect::<Vec<_>>(), widths)
        .header(Row::new(header.collect::<Vec<_>>()).style(styles.strong))
        .column_spacing(SPACING)
}

fn draw_foot(frame: &mut Frame, area: Rect, view: &mut View, row_count: usize, styles: &Styles) {
    let mode = view.mode;
    let list = view.list();
    if mode == Mode::Filtering {
        let line = Line::from(vec![Span::styled("filter: ", styles.strong), Span::raw(format!("{}_", list.filter))]);
        return frame.render_widget(line, area);
    }
    let mut facts = vec![format!("{}/{row_count}", (list.selected + 1).min(row_count))];
    if !list.filter.is_empty() {
        facts.push(format!("filter: {}", list.filter));
    }
    let help = ["q quit", "? help", "1-4 list", "s sort", "/ filter", "p pause", "r reverse"];
    facts.extend(help.map(str::to_string));
    frame.render_widget(Line::styled(fitting(&facts, area.width), styles.quiet), area);
}

fn draw_help(frame: &mut Frame, styles: &Styles) {
    let lines = HELP.map(|(key, meaning)| {
        Line::from(vec![Span::styled(format!(" {key:<21} "), styles.strong), Span::raw(meaning)])
    });
    let width = lines.iter().map(Line::width).max().unwrap_or(0) + 3;
    let height = u16::try_from(lines.len() + 2).unwrap_or(u16::MAX);
    let area =
        frame.area().centered(Constraint::Max(u16::try_from(width).unwrap_or(u16::MAX)), Constraint::Max(height));
    frame.render_widget(Clear, area);
    frame.render_widget(Paragraph::new(Text::from_iter(lines)).block(Block::bordered().title(" Keys ")), area);
}
