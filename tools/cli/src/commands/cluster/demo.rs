//! `ouzel cluster try --demo`: sets up a small shop, and runs its applications as tasks of this process. They are
//! ordinary clients, which retry quietly whatever the user does to the cluster, and never recreate a deleted topic.

mod records;

use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use futures_util::TryStreamExt;
use ouzel_admin_api::NewBackup;
use ouzel_admin_api::client::Http;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_client::{
    Admin, Client, ClientSecurity, ErrorCode, GroupConsumer, GroupConsumerConfig, NewTopic, OutOfRange, Producer,
    ProducerConfig, Queue, Record, Subscription, TopicChange,
};
use ouzel_schemas::api::SchemaRequest;
use ouzel_schemas::{SchemaId, Sources, Worker, lookup};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub(super) use self::records::ORDERS;
use self::records::{EMAILS, PAGE_VIEWS, PAYMENT_SCHEMA, PAYMENTS, Stream};
use super::args::TryArgs;
use crate::commands::queue::args::QueueCreateArgs;
use crate::commands::{backup, queue};
use crate::connect::client_config;
use crate::registry::Registry;

const BUCKET_DIRECTORY: &str = "backups";
const BACKUP_SETTINGS: [(&str, &str); 3] =
    [("backup.interval.ms", "15s"), ("backup.retention.ms", "30m"), ("remote.storage.delete.interval.ms", "1m")];
/// Incremental backups keep old packs alive for up to a day, so the bucket only stays small with regular full ones.
const FULL_BACKUP_EVERY: Duration = Duration::from_mins(10);
const SEGMENT_MS: &str = "600000";
/// The settings of the shop's topics, each with the broker setting that replaces it if the user passes that.
const RETENTION: [(&str, &str, &str); 2] =
    [("retention.ms", "3600000", "log.retention.ms"), ("segment.ms", SEGMENT_MS, "log.roll.ms")];
/// The queue's topics are limited by size, because waiting jobs would expire while a kept cluster is stopped.
const QUEUE_RETENTION: [(&str, &str); 2] = [("retention.bytes", "1048576"), ("segment.bytes", "1048576")];

/// The pause between the batches of a producer or consumer. It decides how much CPU the demo takes.
const TICK: Duration = Duration::from_secs(1);
/// Just enough for the busiest times, so that some jobs have to wait.
const EMAILS_RUNNING_MAX: usize = 7;
/// The time that the consumers get to leave their groups, so that the next run does not wait for them to time out.
const LEAVE_WAIT: Duration = Duration::from_secs(2);

/// Returns the settings that the demo gives to the nodes. A kept cluster keeps its bucket even without `--demo`,
/// because its metadata refers to it.
pub(super) fn node_settings(directory: &Path, is_demo: bool) -> Result<Vec<(String, String)>> {
    let bucket = std::path::absolute(directory.join(BUCKET_DIRECTORY))?;
    if !is_demo && !bucket.exists() {
        return Ok(Vec::new());
    }
    Ok(vec![("remote.storage.url".to_owned(), format!("file://{}", bucket.display()))])
}

/// The running applications of the shop.
pub(super) struct Shop {
    /// The producers and the backups, which can be cancelled at any time.
    writers: JoinSet<Infallible>,
    /// The members of groups, which leave when `open` is dropped.
    members: JoinSet<()>,
    open: watch::Sender<()>,
}

