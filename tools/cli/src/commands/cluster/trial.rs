//! `ouzel cluster try`: runs the nodes of a cluster as child processes, and prints the leaders whenever they change.
//! The nodes are ordinary brokers: this module only starts them and asks them as any client can.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::client::{CLUSTER_PATH, Http};
use ouzel_admin_api::{ClusterStatus, Topic, Topics};
use ouzel_client::{ErrorCode, NewTopic};
use ouzel_protocol::units::counted;
use ouzel_runtime::private;
use ouzel_security::{Keyring, Token};
use ouzel_toolkit::host::default_parent;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::args::TryArgs;
use super::child::{ChildNode, Port};
use super::demo::{self, Shop};
use super::replication::{metadata_leader, state_of};
use crate::commands::profile::export;
use crate::connect::{block_on, connect_to, parse};
use crate::login::LoginArgs;
use crate::output::{listed, print_json, print_line, print_note, table};
use crate::ownership::check_directory;
use crate::shell::shell_word;
use crate::target::{Source, Target};

const TOPIC: &str = "demo";
/// The files of a secure cluster: its token, and the settings and the CA for kcat.
const TOKEN_FILE: &str = "token";
const KCAT_FILE: &str = "kcat.conf";
const AUTHORITY_FILE: &str = "ca.pem";
/// Most topics whose partitions are shown.
const TOPIC_COUNT_MAX: usize = 5;
/// Most partitions of one topic that are named in a row. More are only counted.
const NAMED_COUNT_MAX: usize = 8;
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The demo may run for hours, and asking takes more CPU than its traffic does.
const DEMO_LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time after which another node is asked, because this one may be frozen. A node itself waits less for a frozen one.
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
const START_WAIT: Duration = Duration::from_secs(60);

/// Runs a cluster until a signal ends it, or until a node fails by itself.
pub(crate) fn run(args: &TryArgs, json: bool) -> Result<()> {
    ChildNode::check_settings(&args.set)?;
    let temporary;
    let directory = if let Some(given) = &args.data_dir {
        check_directory(given)?;
        private::create_dir_all(given).with_context(|| format!("cannot create {}", given.display()))?;
        given.as_path()
    } else {
        let created = tempfile::Builder::new().prefix("ouzel-try-").tempdir_in(default_parent());
        temporary = created.context("cannot create a temporary directory; choose one with --data-dir")?;
        temporary.path()
    };
    let token_file = token_file(directory, args.secure)?;
    let security = LoginArgs::of_token(token_file.clone()).security()?;
    let ids = (0..).take_while(|id| *id < args.nodes || ChildNode::exists(directory, *id));
    let settings = [demo::node_settings(directory, args.demo)?, args.set.clone()].concat();
    let nodes = ids.map(|id| ChildNode::new(directory, id, token_file.clone(), settings.clone()));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let ports = nodes.iter().map(|node| Http::new(&node.address(Port::Admin)).with_security(&security)).collect();
    let mut trial = LocalCluster { args, directory, token_file, nodes, ports, shop: None };
    trial.nodes[0].check_config(&trial.addresses(Port::Peer))?;
    block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        let outcome = tokio::select! {
            outcome = trial.watch(json) => outcome,
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
            _ = hangup.recv() => Ok(()),
        };
        if let Some(shop) = trial.shop.take() {
            shop.close().await;
        }
        ChildNode::stop_all(&mut trial.nodes).await;
        outcome
    })
}

