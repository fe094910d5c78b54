//! A consumer that waits says why.

use ouzel_client::{Client, ClientConfig, ProducerConfig, Record};
use rustix::process::{Pid, Signal, kill_process};

use crate::common::{Broker, RunningCommand, directory, ouzel, stdout_of, words};
use crate::terminal::Terminal;

#[tokio::test]
async fn a_consumer_names_an_open_transaction() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders"));
    let client = Client::connect(&broker.native, ClientConfig::default()).await.expect("connected");
    let mut producer = client.transactional_producer("shop", ProducerConfig::default()).await.expect("a producer");
    let transaction = producer.begin();
    transaction.enqueue(Record::to("orders").value("tea")).await.expect("enqueued");
    transaction.flush().await.expect("sent");
    let mut terminal = Terminal::start(ouzel(&["consume", "orders", "-b", &broker.native]));
    terminal.wait_for("waiting for an open transaction in topic orders");
    transaction.commit().await.expect("committed");
    terminal.wait_for("tea");
}

#[test]
fn a_member_without_partitions_says_so() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders -p 1"));
    stdout_of(&broker.produce(&["orders"], "tea\n"));
    let line = format!("consume orders -g billing -o earliest -b {}", broker.native);
    let mut first = RunningCommand::start(&words(&line));
    assert_eq!(first.line(), "tea");
    assert_eq!(broker.stdout(&words("consume orders -g billing -e")), "");
    Terminal::start(ouzel(&words(&line))).wait_for("group billing: they are all assigned to other members");
}

#[test]
fn a_consumer_names_a_silent_broker() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders"));
    stdout_of(&broker.produce(&["orders"], "tea\n"));
    let mut terminal = Terminal::start(ouzel(&["consume", "orders", "-o", "earliest", "-b", &broker.native]));
    terminal.wait_for("tea");
    let pid = i32::try_from(broker.pid()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::STOP).expect("it runs");
    terminal.wait_for("waiting for a broker to respond");
}
