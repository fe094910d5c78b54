//! Consumers and queue workers whose program ends without calling `close`.

/// A member has 2 seconds to leave while its runtime shuts down.
mod timed {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::time::{Duration, Instant};

    use ouzel_client::{
        Client, ClientConfig, ClientSecurity, GroupConsumer, GroupConsumerConfig, Login, MemberDescription, NewTopic,
        OutOfRange, ProducerConfig, Record, Subscription, Tls,
    };
    use ouzel_security::Keyring;
    use rustix::process::{Pid, Signal, kill_process};
    use tempfile::TempDir;
    use tokio::runtime::{Builder, Runtime};

    use crate::common::{Broker, directory, run, stdout_of};
    use crate::rust_client::{in_time, number, produce};

    /// A broker with three records in the topic `t`.
    struct Fixture {
        broker: Broker,
        config: ClientConfig,
        _directory: TempDir,
    }

    impl Fixture {
        fn plain() -> Fixture {
            Fixture::start(directory(), &[], ClientConfig::default())
        }

        fn with_tls_and_sasl() -> Fixture {
            let directory = directory();
            let [token, ca] = ["token", "ca.pem"].map(|name| directory.path().join(name));
            std::fs::write(&token, stdout_of(&run(&["token", "create"]))).expect("written");
            std::fs::write(&ca, stdout_of(&run(&["token", "authority", &token.to_string_lossy()]))).expect("written");
            let login = Login::password("admin", Keyring::read(&token).expect("a token").newest().admin_password());
            let security = ClientSecurity::default().tls(Tls::from_files(Some(&ca), None).expect("a CA")).login(login);
            let config = ClientConfig::default().security(security);
            Fixture::start(directory, &["--token-file", &token.to_string_lossy()], config)
        }

        fn start(directory: TempDir, flags: &[&str], config: ClientConfig) -> Fixture {
            let mut words = vec!["--shards", "1", "--set", "group.consumer.heartbeat.interval.ms=50"];
            words.extend(["--set", "group.share.heartbeat.interval.ms=50"]);
            words.extend_from_slice(flags);
            let broker = Broker::start(&directory.path().join("data"), &words);
            let fixture = Fixture { broker, config, _directory: directory };
            fixture.main(current_thread(), async |client| {
                client.admin().create_topic(NewTopic::named("t").partitions(1)).await.expect("created");
                produce(&client, 0, 0..3).await;
            });
            fixture
        }

        /// Runs a program and then shuts its runtime down, like `#[tokio::main]`.
        fn main<T>(&self, runtime: Runtime, program: impl AsyncFnOnce(Client) -> T) -> T {
            let client =
                runtime.block_on(Client::connect(&*self.broker.native, self.config.clone())).expect("a client");
            runtime.block_on(in_time(program(client)))
        }

        fn members(&self) -> Vec<MemberDescription> {
            self.main(current_thread(), async |client| {
                client.admin().describe_group("g").await.expect("a group").members
            })
        }
    }

    fn current_thread() -> Runtime {
        Builder::new_current_thread().enable_all().build().expect("a runtime")
    }

    fn multi_thread() -> Runtime {
        Builder::new_multi_thread().worker_threads(4).enable_all().build().expect("a runtime")
    }

    fn config(group: &str) -> GroupConsumerConfig {
        GroupConsumerConfig::new(group, Subscription::topics(["t"])).offset_reset(OutOfRange::Earliest)
    }

    /// Joins a group and reads one record, which is the first one unless an earlier member committed it.
    async fn read_first(client: &Client, config: GroupConsumerConfig) -> GroupConsumer {
        let mut consumer = client.group_consumer(config).expect("a member");
        assert_eq!(number(&consumer.recv().await.expect("a record")), 0);
        consumer
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Exit {
        Return,
        Panic,
        WhileATaskOwnsTheConsumer,
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_consumer_leaves_without_committing_however_main_ends() {
        for fixture in [Fixture::plain(), Fixture::with_tls_and_sasl()] {
            for exit in [Exit::Panic, Exit::WhileATaskOwnsTheConsumer, Exit::Return] {
                for runtime in [current_thread(), multi_thread()] {
                    let program = async |client: Client| {
                        let consumer = read_first(&client, config("g")).await;
                        match exit {
                            Exit::Return => {}
                            Exit::Panic => std::panic::panic_any(exit),
                            Exit::WhileATaskOwnsTheConsumer => drop(tokio::spawn(async move {
                                let _consumer = consumer;
                                std::future::pending::<()>().await;
                            })),
                        }
                    };
                    let ended = catch_unwind(AssertUnwindSafe(|| fixture.main(runtime, program)));

                    assert!(ended.err().is_none_or(|panic| panic.is::<Exit>()), "{exit:?}");
                    assert_eq!(fixture.members(), [], "{exit:?}");
                }
            }
        }
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_static_member_keeps_its_partitions_for_its_next_start() {
        let fixture = Fixture::plain();
        let mut config = config("g");
        config.instance_id = Some("one".to_owned());
        for runtime in [current_thread(), multi_thread()] {
            fixture.main(runtime, async |client| drop(read_first(&client, config.clone()).await));

            let members = fixture.members();
            assert_eq!(members[0].epoch.map(|epoch| epoch.0), Some(-2), "the member is away");
            assert_eq!(members[0].assignment.len(), 1);
        }
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_worker_leaves_and_its_job_is_released_long_before_the_lock_expires() {
        let fixture = Fixture::with_tls_and_sasl();
        fixture.main(current_thread(), async |client| {
            let start = ("share.auto.offset.reset".to_owned(), Some("earliest".to_owned()));
            client.admin().alter_group("g", &[start]).await.expect("a legal setting");
            client.admin().create_topic(NewTopic::named("jobs").partitions(1)).await.expect("created");
            let producer = client.producer(ProducerConfig::default()).expect("a producer");
            producer.send(Record::to("jobs")).await.expect("acknowledged");
        });

        for (attempt, runtime) in [(1, current_thread()), (2, multi_thread()), (3, current_thread())] {
            fixture.main(runtime, async |client| {
                let mut queue = client.queue("g", ["jobs"]).await.expect("a worker");
                let job = tokio::time::timeout(Duration::from_secs(15), queue.recv()).await.expect("released");
                assert_eq!(job.expect("a job").delivery_count(), attempt);
            });
            assert_eq!(fixture.members(), []);
        }
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_frozen_broker_delays_the_shutdown_once_and_never_blocks_a_live_runtime() {
        let fixture = Fixture::plain();
        let dropped_at = fixture.main(current_thread(), async |client| {
            let mut consumers = Vec::new();
            for group in ["a", "b", "c"] {
                consumers.push(read_first(&client, config(group)).await);
            }
            let pid = Pid::from_raw(fixture.broker.pid().cast_signed()).expect("a process");
            kill_process(pid, Signal::STOP).expect("it runs");

            let dropped_at = Instant::now();
            drop(consumers);
            tokio::task::yield_now().await;
            assert!(dropped_at.elapsed() < Duration::from_secs(1), "the runtime was blocked");
            dropped_at
        });

        assert!(dropped_at.elapsed() < Duration::from_secs(4), "{:?}", dropped_at.elapsed());
    }
}
