//! A minimal HTTP client for testing the admin server over a plain socket. Metrics are read with a third-party
//! Prometheus parser, so every scrape also checks their format.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ouzel_broker::RunningBroker;
use prometheus_parse::{HistogramCount, Scrape, Value};
use serde_json::Value as Json;

/// Time limit for a response. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// A response: its status, header lines and body.
pub struct HttpResponse {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl HttpResponse {
    pub fn json(&self) -> Json {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error} in {}", self.body))
    }
}

/// Opens a connection without sending a request.
pub fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the admin server accepts");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    stream
}

/// Sends a request without a body. Returns `None` if the connection ends without a response.
pub fn try_request(address: SocketAddr, method: &str, path: &str) -> Option<HttpResponse> {
    try_send(address, method, path, &[("Host", &address.to_string())], "")
}

/// Sends a request with the headers of a page of the console.
pub fn own_page(address: SocketAddr, method: &str, path: &str, body: &str) -> HttpResponse {
    let host = address.to_string();
    let origin = format!("http://{host}");
    let headers = [
        ("Host", host.as_str()),
        ("Origin", origin.as_str()),
        ("X-Ouzel-Console", "1"),
        ("Content-Type", "application/json"),
    ];
    try_send(address, method, path, &headers, body).expect("the admin server responds")
}

/// Sends a request with these headers and this body. Returns `None` if the connection ends without a response.
pub fn try_send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Option<HttpResponse> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    let request = format!("{method} {path} HTTP/1.1\r\n{headers}{length}Connection: close\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(HttpResponse { status, head: head.to_ascii_lowercase(), body: body.to_owned() })
}

pub fn get(address: SocketAddr, path: &str) -> HttpResponse {
    try_request(address, "GET", path).expect("the admin server responds")
}

/// Returns the JSON of a path that must exist.
pub fn json(address: SocketAddr, path: &str) -> Json {
    let response = get(address, path);
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response.json()
}

/// The status of the node, with the counters of its shards.
pub struct Node(Json);

impl Node {
    pub fn of(broker: &RunningBroker) -> Self {
        let mut cluster = json(broker.addresses().admin.expect("an admin listener"), "/api/v1/cluster");
        Self(cluster["nodes"][0].take())
    }

    pub fn shards(&self) -> &[Json] {
        self.0["shards"].as_array().expect("a list")
    }

    /// Returns a counter of the process, or 0 if there is none.
    pub fn counter(&self, name: &str) -> u64 {
        self.0["counters"][name].as_u64().unwrap_or(0)
    }

    /// Returns the sum of a counter over all shards.
    pub fn shard_total(&self, name: &str) -> u64 {
        self.shards().iter().filter_map(|shard| shard["counters"][name].as_u64()).sum()
    }
}

type Labels = BTreeMap<String, String>;

/// The samples of one scrape.
pub struct Metrics(BTreeMap<(String, Labels), Value>);

impl Metrics {
    pub fn scrape(address: SocketAddr) -> Self {
        let response = get(address, "/metrics");
        assert_eq!(response.status, 200);
        assert!(response.head.contains("content-type: text/plain; version=0.0.4"), "{}", response.head);
        Self::parse(&response.body)
    }

    fn parse(text: &str) -> Self {
        let lines = text.lines().map(|line| Ok(line.to_owned()));
        let scrape = Scrape::parse(lines).expect("the text is legal");
        let mut samples = BTreeMap::new();
        let mut line_count = 0;
        for sample in scrape.samples {
            // The parser returns the sum and the count of a histogram as separate samples without a type.
            let of_histogram = sample.metric.strip_suffix("_sum").or(sample.metric.strip_suffix("_count"));
            let is_described = |name: &str| scrape.docs.contains_key(name);
            let is_untyped = matches!(sample.value, Value::Untyped(_));
            let is_part = is_untyped && of_histogram.is_some_and(is_described);
            assert!(is_part || (!is_untyped && is_described(&sample.metric)), "{} has no type or help", sample.metric);
            line_count += if let Value::Histogram(buckets) = &sample.value { buckets.len() } else { 1 };
            let labels = sample.labels.iter().map(|(label, value)| (label.clone(), value.clone())).collect();
            let earlier = samples.insert((sample.metric.clone(), labels), sample.value);
            assert!(earlier.is_none(), "a series of {} is there twice", sample.metric);
        }
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(lines.count(), line_count, "the parser passes over lines that it does not understand");
        Self(samples)
    }

    /// Returns the series of a metric that have at least these labels.
    fn series<'a>(&'a self, name: &'a str, labels: &'a [(&str, &str)]) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter_map(move |((metric, has), value)| {
            let fits = labels.iter().all(|(label, value)| has.get(*label).is_some_and(|has| has == value));
            (metric == name && fits).then_some(value)
        })
    }

    /// Returns the sum of a metric over the series with these labels, or `None` if there is no such series.
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let values = self.series(name, labels).map(|value| match value {
            Value::Counter(value) | Value::Gauge(value) => *value,
            other => panic!("{name} is {other:?}"),
        });
        values.fold(None, |sum, value| Some(sum.unwrap_or(0.0) + value))
    }

    /// Returns the values of one label of a metric.
    pub fn values(&self, name: &str, label: &str) -> Vec<&String> {
        let series = self.0.keys().filter(|(metric, _)| metric == name);
        series.filter_map(|(_, labels)| labels.get(label)).collect()
    }

    /// Returns the number of values in the histogram with these labels. There must be exactly one such series.
    pub fn count(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let mut series = self.series(name, labels);
        let Some(Value::Histogram(buckets)) = series.next() else { panic!("{name} is no histogram with {labels:?}") };
        assert!(series.next().is_none(), "{name} has several series with {labels:?}");
        assert!(buckets.is_sorted_by(|a: &HistogramCount, b| a.less_than < b.less_than && a.count <= b.count));
        buckets.last().filter(|last| last.less_than.is_infinite()).expect("the last bucket has everything").count
    }
}

/// Returns the warnings of `ouzel cluster status` about bounded tables.
pub fn node_warnings(address: SocketAddr) -> Vec<String> {
    let cluster = json(address, "/api/v1/cluster");
    let warnings = cluster["health"]["warnings"].as_array().expect("a list");
    let texts = warnings.iter().filter_map(|warning| warning["what"].as_str());
    texts.filter(|text| text.contains("of its limit for")).map(str::to_owned).collect()
}