impl Shop {
    /// Creates whatever is missing, starts the traffic, and asks for the first backup.
    pub(super) async fn open(args: &TryArgs, brokers: &str, ports: &str, security: &ClientSecurity) -> Result<Shop> {
        let connect = |name: &str| Client::connect(brokers.to_owned(), client_config(security.clone()).name(name));
        let admin_port = || Http::new(ports).with_security(security);
        let admin = connect("shop-setup").await?.admin();
        create_topics(&admin, args).await?;
        create_queue(&admin).await?;
        configure_cluster(&admin, args).await.context("cannot apply the demo's settings")?;
        let mut payments = Some(AvroEncoder::register(admin_port()).await?);

        let mut shop = Shop { writers: JoinSet::new(), members: JoinSet::new(), open: watch::Sender::new(()) };
        for stream in [ORDERS, PAGE_VIEWS, PAYMENTS, EMAILS] {
            let config = ProducerConfig::default().delivery_timeout(Duration::from_secs(30));
            let producer = connect(stream.client).await?.producer(config)?;
            shop.writers.spawn(produce(producer, stream, payments.take_if(|_| stream.topic == PAYMENTS.topic)));
        }
        let groups: [(_, _, Pace); 3] =
            [("shipping", ORDERS, steady), ("accounting", PAYMENTS, steady), ("analytics", PAGE_VIEWS, uneven)];
        for (group, stream, pace) in groups {
            let config = GroupConsumerConfig::new(group, Subscription::topics([stream.topic]))
                .offset_reset(OutOfRange::Earliest)
                .wait_for_topics(true)
                .auto_commit_interval(None);
            let consumer = connect(&format!("{group}-service")).await?.group_consumer(config)?;
            shop.members.spawn(consume(consumer, pace, shop.open.subscribe()));
        }
        shop.members.spawn(send_emails(connect("mailer").await?, shop.open.subscribe()));

        // A user who has chosen a schedule should not get any other backups.
        if given(args, "backup.interval.ms").is_none() {
            shop.writers.spawn(make_full_backups(admin_port()));
        }
        Ok(shop)
    }

    pub(super) async fn close(self) {
        let Shop { writers, members, open } = self;
        drop((writers, open));
        // Without a quorum, the members cannot leave.
        let _ = timeout(LEAVE_WAIT, members.join_all()).await;
    }
}

/// Changes the settings in the running cluster, because a kept one would ignore them in the nodes' flags.
async fn configure_cluster(admin: &Admin, args: &TryArgs) -> Result<()> {
    let settings = BACKUP_SETTINGS.map(|(key, value)| (key.into(), Some(given(args, key).unwrap_or(value).into())));
    admin.alter_cluster(&settings).await?;

    // Only rolled segments are compacted, and until then every full backup would copy all commits.
    let roll = vec![("segment.ms".to_owned(), Some(SEGMENT_MS.to_owned()))];
    Ok(admin.alter_topic(OFFSETS_TOPIC, TopicChange::default().configs(roll)).await?)
}

/// Returns the value that the user has passed for a setting.
fn given<'a>(args: &'a TryArgs, key: &str) -> Option<&'a str> {
    args.set.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.as_str())
}

async fn create_topics(admin: &Admin, args: &TryArgs) -> Result<()> {
    for Stream { topic: name, .. } in [ORDERS, PAGE_VIEWS, PAYMENTS] {
        let mut topic = NewTopic::named(name).partitions(args.nodes);
        for (key, value, default_key) in RETENTION {
            if given(args, default_key).is_none() {
                topic = topic.config(key, value);
            }
        }
        if let Err(error) = admin.create_topic(topic).await
            && error.code() != Some(ErrorCode::TopicAlreadyExists)
        {
            return Err(error).with_context(|| format!("cannot create the demo's topic {name}"));
        }
    }
    Ok(())
}

async fn create_queue(admin: &Admin) -> Result<()> {
    let args = QueueCreateArgs {
        queue: EMAILS.topic.to_owned(),
        partitions: Some(3),
        attempts: Some(3),
        backoff: Some(2000),
        ..QueueCreateArgs::default()
    };
    let created = queue::create::create(admin, &args).await.context("cannot create the demo's queue")?;
    let limits = QUEUE_RETENTION.map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
    for topic in [&args.queue].into_iter().chain(&created.letters) {
        admin.alter_topic(topic, TopicChange::default().configs(limits.to_vec())).await?;
    }
    Ok(())
}

/// The registered schema of the payments, and the process that encodes them.
struct AvroEncoder {
    id: SchemaId,
    sources: Sources,
    worker: Worker,
}

