//! The HTML report: one file with tables and plots, without scripts or links to other files. Pure.

use chrono::DateTime;

use super::args::Workload;
use super::load::Metric;
use super::plot::{COLORS, Line, Plot, Scale, escaped};
use super::results::{Comparison, Table, WorkloadResult};
use super::summary::{Spread, Summary};
use super::turn_result::{Sample, TurnResult};
use crate::latencies::Latencies;

const STYLE: &str = include_str!("page.css");
/// The highest percentile in a plot, by its nines.
const NINES_MAX: f64 = 5.0;
/// Points of a line of percentiles between two nines.
const POINTS_PER_NINE: u32 = 20;
const METHOD: &str = "The targets took turns in each round, each time on a new topic. Producers use \
                      acks=all. At a fixed rate, latency is measured from the time a record was scheduled to be sent. \
                      Rates are medians across rounds, with the range in brackets, while percentiles cover all rounds \
                      together. Time series show one line per round. One MB is 1,000,000 bytes of record values, \
                      before any compression.";

const QUEUE_METHOD: &str = "<p>Only the workers are measured, and all targets have the same lock limit. ouzel fsyncs \
                            each acknowledgement before confirming it, which Apache Kafka does only with \
                            flush.messages=1 on its topic __share_group_state. CPU time excludes kernel threads.</p>\n";

/// Returns the report as a page.
pub fn page(comparison: &Comparison) -> String {
    let names: Vec<String> = comparison.targets.iter().map(|target| target.name.clone()).collect();
    let title = format!("ouzel bench: {}", escaped(&names.join(", ")));
    let legend = colored(&names, "span");
    let started = DateTime::from_timestamp_millis(comparison.started_ms).unwrap_or_default().format("%Y-%m-%d %H:%M");
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n<h1>{title}</h1>\n"
    );
    let cancelled = comparison.cancelled.then(|| "The run was interrupted, so the results are incomplete.".to_owned());
    html += &notes(comparison.failure.iter().map(|failure| format!("The run ended early: {failure}")).chain(cancelled));
    html += &table(&comparison.summary_table(), names.len());
    html += &notes(comparison.invalid_reasons().into_iter().chain(comparison.warning.clone()));
    html += &format!("<p>{}, starting at {started} UTC. {METHOD}</p>\n", escaped(&comparison.host_line()));
    html += &table(&comparison.targets_table(), names.len());
    for result in &comparison.workloads {
        let (name, description) = (result.workload.name(), result.workload.description());
        let configs: String = result.load.configs.iter().map(|(key, value)| format!(", {key}={value}")).collect();
        html += &format!("<h2>{name}</h2>\n<p>{description}: {}{}.</p>\n", result.load.line(), escaped(&configs));
        html.extend(result.load.workers.map(|_| QUEUE_METHOD));
        html += &notes(result.notes().into_iter());
        html += &table(&result.table(false), names.len());
        let plots = scaling_plots(result).into_iter().chain(plots(result));
        html += &format!("<div class=\"plots\">\n{}</div>\n", plots.map(|plot| plot.html(&legend)).collect::<String>());
    }
    html + "</html>\n"
}

fn notes(notes: impl Iterator<Item = String>) -> String {
    notes.map(|note| format!("<p class=\"note\">{}</p>\n", escaped(&note))).collect()
}

/// Returns the name of each target with its color, in an element with this tag.
fn colored(names: &[String], tag: &str) -> String {
    let element = |(target, name): (usize, &String)| {
        format!("<{tag}><b class=\"c{}\"></b>{}</{tag}>", target % COLORS, escaped(name))
    };
    names.iter().enumerate().map(element).collect()
}

/// Returns a table whose first columns belong to this many targets.
fn table(table: &Table, targets: usize) -> String {
    let (names, others) = table.header[1..].split_at(targets);
    let mut header = colored(names, "th");
    header.extend(others.iter().map(|title| format!("<th>{}</th>", escaped(title))));
    let cells = |row: &Vec<String>| row.iter().map(|cell| format!("<td>{}</td>", escaped(cell))).collect::<String>();
    let rows: String = table.rows.iter().map(|row| format!("<tr>{}</tr>\n", cells(row))).collect();
    format!("<div class=\"table\"><table><tr><th></th>{header}</tr>\n{rows}</table></div>\n")
}

/// Returns plots of the main figure and of the CPU time by the number of shards, if the run compares those.
fn scaling_plots(result: &WorkloadResult) -> Vec<Plot> {
    let Some(shard_counts) = &result.shard_counts else { return Vec::new() };
    let plot = |title: String, of: fn(&Summary) -> Option<Spread>| {
        // Each target's line leads from the previous target's median to its own, and then spans the range of its rounds.
        let mut lines = Vec::new();
        let mut previous = None;
        for (target, (shards, summary)) in shard_counts.iter().zip(&result.summaries).enumerate() {
            let Some(Spread { median, min, max }) = of(summary) else { continue };
            let own = [median, min, max].map(|value| (f64::from(*shards), Some(value)));
            let points = previous.replace(own[0]).into_iter().chain(own).collect();
            lines.push(Line { target, name: summary.target.clone(), points });
        }
        Plot { title, x_label: "shards", x: Scale::Counts, y: Scale::Linear, lines, limit: None }
    };

    let figure_title = match result.load.metric() {
        Metric::P50Us if result.load.subscriptions > 0 => "End-to-end p50, in us".to_owned(),
        Metric::P50Us => "Acknowledgement p50, in us".to_owned(),
        metric => format!("Throughput, in {}", metric.unit()),
    };
    let cpu_title = format!("Broker CPU per {}, in us", result.load.record_name());
    vec![plot(figure_title, |summary| summary.figure), plot(cpu_title, Summary::broker_cpu_us)]
}

