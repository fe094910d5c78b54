//! Workers of a queue: outcomes, renewals, dropped calls, and a broker that restarts.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, TryStreamExt};
use ouzel_client::{Client, ClientConfig, ClientError, ClientSecurity, ErrorCode, Job, Login, NewTopic, Queue, Tls};
use ouzel_security::Keyring;

use super::{in_time, number, produce, start};
use crate::admin::get_at;
use crate::common::{Broker, directory, free_neighbours, run, stdout_of, words};

async fn set(client: &Client, name: &str, value: &str) {
    client.admin().alter_group("q", &[(name.to_owned(), Some(value.to_owned()))]).await.expect("a legal setting");
}

async fn worker(client: &Client) -> Queue {
    in_time(client.queue("q", ["t"])).await.expect("a worker")
}

/// Returns the next job, which must have this number and delivery count.
async fn take(queue: &mut Queue, expected: u32, delivery_count: u16) -> Job {
    let job = in_time(queue.recv()).await.expect("a job");
    assert_eq!((number(&job), job.delivery_count()), (expected, delivery_count));
    job
}

#[tokio::test]
async fn only_a_released_or_dropped_job_comes_again() {
    let (_broker, client) = start(1).await;
    produce(&client, 0, 0..1).await;
    let mut queue = worker(&client).await;
    produce(&client, 0, 1..4).await;

    take(&mut queue, 1, 1).await.release().await.expect("confirmed");
    drop(take(&mut queue, 1, 2).await);
    take(&mut queue, 1, 3).await.reject().await.expect("confirmed");
    let accepted = take(&mut queue, 2, 1).await;
    let unfinished = take(&mut queue, 3, 1).await;
    accepted.accept();
    in_time(queue.close()).await;

    assert!(matches!(unfinished.accept().await, Err(ClientError::Unconfirmed { .. })));
    drop(take(&mut worker(&client).await, 3, 2).await);
}

#[tokio::test]
async fn concurrent_workers_get_each_job_once() {
    let (_broker, client) = start(2).await;
    set(&client, "share.auto.offset.reset", "earliest").await;
    produce(&client, 0, 0..40).await;
    produce(&client, 1, 40..80).await;

    let workers =
        futures_util::stream::select_all([worker(&client).await, worker(&client).await, worker(&client).await]);
    let finished = workers.map_ok(|job| async move {
        let delivery = (number(&job), job.delivery_count());
        job.accept().await.map(|()| delivery)
    });
    let mut deliveries: Vec<_> = in_time(finished.try_buffer_unordered(8).take(80).try_collect()).await.expect("jobs");

    deliveries.sort_unstable();
    assert_eq!(deliveries, (0..80).map(|number| (number, 1)).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_dropped_call_loses_no_job_and_locks_no_more_than_it_wanted() {
    let (_broker, client) = start(1).await;
    let mut queue = worker(&client).await;
    produce(&client, 0, 0..5).await;

    assert!(queue.poll(2).now_or_never().is_none());
    let mut other = worker(&client).await;
    let jobs = in_time(queue.poll(2)).await.expect("jobs");

    assert_eq!(number(&jobs[0]), 0);
    assert!(jobs.len() <= 2);
    drop(take(&mut other, jobs.len() as u32, 1).await);
}

#[tokio::test]
async fn a_worker_continues_after_its_broker_was_killed() {
    let directory = directory();
    let address = free_neighbours();
    let broker = Broker::start_at(&address, directory.path(), &["--shards", "1"]);
    broker.stdout(&["topic", "create", "t", "--partitions", "1"]);
    let client = Client::connect(&*address, ClientConfig::default()).await.expect("a client");
    let mut queue = worker(&client).await;
    produce(&client, 0, 0..2).await;
    take(&mut queue, 0, 1).await.accept().await.expect("confirmed");
    let running = take(&mut queue, 1, 1).await;

    drop(broker);
    let _broker = Broker::start_at(&address, directory.path(), &["--shards", "1"]);

    assert!(matches!(in_time(running.accept()).await, Err(ClientError::Unconfirmed { .. })));
    let again = in_time(queue.recv()).await.expect("a job");
    assert_eq!(number(&again), 1);
    again.accept().await.expect("confirmed");
}

#[tokio::test]
async fn a_missing_topic_and_a_consumer_group_are_refused() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.let_billing_read_four_of_six_orders();
    let client = Client::connect(&*broker.native, ClientConfig::default()).await.expect("a client");

    for (group, topic, code) in
        [("q", "missing", ErrorCode::UnknownTopicOrPartition), ("billing", "orders", ErrorCode::GroupIdNotFound)]
    {
        assert_eq!(client.queue(group, [topic]).await.expect_err("refused").code(), Some(code));
    }
}

/// A renewal must arrive within the duration of its lock, and several fetches within the wait of an acceptance.
mod timed {
    use super::*;

    #[tokio::test]
    #[ignore = "timed: needs a quiet machine"]
    async fn quick_single_jobs_share_their_syncs() {
        let (broker, client) = start(1).await;
        let sync_count = || -> u32 {
            let metrics = get_at(broker.admin_address(), "/metrics");
            let series = metrics.lines().filter(|line| line.starts_with("ouzel_journal_syncs_total"));
            series.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u32>().ok()).sum()
        };
        let mut queue = worker(&client).await;
        produce(&client, 0, 0..200).await;

        let before = sync_count();
        for number in 0..199 {
            take(&mut queue, number, 1).await.accept();
        }
        take(&mut queue, 199, 1).await.accept().await.expect("confirmed");

        let count = sync_count() - before;
        assert!((1..150).contains(&count), "{count} syncs");
    }

    #[tokio::test]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_job_outlives_the_login_of_its_worker() {
        let directory = directory();
        let [token, ca, data] = ["token", "ca.pem", "data"].map(|name| directory.path().join(name));
        std::fs::write(&token, stdout_of(&run(&["token", "create"]))).expect("written");
        std::fs::write(&ca, stdout_of(&run(&["token", "authority", &token.to_string_lossy()]))).expect("written");
        let flags = format!("--shards 1 --set connections.max.reauth.ms=2000 --token-file {}", token.display());
        let broker = Broker::start(&data, &words(&flags));

        let login = Login::password("admin", Keyring::read(&token).expect("a token").newest().admin_password());
        let security = ClientSecurity::default().tls(Tls::from_files(Some(&ca), None).expect("a CA")).login(login);
        let client =
            Client::connect(&*broker.native, ClientConfig::default().security(security)).await.expect("a client");
        client.admin().create_topic(NewTopic::named("t").partitions(1)).await.expect("created");
        let mut queue = worker(&client).await;
        produce(&client, 0, 0..1).await;
        let job = take(&mut queue, 0, 1).await;

        tokio::time::sleep(Duration::from_millis(2_100)).await;

        job.accept().await.expect("confirmed");
    }

    #[tokio::test]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_job_keeps_its_lock_for_as_long_as_it_lives() {
        let (_broker, client) = start(1).await;
        set(&client, "share.record.lock.duration.ms", "1500").await;
        let mut queue = worker(&client).await;
        produce(&client, 0, 0..1).await;
        let job = take(&mut queue, 0, 1).await;

        let again = tokio::time::timeout(Duration::from_secs(3), queue.recv()).await;

        assert!(again.is_err(), "{again:?}");
        job.accept().await.expect("confirmed");
    }
}