/// Returns the token file of a secure cluster. Creates it for a new cluster if `is_secure`.
fn token_file(directory: &Path, is_secure: bool) -> Result<Option<PathBuf>> {
    let path = std::path::absolute(directory.join(TOKEN_FILE))?;
    if is_secure && !path.exists() {
        ensure!(
            !ChildNode::exists(directory, 0),
            "the cluster in {} has no token; leave --secure out, or choose another --data-dir",
            directory.display()
        );
        let written = ouzel_broker::write_token_file(&path, &Keyring::from(Token::generate()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(path.exists().then_some(path))
}

struct LocalCluster<'a> {
    args: &'a TryArgs,
    directory: &'a Path,
    token_file: Option<PathBuf>,
    nodes: Vec<ChildNode>,
    /// The admin ports. The first one is asked, until it does not respond.
    ports: Vec<Http>,
    shop: Option<Shop>,
}

/// The printed state of the cluster.
#[derive(PartialEq, Serialize)]
struct Report {
    kafka: String,
    native: String,
    schema_registry: String,
    data_dir: String,
    token_file: Option<String>,
    whole: bool,
    summary: String,
    metadata_leader: Option<u32>,
    nodes: Vec<NodeRow>,
}

#[derive(PartialEq, Serialize)]
struct NodeRow {
    id: u32,
    pid: Option<u32>,
    state: String,
    admin: String,
    /// The partitions that the node leads, by topic.
    leads: BTreeMap<String, Vec<u32>>,
}

impl LocalCluster<'_> {
    async fn watch(&mut self, json: bool) -> Result<()> {
        if !json {
            print_line(&format!(
                "Starting {}. Data and logs: {}",
                counted(self.nodes.len(), "node"),
                self.directory.display()
            ))?;
        }
        self.until_whole().await?;
        if self.args.demo {
            let (brokers, ports) = (self.addresses(Port::Native), self.addresses(Port::Admin));
            let security = LoginArgs::of_token(self.token_file.clone()).security()?;
            self.shop = Some(Box::pin(Shop::open(self.args, &brokers, &ports, &security)).await?);
        } else {
            self.create_topic().await?;
        }
        self.until_whole().await?;
        if let Some(token_file) = &self.token_file {
            self.write_kcat_settings(token_file).await?;
        }
        if self.args.demo && !json { self.print_news().await } else { self.print_reports(json).await }
    }

    /// Prints the state of the cluster, and again whenever it changes.
    async fn print_reports(&mut self, json: bool) -> Result<()> {
        let begun = Instant::now();
        let mut shown = None;
        loop {
            self.keep_running()?;
            if let Some(report) = self.report().await.filter(|report| shown.as_ref() != Some(report)) {
                match shown {
                    _ if json => print_json(&report)?,
                    None => print_line(&format!("\n{}\n\n{}", report.text(), self.hints(&report)))?,
                    Some(_) => print_line(&format!("\n{:.1} s: {}", begun.elapsed().as_secs_f64(), report.text()))?,
                }
                shown = Some(report);
            }
            sleep(if self.args.demo { DEMO_LOOK_EVERY } else { LOOK_EVERY }).await;
        }
    }

    /// Prints the demo's hints, and then only a line per failover and recovery, so that the hints stay on the screen.
    async fn print_news(&mut self) -> Result<()> {
        print_line(&self.demo_hints())?;
        let mut shown = self.recovery_news();
        loop {
            self.keep_running()?;
            if let Some(news) = self.news().await.filter(|news| *news != shown) {
                print_line(&news)?;
                shown = news;
            }
            sleep(DEMO_LOOK_EVERY).await;
        }
    }

    /// Describes the cluster if it is healthy or has killed nodes, but not in the states between those.
    async fn news(&mut self) -> Option<String> {
        let down: Vec<u32> = self.nodes.iter().filter(|node| node.pid().is_none()).map(|node| node.id).collect();
        let subject =
            if down.len() == 1 { format!("Node {} is", down[0]) } else { format!("Nodes {} are", listed(&down)) };
        if 2 * down.len() >= self.nodes.len() {
            return Some(format!("{subject} down, so the shop has to wait until a majority is back."));
        }
        let Some(ClusterStatus { health, .. }) = replication(&mut self.ports[0]).await else {
            self.ports.rotate_left(1);
            return None;
        };
        if down.is_empty() {
            return health.is_healthy.then(|| self.recovery_news());
        }
        let has_failed_over = !health.is_healthy && health.topics.leaderless.is_empty();
        let seconds = self.args.restart_seconds;
        has_failed_over
            .then(|| format!("{subject} down, and the others have taken over. The demo restarts it after {seconds} s."))
    }

    fn recovery_news(&self) -> String {
        format!("All nodes are up and in sync. To do it again: kill -9 {}", self.pid_to_kill())
    }

    /// Returns the process of node 1, because the links lead to node 0.
    fn pid_to_kill(&self) -> String {
        self.nodes[1].pid().map_or_else(|| "PID".to_owned(), |pid| pid.to_string())
    }

    /// Waits until every node sees the whole cluster.
    async fn until_whole(&mut self) -> Result<()> {
        let begun = Instant::now();
        for index in 0..self.ports.len() {
            loop {
                self.keep_running()?;
                let seen = replication(&mut self.ports[index]).await;
                if seen.as_ref().is_some_and(|seen| seen.nodes.len() >= self.nodes.len() && seen.health.is_healthy) {
                    break;
                }
                ensure!(
                    begun.elapsed() < START_WAIT,
                    "the cluster did not form within a minute (node {index}: {}); with --data-dir the logs are kept",
                    seen.map_or_else(|| "no response".to_owned(), |seen| seen.health.summary)
                );
                sleep(LOOK_EVERY / 4).await;
            }
        }
        Ok(())
    }

    fn keep_running(&mut self) -> Result<()> {
        let peers = self.addresses(Port::Peer);
        let pause = Duration::from_secs(self.args.restart_seconds.into());
        for node in &mut self.nodes {
            node.keep_running(&peers, pause)?;
        }
        Ok(())
    }

    async fn create_topic(&self) -> Result<()> {
        let admin = connect_to(&self.target(Port::Native), None).await?.admin();
        match admin.create_topic(NewTopic::named(TOPIC).partitions(2 * self.args.nodes)).await {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn write_kcat_settings(&self, token_file: &Path) -> Result<()> {
        let authority_file = token_file.with_file_name(AUTHORITY_FILE);
        let text = match export::for_kcat(self.target(Port::Kafka), authority_file).await {
            Ok(text) => text,
            // In a kept cluster, admin may have got another password.
            Err(error) => {
                print_note(&format!("warning: {KCAT_FILE} was not written: {error}"));
                return Ok(());
            }
        };
        let path = token_file.with_file_name(KCAT_FILE);
        let file = private::file_options().create(true).truncate(true).write(true).open(&path);
        file.and_then(|mut file| writeln!(file, "{text}")).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the nodes as a target. The login of the environment is meant for a real cluster.
    fn target(&self, port: Port) -> Target {
        let login = LoginArgs::of_token(self.token_file.clone());
        Target { address: self.addresses(port), admin: None, source: Source::Flags, login }
    }

    /// Returns the cluster as one node sees it; `None` if that node does not respond.
    async fn report(&mut self) -> Option<Report> {
        let rows = self.nodes.iter().map(|node| NodeRow {
            id: node.id,
            pid: node.pid(),
            state: "down".to_owned(),
            admin: node.address(Port::Admin),
            leads: [].into(),
        });
        let mut report = Report {
            kafka: self.addresses(Port::Kafka),
            native: self.addresses(Port::Native),
            schema_registry: self.urls(Port::Http).join(","),
            data_dir: self.directory.display().to_string(),
            token_file: self.token_file.as_ref().map(|path| path.display().to_string()),
            whole: false,
            summary: "no node is up".to_owned(),
            metadata_leader: None,
            nodes: rows.collect(),
        };
        if report.nodes.iter().any(|node| node.pid.is_some()) && report.fill(&mut self.ports[0]).await.is_none() {
            self.ports.rotate_left(1);
            return None;
        }
        Some(report)
    }

    fn addresses(&self, port: Port) -> String {
        self.nodes.iter().map(|node| node.address(port)).collect::<Vec<_>>().join(",")
    }

    /// Returns the URL of one HTTP listener of each node.
    fn urls(&self, port: Port) -> Vec<String> {
        let scheme = if self.token_file.is_some() { "https" } else { "http" };
        self.nodes.iter().map(|node| format!("{scheme}://{}", node.address(port))).collect()
    }

    fn hints(&self, Report { kafka, native, schema_registry, .. }: &Report) -> String {
        let console = self.urls(Port::Admin).swap_remove(0);
        let seconds = self.args.restart_seconds;
        let kill = self.pid_to_kill();
        let data = if self.args.data_dir.is_some() { "keeps" } else { "deletes" };
        let (mut kcat, mut login, mut more) = (String::new(), String::new(), String::new());
        if let Some(token) = &self.token_file {
            let settings = shell_word(&token.with_file_name(KCAT_FILE).to_string_lossy());
            kcat = format!(" -F {settings}");
            login = format!(" OUZEL_TOKEN_FILE={}", shell_word(&token.to_string_lossy()));
            more = format!(
                "
  ouzel security status
  ouzel user create alice > alice.pass
  ouzel acl add --user alice --preset producer --topic {TOPIC}
  echo hello | ouzel produce {TOPIC} --user alice --password-file alice.pass

Log in to the console as admin, with the password in {settings}.
Your browser will warn about the certificate. Add an exception for this site rather than importing {AUTHORITY_FILE}."
            );
        }
        format!(
            "The topic {TOPIC} has three replicas. In another shell:

  export BROKERS={kafka}
  seq 1000 | kcat{kcat} -b $BROKERS -P -t {TOPIC}
  kcat{kcat} -b $BROKERS -C -t {TOPIC} -e -q | wc -l

  export OUZEL_BOOTSTRAP={native}{login}
  ouzel topic describe {TOPIC}
  ouzel cluster status{more}

Kill node 1 with `kill -9 {kill}`. It starts again after {seconds} s and catches up.
The console is at {console}/#/cluster
The schema registry is at {schema_registry}
Those URLs also accept records, in a POST to /topics/{TOPIC}/record
For a cluster with traffic, consumer groups, a queue and backups, add --demo.
Ctrl-C stops the nodes and {data} their data."
        )
    }

    /// Returns the things to try. Each command names this cluster, so that pasting it cannot delete a real topic.
    fn demo_hints(&self) -> String {
        let console = self.urls(Port::Admin).swap_remove(0);
        let (ouzel, topic, kill) = (program(), demo::ORDERS.topic, self.pid_to_kill());
        let data = if self.args.data_dir.is_some() { "keeps" } else { "deletes" };
        let kafka = self.nodes[0].address(Port::Kafka);
        let (mut flags, mut login) = (format!("-b {kafka}"), String::new());
        if let Some(token) = &self.token_file {
            flags += &format!(" --token-file {}", shell_word(&token.to_string_lossy()));
            let settings = shell_word(&token.with_file_name(KCAT_FILE).to_string_lossy());
            login = format!("\nAccept its certificate, and log in as admin with the password in {settings}");
        }
        format!(
            "
A small shop is now running on the cluster. Watch it at {console}/#/overview{login}

1. Find a record. Open {console}/#/topics/{topic} and search for
     customer.city = Osaka

2. Kill a node from another shell, and watch the others take over:
     kill -9 {kill}

3. Delete a topic, and get it back from the last backup:
     {ouzel} topic delete {topic} --yes {flags}
     {ouzel} backup restore --topic {topic} {flags}

Kafka clients can connect to {kafka}. Ctrl-C stops the nodes and {data} their data.
"
        )
    }
}

impl Report {
    async fn fill(&mut self, port: &mut Http) -> Option<()> {
        let seen = replication(port).await?;
        self.metadata_leader = metadata_leader(&seen);
        self.nodes.iter_mut().for_each(|node| state_of(&seen, node.id).unwrap_or("down").clone_into(&mut node.state));
        (self.whole, self.summary) = (seen.health.is_healthy, seen.health.summary);

        let topics: Topics = parse(&get(port, "/api/v1/topics").await?).ok()?;
        let names = topics.topics.iter().map(|topic| topic.topic.as_str());
        for name in names.filter(|name| !name.starts_with("__")).take(TOPIC_COUNT_MAX) {
            let topic: Topic = parse(&get(port, &format!("/api/v1/topics/{name}")).await?).ok()?;
            for partition in topic.partitions {
                if let Some(node) = self.nodes.iter_mut().find(|node| partition.leader == Some(node.id)) {
                    node.leads.entry(name.to_owned()).or_default().push(partition.partition);
                }
            }
        }
        Some(())
    }

    fn text(&self) -> String {
        let rows = self.nodes.iter().map(|node| {
            let topics = node.leads.iter().map(|(topic, partitions)| match partitions.len() {
                ..=NAMED_COUNT_MAX => format!("{topic} {}", listed(partitions)),
                count => format!("{count} partitions of {topic}"),
            });
            let metadata = (self.metadata_leader == Some(node.id)).then(|| "metadata".to_owned());
            let leads = topics.chain(metadata).collect::<Vec<_>>().join("; ");
            vec![node.id.to_string(), listed(node.pid.as_slice()), node.state.clone(), leads]
        });
        format!("{}\n{}", self.summary, table(&["node", "pid", "state", "leads"], &[0, 1], rows))
    }
}

/// Returns how to run this program from another shell, which may be in another directory.
fn program() -> String {
    let is_on_path = std::env::args_os().next().is_some_and(|name| name == "ouzel");
    match std::env::current_exe() {
        Ok(path) if !is_on_path => shell_word(&path.to_string_lossy()),
        _ => "ouzel".to_owned(),
    }
}

async fn replication(port: &mut Http) -> Option<ClusterStatus> {
    parse(&get(port, CLUSTER_PATH).await?).ok()
}

async fn get(port: &mut Http, path: &str) -> Option<bytes::Bytes> {
    timeout(RESPONSE_WAIT, port.get(path)).await.ok()?.ok()
}
