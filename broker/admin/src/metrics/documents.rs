//! Tests that compare the documents with the table of metrics. `docs/reference/metrics.md` must match word for word.
//! The dashboard and the alerts may only use series and labels that exist.

mod queries;

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use ouzel_broker_core::tables::{Table, WARNING_PERCENT};
use serde_json::Value;
use strum::VariantArray;

use super::table::{ALL, Kind, Metric};

/// The environment variable that makes a test write `docs/reference/metrics.md`.
const WRITE: &str = "OUZEL_WRITE_DOCS";

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../../docs", name].iter().collect()
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("docs/{name}: {error}"))
}

fn document() -> String {
    let mut text = String::from(
        "# Metrics

The admin port serves these metrics at `/metrics` in the Prometheus text format. Times are in seconds, sizes are in
bytes, and counters reset when the broker restarts. See [Monitoring](../guides/monitoring.md) for how to use them. This
page is generated from `broker/admin/src/metrics/table.rs`, and a test keeps the two in sync.

Cardinality is bounded. The oldest 1,000 topics get their own series, and the rest are summed under `topic=\"(other)\"`,
whose counters also include deleted topics. Group series are limited to 1,000 groups and 5,000 group partitions, divided
among the shards and chosen in order of `__consumer_offsets` partition and then name. Beyond that, only the largest
[holders](limits.md#holders) lose series, and `ouzel_series_left_out` reports how many were omitted.

| Metric | Type | Labels | Meaning |
|---|---|---|---|
",
    );
    for Metric { name, kind, labels, help } in ALL {
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        writeln!(text, "| `{name}` | {} | {} | {help} |", kind.word(), labels.join(", "))
            .expect("a string takes any text");
    }
    text.push_str(KAFKA_EXPORTER);
    text
}

/// The last part of `docs/reference/metrics.md`.
const KAFKA_EXPORTER: &str = r#"
## Reusing kafka_exporter dashboards

`ouzel_consumergroup_lag`, `ouzel_consumergroup_current_offset` and `ouzel_consumergroup_members` have the same meaning
and labels as kafka_exporter's `kafka_consumergroup_lag`, `_current_offset` and `_members`. The prefix differs so that a
Prometheus that scrapes both clusters during a migration does not add their groups together. To keep using your existing
dashboards and alerts, add this relabeling rule to the job in `scrape_configs`:

```yaml
    metric_relabel_configs:
      - source_labels: [__name__]
        regex: ouzel_(consumergroup_(?:lag|current_offset|members))
        target_label: __name__
        replacement: kafka_$1
```

The rule replaces the original names, which also affects [grafana/ouzel.json](../grafana/ouzel.json). It leaves out
`ouzel_consumergroup_lag_sum`, which has one series per group, whereas `kafka_consumergroup_lag_sum` has one per group
and topic. To get that metric, add this recording rule to `rule_files`:

```yaml
groups:
  - name: kafka-names
    rules:
      - record: kafka_consumergroup_lag_sum
        expr: sum by (job, instance, consumergroup, topic) (kafka_consumergroup_lag{job="ouzel"})
```
"#;

/// Returns the metric that a series belongs to.
fn metric_of(name: &str) -> Option<&'static Metric> {
    ALL.iter().copied().find(|metric| match metric.kind {
        Kind::Counter | Kind::Gauge => metric.name == name,
        Kind::SecondsHistogram | Kind::CountHistogram => {
            let suffix = name.strip_prefix(metric.name);
            suffix.is_some_and(|suffix| ["_bucket", "_sum", "_count"].contains(&suffix))
        }
    })
}

/// Returns the query and the legend of each line in a dashboard. Replaces Grafana's variables in the queries.
fn targets(value: &Value) -> Vec<(String, String)> {
    match value {
        Value::Object(fields) => {
            let text = |key: &str| fields.get(key).and_then(Value::as_str);
            let own = text("expr").map(|query| {
                let plain = query.replace("$__rate_interval", "5m").replace("$job", ".*").replace("$instance", ".*");
                (plain, text("legendFormat").unwrap_or_default().to_owned())
            });
            own.into_iter().chain(fields.values().flat_map(targets)).collect()
        }
        Value::Array(values) => values.iter().flat_map(targets).collect(),
        _ => Vec::new(),
    }
}

/// Returns the labels that a legend or an alert names: the words between `before` and `after`.
fn labels_named<'a>(text: &'a str, before: &'a str, after: &'a str) -> Vec<&'a str> {
    text.split(before).skip(1).map(|rest| rest.split(after).next().unwrap_or(rest).trim()).collect()
}

/// Returns the name, the query and the whole text of each alert. Relies on the layout of the file: a query is on the
/// line of its key, or after `>-` on lines with deeper indentation.
fn alerts(text: &str) -> Vec<(&str, String, &str)> {
    let rules = text.split("- alert: ").skip(1);
    let alert = |rule: &str| {
        let (_, behind) = rule.split_once("expr: ").expect("an alert has a query");
        let (first, rest) = behind.split_once('\n').expect("something stands behind it");
        let deeper = rest.lines().take_while(|line| line.starts_with("          "));
        if first == ">-" { deeper.map(str::trim).collect::<Vec<_>>().join(" ") } else { first.to_owned() }
    };
    rules.map(|rule| (rule.lines().next().unwrap_or_default(), alert(rule), rule)).collect()
}