impl AvroEncoder {
    async fn register(admin_port: Http) -> Result<AvroEncoder> {
        let registry = Registry::at_admin_port(admin_port);
        let schema = SchemaRequest { schema: PAYMENT_SCHEMA.to_owned(), ..SchemaRequest::default() };
        let id = registry.register(&format!("{}-value", PAYMENTS.topic), &schema, false).await;
        let id = id.context("cannot register the demo's schema")?;
        let sources = lookup::sources(&registry, id).await.map_err(|why| anyhow!("cannot load schema {id}: {why}"))?;
        Ok(AvroEncoder { id, sources, worker: Worker::default() })
    }

    async fn encode(&mut self, json: &str) -> Result<Vec<u8>> {
        if self.worker.loaded_type(self.id).is_none() {
            self.worker.load(self.id, self.sources.clone()).await?;
        }
        Ok(self.worker.encode(self.id, json, None).await?)
    }
}

/// Sends the records that have become due, once per tick. Those of a longer outage are skipped.
async fn produce(producer: Producer, stream: Stream, mut encoder: Option<AvroEncoder>) -> Infallible {
    let mut next = 0;
    loop {
        let due = stream.due_within(2 * TICK);
        let numbers = due.start.max(next)..due.end;
        next = due.end;
        let sending = async {
            for (key, json) in numbers.map(stream.record) {
                let value = match &mut encoder {
                    Some(encoder) => encoder.encode(&json).await?,
                    None => json.into_bytes(),
                };
                producer.enqueue(Record::to(stream.topic).key(key).value(value)).await?;
            }
            anyhow::Ok(producer.flush().await?)
        };
        let (sent, ()) = tokio::join!(sending, sleep(TICK));
        note_failure(stream.client, sent);
    }
}

/// The number of records that a group can process in one tick, given the time since it started.
type Pace = fn(Duration) -> usize;

fn steady(_: Duration) -> usize {
    1000
}

/// Falls behind the page views for 45 s of every 90, and then catches up.
fn uneven(elapsed: Duration) -> usize {
    if elapsed.as_secs() % 90 < 45 { 8 } else { 80 }
}

async fn consume(mut consumer: GroupConsumer, pace: Pace, mut open: watch::Receiver<()>) {
    let begun = Instant::now();
    let reading = async {
        loop {
            let batch = async {
                consumer.poll(pace(begun.elapsed())).await?;
                anyhow::Ok(consumer.commit().await?)
            };
            let (read, ()) = tokio::join!(batch, sleep(TICK));
            note_failure("consumer", read);
        }
    };
    tokio::select! {
        () = reading => {}
        _ = open.changed() => {}
    }
    consumer.leave().await;
}

async fn send_emails(client: Client, mut open: watch::Receiver<()>) {
    while open.has_changed().is_ok() {
        match client.queue(EMAILS.topic, [EMAILS.topic]).await {
            Ok(mut queue) => {
                tokio::select! {
                    worked = work(&mut queue) => note_failure("mailer", worked),
                    _ = open.changed() => {}
                }
                queue.close().await;
            }
            Err(error) => note_failure("mailer", Err(error.into())),
        }
        let _ = timeout(TICK, open.changed()).await;
    }
}

async fn work(queue: &mut Queue) -> Result<()> {
    let working = queue.try_for_each_concurrent(EMAILS_RUNNING_MAX, |job| async move {
        sleep(TICK).await;
        if records::is_delivered(job.value_str().unwrap_or_default(), job.delivery_count()) {
            job.accept();
        } else {
            job.release();
        }
        Ok(())
    });
    Ok(working.await?)
}

/// Makes a backup as soon as there are records, so that a restore works right away, and then a full one now and then.
async fn make_full_backups(mut admin_port: Http) -> Infallible {
    sleep(TICK).await;
    loop {
        let requested = admin_port.post(backup::create::PATH, &NewBackup { full: true }).await;
        note_failure("backup", requested.map(drop).map_err(Into::into));
        sleep(FULL_BACKUP_EVERY).await;
    }
}

/// Logs a failure at the debug level only, because the user is invited to break things.
fn note_failure(task: &str, result: Result<()>) {
    if let Err(error) = result {
        tracing::debug!(task, "the demo will try again: {error:#}");
    }
}
