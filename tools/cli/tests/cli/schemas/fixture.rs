//! A broker with a registry, a stand-in for somebody else's registry, and some schemas.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};
use std::sync::mpsc::{Receiver, channel};

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Broker, directory, ouzel, run_with_input, stdout_of};

/// Further fields for [`order`].
pub(super) const COUNT: &str = r#",{"name":"count","type":"int"}"#;
pub(super) const COUNT_WITH_DEFAULT: &str = r#",{"name":"count","type":"int","default":1}"#;

pub(super) const ADDRESS: &str = r#"syntax = "proto3"; message Address { string city = 1; }"#;
pub(super) const PARCEL: &str = r#"syntax = "proto3"; import "address.proto";
message Parcel { Address to = 1; }
message Label { string text = 1; }"#;

/// Returns an Avro record with the field `item`, followed by `more`.
pub(super) fn order(more: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"item","type":"string"}}{more}]}}"#)
}

/// A broker with an HTTP listener, and a directory in which the commands run.
pub(super) struct Node {
    pub(super) broker: Broker,
    pub(super) url: String,
    home: TempDir,
}

impl Node {
    pub(super) fn start() -> Node {
        let home = directory();
        let broker = Broker::start(&home.path().join("data"), &["--shards", "1", "--http", "127.0.0.1:0"]);
        let address = broker.ready.split(' ').find_map(|word| word.strip_prefix("http=")).expect("an address");
        let url = format!("http://{address}");
        Node { broker, url, home }
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        std::fs::write(self.home.path().join(file), text).expect("written");
    }

    /// Registers an Avro schema from stdin.
    pub(super) fn register(&self, subject: &str, schema: &str) {
        let words = ["schema", "register", subject, "-", "--type", "avro", "-b", &self.broker.native];
        stdout_of(&run_with_input(&words, schema.as_bytes()));
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = ouzel(&Vec::from_iter(line.split_whitespace()));
        command.current_dir(self.home.path()).env("OUZEL_BOOTSTRAP", &self.broker.native);
        command
    }

    pub(super) fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("the binary runs")
    }

    pub(super) fn stdout(&self, line: &str) -> String {
        stdout_of(&self.run(line))
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.stdout(&format!("{line} --json"))).expect("one JSON object")
    }
}

/// A server with fixed responses to reads. It ignores queries, and responds to any other path with a plain 404.
pub(super) struct FakeRegistry {
    pub(super) url: String,
    requests: Receiver<String>,
}

impl FakeRegistry {
    pub(super) fn start(responses: Vec<(&'static str, Value)>) -> FakeRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let (sender, requests) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
                let path = head.split([' ', '?']).nth(1).unwrap_or_default();
                let response = match responses.iter().find(|(known, _)| *known == path) {
                    Some((_, body)) => format!("HTTP/1.0 200 OK\r\n\r\n{body}"),
                    None => "HTTP/1.0 404 Not Found\r\n\r\n".to_owned(),
                };
                // Both only fail once the test is over.
                let _ = sender.send(head);
                let _ = stream.write_all(response.as_bytes());
            }
        });
        FakeRegistry { url, requests }
    }

    /// Returns the heads of the requests since the last call.
    pub(super) fn take_requests(&self) -> String {
        Vec::from_iter(self.requests.try_iter()).join("\n")
    }
}