#[test]
fn every_name_is_legal_once_and_says_its_unit_and_type() {
    for metric in ALL {
        let name = metric.name;
        assert_eq!(ALL.iter().filter(|other| other.name == name).count(), 1, "{name}");
        assert!(name.chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{name}");
        assert_eq!(name.ends_with("_total"), metric.kind == Kind::Counter, "{name}");
        assert_eq!(
            metric.kind == Kind::SecondsHistogram,
            metric_of(&format!("{name}_sum")).is_some() && name.ends_with("_seconds"),
            "{name}"
        );
        assert!(metric.help.ends_with('.'), "{name}");
        assert!(!metric.labels.contains(&"le") && !metric.help.contains('|'), "{name}");
    }
}

#[test]
fn the_metrics_document_matches_the_metrics_table() {
    if std::env::var_os(WRITE).is_some() {
        fs::write(path("reference/metrics.md"), document()).expect("docs/reference/metrics.md can be written");
    }
    assert!(
        read("reference/metrics.md") == document(),
        "docs/reference/metrics.md is not what the table says: run this test with {WRITE}=1"
    );
}

#[test]
fn the_groups_have_the_labels_that_kafka_exporter_gives_them() {
    for (name, labels) in [
        ("lag", "consumergroup topic partition"),
        ("current_offset", "consumergroup topic partition"),
        ("members", "consumergroup"),
        // The metric of kafka_exporter has one more label, so this one is not renamed.
        ("lag_sum", "consumergroup"),
    ] {
        let metric = metric_of(&format!("ouzel_consumergroup_{name}")).expect(name);
        assert_eq!(metric.labels.join(" "), labels, "{name}");
    }
    let rule = KAFKA_EXPORTER.split_once("expr: ").and_then(|(_, rest)| rest.lines().next()).expect("a rule");
    let labels = queries::labels_of(&rule.replace("kafka_", "ouzel_")).expect(rule);
    assert_eq!(labels.into_iter().collect::<Vec<_>>(), ["consumergroup", "instance", "job", "topic"]);
}

#[test]
fn the_dashboard_queries_only_existing_series_and_labels() {
    let dashboard: Value = serde_json::from_str(&read("grafana/ouzel.json")).expect("the dashboard is JSON");
    let targets = targets(&dashboard);
    assert!(targets.len() > 40, "the queries of the dashboard are found");
    for (query, legend) in targets {
        assert!(!query.contains('$'), "a variable that nothing here replaces: {query}");
        let labels = queries::labels_of(&query).unwrap_or_else(|error| panic!("{query}: {error}"));
        let named = labels_named(&legend, "{{", "}}");
        queries::check_names(named, &labels).unwrap_or_else(|error| panic!("the legend of {query}: {error}"));
    }
    let variables = dashboard["templating"]["list"].as_array().expect("a list of variables");
    let choices: Vec<&str> = variables.iter().filter_map(|variable| variable["query"]["query"].as_str()).collect();
    assert_eq!(choices.len(), 2, "$job and $instance: {choices:?}");
    for query in choices {
        let inner = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
        let (series, label) = inner.and_then(|inner| inner.split_once(", ")).expect("label_values(series, label)");
        let labels = queries::labels_of_series(series).unwrap_or_else(|error| panic!("{query}: {error}"));
        queries::check_names([label], &labels).unwrap_or_else(|error| panic!("{query}: {error}"));
    }
}

#[test]
fn the_alerts_query_only_existing_series_and_labels() {
    let text = read("grafana/alerts.yml");
    let alerts = alerts(&text);
    assert!(alerts.len() > 10, "the alerts are found");
    assert_eq!(alerts.len(), text.matches("expr:").count(), "each has one query");
    for (name, query, rule) in alerts {
        let labels = queries::labels_of(&query).unwrap_or_else(|error| panic!("{name}: {query}: {error}"));
        let named = labels_named(rule, "$labels.", " ");
        assert!(!named.is_empty(), "{name} names a label in its texts");
        queries::check_names(named, &labels).unwrap_or_else(|error| panic!("the texts of {name}: {error}"));
    }
}

#[test]
fn the_page_of_limits_has_every_table_and_names_only_existing_metrics_and_alerts() {
    let page = read("reference/limits.md");
    let rules = read("grafana/alerts.yml");
    let listed: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(listed, Table::VARIANTS.iter().map(|table| table.name()).collect::<Vec<_>>());

    for name in page.split('`').skip(1).step_by(2) {
        assert!(!name.starts_with("ouzel_") || metric_of(name).is_some(), "no metric {name}");
        assert!(!name.starts_with("Ouzel") || rules.contains(&format!("- alert: {name}\n")), "no alert {name}");
    }
    assert!(page.contains(&format!("{WARNING_PERCENT} %")));
    assert!(rules.contains(&format!("ouzel_table_used / ouzel_table_limit >= {}\n", WARNING_PERCENT as f64 / 100.0)));
}
