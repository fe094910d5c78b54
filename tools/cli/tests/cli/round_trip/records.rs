//! The ranges and formats of `ouzel consume`, and the inputs of `ouzel produce`.

use std::time::UNIX_EPOCH;

use ouzel_client::{Client, ClientConfig, ProducerConfig, Record};

use super::numbers;
use crate::common::{Broker, RunningCommand, assert_refused, directory, ouzel, stdout_of, words};
use crate::terminal::Terminal;

fn sorted_lines(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines.join(",")
}

#[tokio::test]
async fn topics_and_patterns_are_read_between_offsets_and_times() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.stdout(&words("topic create orders orders.eu payments empty -p 2"));
    let client = Client::connect(&broker.native, ClientConfig::default()).await.expect("connected");
    let producer = client.producer(ProducerConfig::default()).expect("valid");
    let now_ms = UNIX_EPOCH.elapsed().expect("a clock").as_millis() as i64;
    for (value, ms) in [("ancient", 86_400_000), ("old", now_ms - 7_200_000), ("recent", now_ms - 60_000)] {
        producer.send(Record::to("orders.eu").key(b"k").value(value.as_bytes()).timestamp(ms)).await.expect("sent");
    }
    stdout_of(&broker.produce(&words("orders -p 0 -k a"), &numbers(7)));
    stdout_of(&broker.produce(&words("-t payments -p 1 -k b"), "paid\n"));

    let last = broker.stdout(&["consume", "orders", "payments", "--last", "5", "--format", r"%t %p/%o %k: %v\n"]);
    let of_orders: String = (2..7).map(|offset| format!("orders 0/{offset} a: {},", offset + 1)).collect();
    assert_eq!(sorted_lines(&last), of_orders + "payments 1/0 b: paid");
    for (line, expected) in [
        ("orders.* --from -1h --until end", "1,2,3,4,5,6,7,recent"),
        ("orders.eu --until -1h", "ancient,old"),
        ("orders.eu --until -1h --last 1", "old"),
        ("orders.eu --from @86400001 -e", "old,recent"),
        ("orders.eu --from 1970-01-02 --until 1970-01-03 -f %d/%T", "1970-01-02T00:00:00.000Z/86400000"),
        ("orders --from 2 --until 4", "3,4"),
        ("orders --from +5 --until 99", "6,7"),
        ("orders --from 4 --until 2", ""),
        ("orders --from -5 -n 1", "3"),
        ("-t orders -t payments -p 1 -o beginning -e", "paid"),
        ("payments --until +500ms", "paid"),
        ("empty --until end", ""),
        ("empty pay.* .*eu -g readers -o earliest -n 4", "ancient,old,paid,recent"),
        (".* --last 1", "7,paid,recent"),
    ] {
        assert_eq!(sorted_lines(&broker.stdout(&words(&format!("consume {line}")))), expected, "{line}");
    }
    broker.stop();
}

#[test]
fn keys_headers_tombstones_and_files_are_sent_and_printed() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create t -p 1 -c max.message.bytes=1000"));
    for (produce, input, consume, expected) in [
        ("-k a -H x=1 -H y:2 -H z", "v\n", "--last 1 --print offset,headers,key", "0\tx=1,y=2,z\ta\tv\n"),
        ("-k a --tombstone", "", "--last 1 --print key", "a\t(tombstone)\n"),
        (r"-K \t -Z", "a\t\nb\tv\n", r"--last 2 -K = -D \0 --null NULL", "a=NULL\0b=v\0"),
        (r"-D \n\n", "a\nb\n\nc", "--last 2 -f %K:%V:%s%%", "-1:3:a\nb%-1:1:c%"),
        ("--file - --file /dev/null", "a\nb\n", "--last 2 -f %V[%v]", "4[a\nb\n]0[]"),
    ] {
        stdout_of(&broker.produce(&words(&format!("t {produce}")), input));
        assert_eq!(broker.stdout(&words(&format!("consume t {consume}"))), expected, "{produce}");
    }
    let offsets: String = (8..1008).map(|offset| format!("t partition 0 offset {offset}\n")).collect();
    assert_eq!(stdout_of(&broker.produce(&["t", "-v"], &numbers(1000))), offsets);

    let large = "x".repeat(3000);
    let remedy = "topic alter t --config max.message.bytes=4KiB";
    assert_refused(&broker.produce(&["t"], &large), &["a batch of 3", "max.message.bytes of 1000", remedy]);
    broker.stdout(&words(remedy));
    stdout_of(&broker.produce(&["t"], &large));
    broker.stop();
}

#[test]
fn a_pattern_follows_new_topics_and_a_terminal_is_told_of_the_wait() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create log.a"));
    stdout_of(&broker.produce(&["log.a"], "first\n"));
    let mut following =
        RunningCommand::start(&["consume", "log.*", "-o", "-1", "--timeout-ms", "1m", "-b", &broker.native]);
    let mut terminal = Terminal::start(ouzel(&["consume", "log.a", "-b", &broker.native]));
    terminal.wait_for("waiting for new records; use --from earliest to read existing ones");
    assert_eq!(following.line(), "first");
    broker.stdout(&words("topic delete log.a"));
    broker.stdout(&words("topic create log.b"));
    stdout_of(&broker.produce(&["log.b"], "second\n"));
    assert_eq!(following.line(), "second");
    broker.stop();
}
