//! Connections that misuse the broker: they stay idle, stop in the middle of a frame, or read one byte at a time. A
//! normal connection keeps producing beside them. This module measures the broker's costs and the delay of the normal
//! connection. It does not judge the figures. Runs on the generator's thread.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_client::ClientSecurity;
use ouzel_client::wire::Stream;
use ouzel_protocol::native::{
    Api, FRAME_HEADER_BYTES, FetchPartition, FetchRequest, ProducePartition, ProduceRequest, ProduceResponse,
    request_frame,
};
use ouzel_protocol::{BatchBuilder, Codec, CorrelationId, Dialect, ErrorCode, IsolationLevel, Offset, OffsetSpec};
use ouzel_toolkit::wire::{Wire, open_stream};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::args::{HoldArgs, HoldKind};
use crate::payload::Payloads;
use crate::process::{self, Usage};
use crate::session::Session;
use crate::topic::Topic;

/// Time between two bytes of a connection that sends or reads them one by one.
const BYTE_EVERY: Duration = Duration::from_secs(1);
/// Time between two produce requests of the normal connection.
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// Bytes of the normal connection's batch. This is more than a broker accepts without granting memory for it.
const PROBE_BYTES: usize = 200 * 1024;
/// Time for buffers to be freed before memory is measured.
const SETTLE: Duration = Duration::from_millis(500);
/// Time after which the next bootstrap address is tried.
const NODE_WAIT: Duration = Duration::from_secs(2);
/// Fetches that a slow reader sends at once.
const SLOW_FETCHES: u64 = 4;
/// Longest wait of a long poll. The broker may use a shorter one.
const LONG_POLL_MS: u32 = 3_600_000;

/// The result of a hold.
#[derive(Clone, Debug, Default, Serialize)]
pub struct HoldReport {
    /// The behaviour of the connections.
    pub kind: HoldKind,
    /// Number of requested connections.
    pub connections: usize,
    /// Connections that the broker accepted.
    pub opened: usize,
    /// Connections that the broker closed before the end.
    pub ended: usize,
    /// Length of the hold in seconds.
    pub seconds: f64,
    /// Resident memory of the broker before the first connection. 0 if its process is not known.
    pub broker_rss_bytes_before: u64,
    /// Resident memory at the end of the hold.
    pub broker_rss_bytes: u64,
    /// Resident memory that the hold added.
    pub broker_rss_bytes_added: u64,
    /// Largest resident memory since the broker started.
    pub broker_rss_bytes_max: u64,
    /// CPU time of the broker during the hold, as a percentage of one core.
    pub broker_cpu_percent: f64,
    /// Acknowledged produce requests of the normal connection.
    pub probes: u64,
    /// Produce requests that were refused or got no response.
    pub probe_errors: u64,
    /// Time of the slowest acknowledgement, in milliseconds.
    pub probe_ms_max: f64,
}

/// Opens the connections, holds them, and returns the report. The flags of the load itself have no effect.
pub fn run(args: &HoldArgs) -> Result<HoldReport> {
    crate::session::block_on(hold(args))
}

