//! Tables on a terminal with 80 columns, from a real broker.

use std::process::Command;

use crate::common::{self, Broker, directory};
use crate::terminal::Terminal;

#[test]
fn every_table_fits_a_terminal_of_eighty_columns() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.let_billing_read_four_of_six_orders();
    let data_dir = directory.path().to_str().expect("text");
    for words in [
        &["cluster", "status", "--admin", &broker.admin][..],
        &["topic", "list", "--bootstrap", &broker.native],
        &["topic", "describe", "orders", "--bootstrap", &broker.native],
        &["group", "list", "--bootstrap", &broker.native],
        &["group", "describe", "billing", "--bootstrap", &broker.native],
        &["group", "reset-offsets", "billing", "--to-earliest", "--bootstrap", &broker.native],
        &["top", "--once", "--interval-ms", "100", "--admin", &broker.admin],
        &["schema", "config", "--bootstrap", &broker.native],
        &["config"],
        &["inspect", data_dir],
    ] {
        let mut command = Command::new("sh");
        command.args(["-c", "\"$0\" \"$@\"; echo the end of it", common::OUZEL]).args(words);
        let shown = Terminal::start(command).wait_for("the end of it");
        assert!(shown.contains('│'), "{words:?} shows a table: {shown}");
        let tables = shown.lines().map(str::trim_end).filter(|line| line.contains(['│', '─', '═']));
        tables.for_each(|line| assert!(line.chars().count() <= 80, "{words:?}: {line}"));
    }
    broker.stop();
}
