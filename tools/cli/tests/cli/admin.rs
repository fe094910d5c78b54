//! The admin port of the real binary: the ready line has its address, and its JSON equals the output of the commands.

mod cluster;
mod schemas;

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::common::{Broker, SMALL, directory, run, stdout_of};

/// Returns the body of a path that must exist.
pub(crate) fn get(broker: &Broker, path: &str) -> String {
    get_at(&broker.admin, path)
}

pub(crate) fn get_at(admin: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(admin).expect("the admin server accepts");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    assert!(head.starts_with("HTTP/1.1 200"), "{path}: {response}");
    body.to_owned()
}

pub(crate) fn json(broker: &Broker, path: &str) -> Value {
    serde_json::from_str(&get(broker, path)).expect("one JSON object")
}

#[test]
fn the_json_of_the_admin_port_equals_that_of_the_commands() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.let_billing_read_four_of_six_orders();

    let mut orders = broker.json(&["topic", "describe", "orders"]);
    orders["missing"] = Value::Null;
    assert_eq!(json(&broker, "/api/v1/topics/orders"), orders);
    assert_eq!(json(&broker, "/api/v1/topics")["topics"], broker.json(&["topic", "list"])["topics"]);
    // A list over HTTP is bounded, and has the number of entries that are left out.
    let mut billing = broker.json(&["group", "describe", "billing"]);
    (billing["left_out"], billing["members_left_out"]) = (0.into(), 0.into());
    billing["missing"] = Value::Null;
    billing["jobs"] = Value::Null;
    let mut described = json(&broker, "/api/v1/groups/billing");
    for row in described["offsets"].as_array_mut().expect("offsets") {
        let seconds = row.as_object_mut().and_then(|row| row.remove("lag_seconds")?.as_f64()).expect("a time");
        assert_eq!(seconds > 0.0, row["lag"] != 0, "{row}");
    }
    assert_eq!(described, billing);
    let all = json(&broker, "/api/v1/cluster/groups");
    assert!(all["groups"][0]["lag"] == 2 && all["complete"] == true, "{all}");
    let listed = &all["groups"][0];
    let printed = broker.json(&["group", "list"])["groups"][0].clone();
    let fields = printed.as_object().expect("a group");
    assert!(fields.iter().all(|(field, value)| listed.get(field) == Some(value)), "{listed} has not all of {printed}");
    let cluster = json(&broker, "/api/v1/cluster");
    let status = broker.json(&["cluster", "status"]);
    assert_eq!(cluster["cluster_id"], status["cluster_id"]);

    let settings = ["--shards", "2", "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let settings = [&settings[..], SMALL, &["--data-dir", directory.path().to_str().expect("text")]].concat();
    let printed = stdout_of(&run(&[&["config", "--json", "--explain"], &settings[..]].concat()));
    let printed: Value = serde_json::from_str(&printed).expect("one JSON object");
    let shown = json(&broker, "/api/v1/configuration");
    let shown = shown["settings"].as_array().expect("settings");
    assert_eq!(shown.len(), printed.as_object().expect("settings").len());
    for setting in shown {
        let printed = &printed[setting["key"].as_str().expect("a key")];
        let fields = setting.as_object().expect("a setting").iter().filter(|(field, _)| *field != "key");
        fields.for_each(|(field, value)| assert_eq!(value, &printed[field], "{field} of {setting}"));
    }
    let of = |key: &str| shown.iter().find(|setting| setting["key"] == key).expect("a setting");
    assert_eq!(
        (&of("connections.per.source.max")["value"], &of("connections.per.source.max")["effective"]),
        (&"auto".into(), &"no limit".into())
    );

    assert!(get(&broker, "/ready").contains("\"ready\":true"));
    let lag = "ouzel_consumergroup_lag_sum{consumergroup=\"billing\"} 2";
    assert!(get(&broker, "/metrics").lines().any(|line| line == lag), "the group lags by two");
    broker.stop();
}
