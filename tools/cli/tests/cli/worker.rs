//! `ouzel consume --queue`.

use std::fs::File;

use crate::common::{Broker, assert_refused, directory, ouzel, stdout_of, words};

#[test]
fn a_worker_accepts_only_the_jobs_that_stdout_has_taken() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.stdout(&words("topic create mail --partitions 1"));
    broker.stdout(&words("group alter senders --config share.auto.offset.reset=earliest"));
    stdout_of(&broker.produce(&["mail"], "1\n2\n3\n4\n5\n"));
    let consume = format!("consume mail --queue senders -n 2 -b {}", broker.native);

    assert_eq!(broker.stdout(&words("consume mail --queue senders -n 2")), "1\n2\n");
    let full = File::create("/dev/full").expect("the device");
    assert!(!ouzel(&words(&consume)).stdout(full).output().expect("started").status.success());
    assert_eq!(broker.stdout(&words("consume mail --queue senders -n 3")), "3\n4\n5\n");
    assert_eq!(broker.stdout(&words("consume mail --queue senders --timeout-ms 200")), "");

    assert_refused(&broker.run(&words("consume mail --queue senders --from earliest")), &["share.auto.offset.reset"]);
    assert_refused(&broker.run(&words("consume mail --queue senders -e")), &["--timeout-ms"]);
    broker.stop();
}
