//! Tests that when one node's bounded table is nearly full, here that of its connections, every node warns about it and
//! the metrics show the usage.

use crate::nodes::{Nodes, until};
use crate::support::http::{self, Metrics};
use crate::support::{self, kafka};

#[test]
fn every_node_warns_of_the_nearly_full_table_of_one_node_until_it_has_room_again() {
    let mut nodes = Nodes::unstarted([1, 1, 2]);
    nodes.configs[2].clients.count_max = 10;
    nodes.start_all();
    let admin = |node| nodes.broker(node).addresses().admin.expect("it has an admin server");
    let expect_warnings = |expected: &[&str]| {
        for node in 0..3 {
            until("the warnings", || (http::node_warnings(admin(node)) == expected).then_some(()));
        }
    };
    let metric = |name| Metrics::scrape(admin(2)).sum(name, &[("table", "connections")]).expect("a metric") as u64;

    let mut clients: Vec<_> = (0..7).map(|_| nodes.native(2)).collect();
    expect_warnings(&["node 2 uses 70 % of its limit for connections, and Address:127.0.0.1 holds 70 %"]);
    assert_eq!(metric("ouzel_table_held"), 7);
    let usage = http::json(admin(0), "/api/v1/cluster/usage");
    let mut tables = usage["tables"].as_array().expect("a list").iter();
    let of_other_node = tables.find(|row| row["table"] == "connections" && row["node"] == 2).expect("a row");
    assert_eq!(of_other_node["holders"][0]["held"], 7);
    assert_eq!(["ouzel_table_used", "ouzel_table_limit", "ouzel_table_refusals_total"].map(metric), [7, 10, 0]);

    clients.extend((0..3).map(|_| nodes.native(2)));
    assert!(support::ends(&mut support::raw(kafka::address(nodes.broker(2)))));
    assert_eq!(metric("ouzel_table_refusals_total"), 1);

    drop(clients);
    expect_warnings(&[]);
}