async fn hold(args: &HoldArgs) -> Result<HoldReport> {
    process::raise_open_files();
    let session = Session::open(&args.load).await?;
    let pid = session.broker_pid;
    let usage = || pid.and_then(|pid| Usage::of(pid).ok()).unwrap_or_default();
    let mut probe = Probe::open(&session.topic, &args.load.security).await?;
    probe.produce().await.context("the well-behaved connection's first produce")?;
    tokio::time::sleep(SETTLE).await;
    let before = usage();
    let (end, ended) = watch::channel(false);
    let mut holders = JoinSet::new();
    let bootstrap = session.embedded.as_ref().map_or_else(|| args.load.bootstrap(), |own| own.bootstrap().to_string());
    let address = first_responding(&bootstrap, &args.load.security).await;
    let ends = session.topic.offsets(&session.admin, OffsetSpec::Latest).await?;
    let end_offset = session.topic.partitions.first().and_then(|(first, _)| ends.get(first)).copied();
    let begin = Rc::new(opening_bytes(args, &session.topic, end_offset.unwrap_or(Offset(0)))?);
    let connections = args.load.connections(session.topic.shards);
    let mut opened = 0;
    for _ in 0..connections {
        let Ok(stream) = open(address, args.kind, &args.load.security).await else { continue };
        opened += 1;
        holders.spawn_local(keep(args.kind, stream, Rc::clone(&begin), ended.clone()));
    }
    if opened == 0 {
        bail!("the broker at {address} accepted none of {connections} connections");
    }
    tokio::time::sleep(SETTLE).await;
    let started = Instant::now();
    let cpu = usage().cpu_s;
    let mut report = HoldReport {
        kind: args.kind,
        connections,
        opened,
        broker_rss_bytes_before: before.rss_bytes,
        ..HoldReport::default()
    };
    let until = started + Duration::from_secs_f64(args.load.limits().seconds.unwrap_or_default());
    if is_quiet(args.kind) {
        // Sends no produce requests, because the broker's idle CPU time is measured.
        tokio::time::sleep_until(until.into()).await;
    } else {
        probe.run(until, &session.topic, &args.load.security, &mut report).await;
    }
    let after = usage();
    report.seconds = started.elapsed().as_secs_f64();
    report.broker_cpu_percent = (after.cpu_s - cpu) / report.seconds * 100.0;
    report.broker_rss_bytes = after.rss_bytes;
    report.broker_rss_bytes_added = after.rss_bytes.saturating_sub(before.rss_bytes);
    report.broker_rss_bytes_max = after.rss_bytes_max;
    end.send_replace(true);
    while let Some(kept) = holders.join_next().await {
        report.ended += usize::from(!kept.unwrap_or(false));
    }
    session.close().await?;
    Ok(report)
}

/// Returns the first address of a list at which a broker responds, or else the last one.
async fn first_responding<'a>(mut list: &'a str, security: &ClientSecurity) -> &'a str {
    while let Some((address, rest)) = list.split_once(',') {
        if matches!(tokio::time::timeout(NODE_WAIT, open_stream(address, security)).await, Ok(Ok(_))) {
            return address;
        }
        list = rest;
    }
    list
}

/// Returns whether the connections leave the broker idle.
fn is_quiet(kind: HoldKind) -> bool {
    matches!(kind, HoldKind::Idle | HoldKind::Silent | HoldKind::LongPoll)
}

/// Opens a connection. Unless the kind is silent, starts TLS, sends the Hello and logs in.
async fn open(address: &str, kind: HoldKind, security: &ClientSecurity) -> Result<Stream> {
    if kind == HoldKind::Silent {
        return Ok(Stream::Plain(TcpStream::connect(address).await?));
    }
    open_stream(address, security).await
}

/// Returns the first bytes that each connection sends.
fn opening_bytes(args: &HoldArgs, topic: &Topic, end_offset: Offset) -> Result<Vec<u8>> {
    let fetch = |correlation: u64, everything: bool| {
        let partitions = topic.partitions.iter().map(|(partition, _)| FetchPartition {
            topic_id: topic.topic_id,
            partition: *partition,
            offset: if everything { Offset(0) } else { end_offset },
            max_bytes: u32::MAX,
        });
        let partitions = if everything { partitions.collect() } else { partitions.take(1).collect() };
        let request = FetchRequest {
            max_wait_ms: if everything { 0 } else { LONG_POLL_MS },
            min_bytes: 1,
            max_bytes: u32::MAX,
            partitions,
            isolation: IsolationLevel::ReadUncommitted,
        };
        request_frame(Api::Fetch, CorrelationId(correlation), |out| request.encode(out))
    };
    Ok(match args.kind {
        HoldKind::Idle | HoldKind::Silent => Vec::new(),
        HoldKind::LongPoll => fetch(1, false),
        HoldKind::SlowReader => (1..=SLOW_FETCHES).flat_map(|correlation| fetch(correlation, true)).collect(),
        HoldKind::HeaderOnly | HoldKind::ByteASecond => {
            let body_bytes = args.frame_bytes.checked_sub(FRAME_HEADER_BYTES).context("a frame holds its header")?;
            let mut frame = request_frame(Api::Produce, CorrelationId(1), |out| out.resize(out.len() + body_bytes, 0));
            if args.kind == HoldKind::HeaderOnly {
                frame.truncate(FRAME_HEADER_BYTES);
            }
            frame
        }
    })
}

