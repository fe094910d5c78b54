"""Each version's command line and Rust client work with the other's broker."""

import pytest

from harness import brokers, every_command, logins, nodes, releases
from harness.mirror_sides import Mirror, start_side
from harness.program import execute

# The first test may have to build the previous release.
pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]

NEW_COMMANDS = ("schema", "mirror")
# These fail with any version, because the table names a topic and a token that the cluster doesn't have.
REFUSALS = {**every_command.WITHOUT_SOURCE, "backup restore": "lost", "security replace-ca": "a different token file"}
# A part of the output of each example, in the order of their runs.
EXAMPLES = {
    "produce": "last: partition",
    "consume": "1000 records",
    "group": "1000 records, lag 0",
    "queue": "1000 jobs accepted",
    "admin": "partition 2",
    "transform": "1000 records",
}


def start_cluster(testbed, binary, ouzel):
    """Starts three secure nodes with a bucket, and makes them the active profile."""
    logins.secure(binary, testbed.directory)
    settings = {
        "journal.bytes.max": "32MiB",
        "group.initial.rebalance.delay.ms": 0,
        "remote.storage.url": f"file://{testbed.mkdir('bucket')}",
    }
    cluster = testbed.start(nodes.Cluster(binary, testbed.mkdir("cluster"), 3, settings=settings))
    every_command.use_profile(ouzel, cluster.nodes[0])
    every_command.prepare(testbed, ouzel)


@pytest.mark.parametrize("flag", ["", "--json"], ids=["text", "json"])
def test_the_new_command_line_manages_an_old_cluster(testbed, previous, flag):
    ouzel = every_command.command_line(testbed, testbed.binary)
    start_cluster(testbed, previous.binary, ouzel)

    commands = [(name, f"{arguments} {flag}") for name, arguments in every_command.COMMANDS]
    # `schema copy` fails at its source first.
    too_new = {name for name, _ in commands if name.startswith(NEW_COMMANDS)} - {"schema copy"}
    failures = every_command.failures(ouzel, REFUSALS | dict.fromkeys(too_new, "`ouzel cluster upgrade`"), commands)
    assert not failures, "\n".join(failures)
    assert "needs a newer binary" in ouzel(f"cluster upgrade {flag}").stderr


@pytest.mark.parametrize("flag", ["", "--json"], ids=["text", "json"])
def test_the_old_command_line_manages_a_new_cluster(testbed, previous, flag):
    ouzel = every_command.command_line(testbed, previous.binary)
    start_cluster(testbed, testbed.binary, ouzel)
    every_command.command_line(testbed, testbed.binary)("schema register orders-value order.avsc")

    commands = [
        (name, f"{words} {flag}") for name, words in every_command.COMMANDS if not name.startswith(NEW_COMMANDS)
    ]
    # These two read the bucket themselves, where the backups have a higher feature level.
    too_old = dict.fromkeys(["backup verify", "backup restore"], "install a newer ouzel")
    failures = every_command.failures(ouzel, REFUSALS | too_old, commands)
    assert not failures, "\n".join(failures)


def test_the_old_command_line_reads_a_mirror_and_cannot_write_to_it(testbed, previous):
    source, target = start_side(testbed), start_side(testbed)
    source.broker.run("topic", "create", "orders", "-p", 1)
    source.write("orders", "first")
    Mirror(testbed, source, target).copy("orders")

    ouzel = every_command.command_line(testbed, previous.binary)
    for line in "topic list", "topic describe orders", "cluster status", "top --once --interval-ms 100":
        ouzel(f"{line} -b {target.broker.bootstrap}")
    assert ouzel(f"consume orders --from earliest -e -b {target.broker.bootstrap}").stdout == "first\n"
    assert "was refused" in ouzel(f"produce orders -b {target.broker.bootstrap}", status=1).stderr
    assert target.ends("orders") == {0: 1}


@pytest.mark.parametrize("is_broker_old", [True, False], ids=["new-client", "old-client"])
def test_the_rust_client_works_with_the_other_version(testbed, previous, is_broker_old):
    assert set(EXAMPLES) == set(releases.EXAMPLES)
    binary = previous.binary if is_broker_old else testbed.binary
    broker = testbed.start(brokers.Ouzel(binary, testbed.mkdir("broker"), shards=2))
    broker.run("topic", "create", "capitals")

    for name, wanted in EXAMPLES.items():
        program = testbed.example("ouzel-client", name) if is_broker_old else previous.example(name)
        assert wanted in execute(program, broker.native, timeout=brokers.COMMAND_WITHIN_S), name
    assert broker.run("consume", "capitals", "--from", "earliest", "-e").count("VALUE") == 999
