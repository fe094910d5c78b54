//! The state of the live view: the current list, and the selection, order and filter of each list. This module applies
//! samples to the state. `keys.rs` changes it by keys, and `draw.rs` shows it.

use std::time::Instant;

use anyhow::{Error, Result};
use ouzel_admin_api::Connections;

use super::grid::Sort;
use super::picture::TopSnapshot;
use super::rates;
use super::sample::Sample;
use super::tables::Tab;

/// Current meaning of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Keys are commands.
    Looking,
    /// Keys are letters of the filter.
    Filtering,
    /// The help is open, and the next key closes it.
    Help,
}

/// Selection, order and filter of one list.
#[derive(Clone, Debug, Default)]
pub(super) struct List {
    pub(super) selected: usize,
    /// First row on the screen.
    pub(super) top: usize,
    pub(super) sort: Sort,
    pub(super) filter: String,
    /// The columns that fit on the screen.
    pub(super) columns: Vec<usize>,
    /// Number of rows that fit on the screen.
    pub(super) page_rows: usize,
}

impl List {
    /// Limits the selection to the existing rows, and scrolls so that it is on the screen.
    pub(super) fn settle(&mut self, row_count: usize, page_rows: usize) {
        self.page_rows = page_rows;
        let page_rows = page_rows.max(1);
        self.selected = self.selected.min(row_count.saturating_sub(1));
        let lowest_top = (self.selected + 1).saturating_sub(page_rows);
        self.top = self.top.clamp(lowest_top, self.selected).min(row_count.saturating_sub(page_rows));
    }
}

/// The broker does not respond. `since` is the time of its last response or, if there was none, of the first failure.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) since: Instant,
    pub(super) why: String,
}

/// State of the whole screen.
#[derive(Debug)]
pub(super) struct View {
    /// Address of the admin port.
    pub(super) address: String,
    pub(super) tab: Tab,
    pub(super) lists: [List; Tab::ALL.len()],
    pub(super) mode: Mode,
    pub(super) is_paused: bool,
    pub(super) picture: Option<TopSnapshot>,
    pub(super) outage: Option<Outage>,
    /// The last sample, also while the screen is paused. The next sample is compared with it.
    last: Option<Sample>,
}

impl View {
    pub(super) fn new(address: &str) -> View {
        View {
            address: address.to_string(),
            tab: Tab::Shards,
            lists: Default::default(),
            mode: Mode::Looking,
            is_paused: false,
            picture: None,
            outage: None,
            last: None,
        }
    }

    pub(super) fn list(&mut self) -> &mut List {
        &mut self.lists[self.tab.index()]
    }

    /// Applies a sample, or the error if there is none.
    pub(super) fn sampled(&mut self, sample: Result<Sample>, now: Instant) {
        match sample {
            Ok(sample) => {
                self.outage = None;
                if !self.is_paused {
                    let connections = self.picture.take().and_then(|picture| picture.connections);
                    self.picture = Some(TopSnapshot { connections, ..rates::picture(self.last.as_ref(), &sample) });
                }
                self.last = Some(sample);
            }
            Err(error) => {
                let last_response = self.last.as_ref().map_or(now, |last| last.at);
                let since = self.outage.as_ref().map_or(last_response, |outage| outage.since);
                self.outage = Some(Outage { since, why: said(&error) });
            }
        }
    }

    /// Applies the connections, or the error if there are none.
    pub(super) fn connected(&mut self, connections: Result<Connections>) {
        if self.is_paused {
            return;
        }
        if let Some(picture) = &mut self.picture {
            picture.connect(connections);
        }
    }
}

impl TopSnapshot {
    /// Adds the connections, or a note with the reason why they are missing.
    pub(super) fn connect(&mut self, connections: Result<Connections>) {
        match connections {
            Ok(Connections { connections, left_out }) => {
                self.connections = Some(connections);
                if left_out > 0 {
                    self.notes.push(format!("{left_out} more connections are not shown"));
                }
            }
            Err(error) => self.notes.push(format!("cannot list connections right now: {}", said(&error))),
        }
    }
}

/// Joins an error and its causes in one line.
fn said(error: &Error) -> String {
    error.chain().map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::fixture;
    use super::*;

    #[test]
    fn an_unreachable_broker_is_reported_from_its_last_response_until_the_next_one() {
        let mut view = View::new("127.0.0.1:9191");
        let start = Instant::now();
        view.sampled(Ok(fixture::sample(start)), start);
        for second in 1..3 {
            view.sampled(
                Err(anyhow::anyhow!("refused").context("cannot reach it")),
                start + Duration::from_secs(second),
            );
        }
        let outage = view.outage.as_ref().expect("an outage");
        assert_eq!((outage.since, outage.why.as_str()), (start, "cannot reach it: refused"));
        assert!(view.picture.is_some());
        let later = start + Duration::from_secs(4);
        view.sampled(Ok(fixture::sample(later)), later);
        assert!(view.outage.is_none());
        assert_eq!(view.picture.expect("a picture").overview.requests_per_s, Some(0.0));
    }

    #[test]
    fn a_paused_screen_does_not_change_and_continues_with_rates_of_the_last_interval() {
        let mut view = View::new("127.0.0.1:9191");
        let start = Instant::now();
        let mut sample = fixture::sample(start);
        view.sampled(Ok(sample.clone()), start);
        view.is_paused = true;
        sample.at += Duration::from_secs(1);
        sample.counters.requests += 50;
        view.sampled(Ok(sample.clone()), sample.at);
        view.connected(Ok(Connections::default()));
        let picture = view.picture.as_ref().expect("a picture");
        assert!(picture.overview.requests_per_s.is_none() && picture.connections.is_none());
        view.is_paused = false;
        sample.at += Duration::from_secs(1);
        sample.counters.requests += 7;
        view.sampled(Ok(sample.clone()), sample.at);
        assert_eq!(view.picture.expect("a picture").overview.requests_per_s, Some(7.0));
    }

    #[test]
    fn the_selection_stays_on_the_screen_and_in_the_rows() {
        let settled = |selected, top, row_count, page_rows| {
            let mut list = List { selected, top, ..List::default() };
            list.settle(row_count, page_rows);
            (list.selected, list.top)
        };
        assert_eq!(settled(0, 0, 0, 10), (0, 0));
        assert_eq!(settled(12, 0, 50, 10), (12, 3));
        assert_eq!(settled(5, 20, 50, 10), (5, 5));
        assert_eq!(settled(usize::MAX - 1, 0, 50, 10), (49, 40));
        assert_eq!(settled(40, 35, 12, 10), (11, 2));
        assert_eq!(settled(3, 0, 12, 0), (3, 3));
    }
}