fn plots(result: &WorkloadResult) -> Vec<Plot> {
    if result.load.workers.is_some() {
        return Vec::new();
    }
    if result.workload == Workload::Reads {
        return vec![
            percentiles(result, "Fetch latency", |summary| &summary.end_to_end_latencies),
            over_time(result, "Received MB/s", Scale::Linear, |sample| Some(sample.received_mb_per_s)),
        ];
    }
    let mut plots = vec![
        percentiles(result, "Acknowledgement latency", |summary| &summary.ack_latencies),
        percentiles(result, "End-to-end latency", |summary| &summary.end_to_end_latencies),
    ];
    if let Some(p99_ms_max) = result.p99_ms_max {
        plots.insert(0, search(result, p99_ms_max));
        return plots;
    }
    plots.push(over_time(result, "Acknowledged MB/s", Scale::Linear, |sample| Some(sample.mb_per_s)));
    if result.load.subscriptions > 0 {
        plots.push(over_time(result, "Received MB/s", Scale::Linear, |sample| Some(sample.received_mb_per_s)));
    }
    plots.push(over_time(result, "Acknowledgement p99", Scale::Latency, |sample| sample.ack_p99_us));
    plots.push(over_time(result, "End-to-end p99", Scale::Latency, |sample| sample.end_to_end_p99_us));
    plots
}

fn percentiles(result: &WorkloadResult, title: &str, of: fn(&Summary) -> &Latencies) -> Plot {
    let line = |(target, summary): (usize, &Summary)| {
        let latencies = of(summary);
        // A line ends where a percentile would rest on less than one record.
        let nines_max = (latencies.count() as f64).log10().min(NINES_MAX);
        let nines =
            (1..).map(|step| f64::from(step) / f64::from(POINTS_PER_NINE)).take_while(|nines| *nines <= nines_max);
        let points = nines.map(|nines| (nines, Some(latencies.quantile_us(1.0 - 10_f64.powf(-nines))))).collect();
        Line { target, name: summary.target.clone(), points }
    };
    let lines = result.summaries.iter().enumerate().map(line).collect();
    Plot { title: title.to_owned(), x_label: "percentile", x: Scale::Nines, y: Scale::Latency, lines, limit: None }
}

fn over_time(result: &WorkloadResult, title: &str, y: Scale, of: fn(&Sample) -> Option<f64>) -> Plot {
    let lines = lines(result, |turn| turn.samples.iter().map(|sample| (sample.at_s, of(sample))).collect());
    Plot { title: title.to_owned(), x_label: "seconds after the warm-up", x: Scale::Linear, y, lines, limit: None }
}

fn search(result: &WorkloadResult, p99_ms_max: u64) -> Plot {
    Plot {
        title: "p99 by offered rate".to_owned(),
        x_label: "offered records/s",
        x: Scale::Linear,
        y: Scale::Latency,
        lines: lines(result, |turn| vec![(turn.rate.unwrap_or_default() as f64, turn.p99_us())]),
        limit: Some(p99_ms_max as f64 * 1e3),
    }
}

/// Returns one line for each round of each target, through the points of its turns.
fn lines(result: &WorkloadResult, points_of: impl Fn(&TurnResult) -> Vec<(f64, Option<f64>)>) -> Vec<Line> {
    let mut lines = Vec::new();
    for (target, summary) in result.summaries.iter().enumerate() {
        for round in 1..=result.load.rounds {
            let turns = result.turns.iter().filter(|turn| turn.target == summary.target && turn.round == round);
            let mut points: Vec<_> = turns.flat_map(&points_of).collect();
            points.sort_by(|one, other| one.0.total_cmp(&other.0));
            lines.push(Line { target, name: format!("{}, round {round}", summary.target), points });
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_its_plots_and_no_markup_of_a_target() {
        let name = "<script>\"";
        for (p99_ms_max, plots) in [(None, 6), (Some(10), 3)] {
            let turn = TurnResult::sample(name, 1, 1_000, 5, |tally| tally.counts.retry("<script>"));
            let html = page(&Comparison::sample(&[name, "without turns"], p99_ms_max, vec![turn]));
            assert_eq!(html.matches("<svg").count(), plots);
            for unwanted in ["<script", "NaN", "inf", "http", "src="] {
                assert!(!html.contains(unwanted), "{unwanted} in {html}");
            }
        }
    }
}