/// Keeps one connection in its state. Returns `true` if the broker left it open until the end.
async fn keep(kind: HoldKind, mut stream: Stream, begin: Rc<Vec<u8>>, mut ended: watch::Receiver<bool>) -> bool {
    let misbehave = async {
        match kind {
            HoldKind::Idle | HoldKind::Silent | HoldKind::HeaderOnly => {
                send(&mut stream, &begin).await?;
                // This read returns when the broker closes the connection.
                stream.read_u8().await.map(drop)
            }
            HoldKind::LongPoll => {
                let mut sink = [0; 4096];
                loop {
                    send(&mut stream, &begin).await?;
                    if stream.read(&mut sink).await? == 0 {
                        return Ok(());
                    }
                }
            }
            HoldKind::ByteASecond => {
                for byte in begin.iter() {
                    send(&mut stream, &[*byte]).await?;
                    tokio::time::sleep(BYTE_EVERY).await;
                }
                Ok(())
            }
            HoldKind::SlowReader => {
                send(&mut stream, &begin).await?;
                loop {
                    stream.read_u8().await?;
                    tokio::time::sleep(BYTE_EVERY).await;
                }
            }
        }
    };
    let result: std::io::Result<()> = tokio::select! {
        _ = ended.wait_for(|is_over| *is_over) => return true,
        result = misbehave => result,
    };
    drop(result);
    false
}

async fn send(stream: &mut Stream, bytes: &[u8]) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// The normal connection.
struct Probe {
    wire: Wire,
    request: ProduceRequest,
}

impl Probe {
    async fn open(topic: &Topic, security: &ClientSecurity) -> Result<Probe> {
        let (partition, address) = topic.partitions.first().context("a topic has a partition")?;
        let mut builder = BatchBuilder::new(Dialect::Native, Codec::None, None);
        builder.push(0, None, Some(&Payloads::new(1).make(PROBE_BYTES)), &[]);
        let batch = Bytes::from(builder.build()?);
        let partition = ProducePartition { topic_id: topic.topic_id, partition: *partition, batch };
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions: vec![partition] };
        Ok(Probe { wire: Wire::connect(address, security).await?, request })
    }

    async fn produce(&mut self) -> Result<()> {
        let body = self.wire.call(Api::Produce, |out| self.request.encode(out)).await?;
        match ProduceResponse::decode(&body)?.partitions.first() {
            Some(result) if result.error == ErrorCode::None => Ok(()),
            Some(result) => bail!("the broker refused a produce: {}", result.error),
            None => bail!("the broker sent a produce response without a result"),
        }
    }

    async fn run(&mut self, until: Instant, topic: &Topic, security: &ClientSecurity, report: &mut HoldReport) {
        while Instant::now() < until {
            let sent = Instant::now();
            match self.produce().await {
                Ok(()) => {
                    report.probes += 1;
                    report.probe_ms_max = report.probe_ms_max.max(sent.elapsed().as_secs_f64() * 1000.0);
                }
                Err(_) => {
                    report.probe_errors += 1;
                    if let Ok(again) = Probe::open(topic, security).await {
                        *self = again;
                    }
                }
            }
            tokio::time::sleep(PROBE_EVERY).await;
        }
    }
}
