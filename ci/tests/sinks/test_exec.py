"""`ouzel consume --exec` commits a batch only after its command has succeeded."""

import json
import os
import re
import signal
import subprocess

import pytest

from harness.security.deployment import ADMIN, Deployment

from .conftest import WITHIN_S, expect

VALUES = [str(number) for number in range(10)]
# Appends the values of each batch as one line.
SAVE = ["--format", "%v ", "--exec", "cat >> out; echo >> out"]
# Saves a batch, and then waits for the file `go`, or until `consume` is gone.
HOLD = "cat >> out; while [ ! -e go ] && [ -e /proc/$PPID ]; do sleep 0.02; done"


def batches(topic):
    return [line.split() for line in topic.read("out").splitlines()]


def test_stdin_is_a_file_with_one_json_line_for_each_record(topic):
    records = [{"value": 'a\n{"offset":7}\0\\'}, {"value_hex": "00ff0a"}, {"value": None, "key": "alice"}]
    topic.node.run("produce", topic.name, "-p", 1, "--format", "json", lines="\n".join(map(json.dumps, records)))
    assert topic.consume("-e", "--exec", "test -f /dev/stdin && cat >> out").wait(WITHIN_S) == 0

    for offset, (line, record) in enumerate(zip(topic.read("out").splitlines(), records, strict=True)):
        assert json.loads(line).items() >= {**record, "topic": topic.name, "partition": 1, "offset": offset}.items()
    assert (topic.committed(), topic.assignments(), topic.read("stderr")) == (3, [], "")

    assert topic.consume("-e", "--exec", "touch ran").wait(WITHIN_S) == 0
    assert not (topic.home / "ran").exists()


def test_tsv_escapes_separators_and_shows_other_bytes_in_hexadecimal(topic):
    records = [{"key": "a\tb", "value": "é\r\n\\N"}, {"key": "\0", "value_hex": "ff"}, {"key": "", "value": "\\x"}]
    lines = [json.dumps({**record, "timestamp": 7}) for record in [*records, {"value": None}]]
    topic.node.run("produce", topic.name, "-p", 0, "--format", "json", lines="\n".join(lines))
    columns = [[r"a\tb", r"é\r\n\\N"], [r"\\x00", r"\\xff"], ["", r"\\x5c78"], [r"\N", r"\N"]]

    printed = topic.node.run("consume", topic.name, "-e", "--format", "tsv")
    rows = [line.split("\t") for line in printed.splitlines()]
    assert rows == [[topic.name, "0", str(offset), "7", *pair] for offset, pair in enumerate(columns)]


@pytest.mark.parametrize(
    ("flags", "sizes"),
    [
        (["-e", "--batch-count", 4], [4, 4, 2]),
        (["-e", "--batch-bytes", 5], [3, 3, 3, 1]),
        (["--count", 7, "--batch-count", 4], [4, 3]),
        (["--timeout-ms", 1000], [10]),
    ],
)
def test_a_batch_ends_by_count_by_size_or_with_the_run(topic, flags, sizes):
    topic.add(VALUES)
    assert topic.consume(*SAVE, "--batch-ms", "1h", *flags).wait(WITHIN_S) == 0
    assert list(map(len, batches(topic))) == sizes
    assert topic.read("out").split() + topic.rest() == VALUES


def test_a_batch_ends_by_time_and_an_idle_member_commits_transaction_markers(topic):
    topic.consume(*SAVE, "--batch-ms", 50)
    topic.add(["a"])
    expect([["a"]], lambda: batches(topic))
    topic.node.run("produce", topic.name, "-p", 0, "--transactional-id", topic.name, lines="b\n")
    expect(3, topic.committed)
    assert batches(topic) == [["a"], ["b"]]


def test_a_full_batch_commits_none_of_the_records_that_were_fetched_after_it(topic):
    topic.add(VALUES)
    script = "cat >> out; [ ! -e second ] || kill -9 $PPID; touch second"
    assert topic.consume("--format", "%v ", "--batch-bytes", 6, "--exec", script).wait(WITHIN_S) == -signal.SIGKILL
    assert (topic.read("out").split(), topic.committed()) == (VALUES[:6], 3)


def test_a_failed_batch_is_retried_unchanged_even_if_the_command_has_overwritten_it(topic):
    topic.add(VALUES)
    script = "cat >> out; echo >> out; echo broken > /dev/stdin; case $(wc -l < out) in 1) exit 3;; 2) kill -9 $$; esac"
    consumer = topic.consume("--format", "%v ", "--batch-count", 10, "--batch-ms", "1h", "--exec", script)
    expect(True, lambda: bool(batches(topic)))
    topic.add(["later"])
    expect(10, topic.committed)

    assert batches(topic) == [VALUES] * 3
    reasons = re.findall(r"10 records \((.*)\).* retrying in (.*)", topic.read("stderr"))
    assert reasons == [("exit code 3", "500ms"), ("killed by signal 9", "1s")]
    assert consumer.poll() is None


@pytest.mark.slow
def test_with_an_end_it_gives_up_after_five_attempts(topic):
    topic.add(VALUES)
    assert topic.consume("-e", "--exec", "echo >> out; exit 2").wait(WITHIN_S) == 1
    assert len(batches(topic)) == 5
    assert "(exit code 2); gave up after 5 attempts" in topic.read("stderr")
    assert topic.rest() == VALUES


@pytest.mark.slow
def test_a_signal_during_the_backoff_commits_nothing_but_the_start_of_a_new_group(topic):
    topic.add(["old"])
    consumer = topic.consume("--from", "latest", "--batch-ms", 0, "--exec", "false")
    expect(1, topic.committed)
    topic.add(VALUES)
    expect(True, lambda: "retrying" in topic.read("stderr"))
    consumer.terminate()
    assert consumer.wait(WITHIN_S) == 1
    assert topic.rest() == VALUES


@pytest.mark.parametrize("number", [pytest.param(signal.SIGTERM, marks=pytest.mark.slow), signal.SIGINT])
def test_a_signal_lets_the_running_command_finish(topic, number):
    topic.add(VALUES)
    consumer = topic.consume("-f", "value", "--batch-count", 4, "--exec", HOLD, start_new_session=True)
    expect(VALUES[:4], lambda: topic.read("out").split())

    # A terminal sends Ctrl-C to the whole process group.
    os.killpg(consumer.pid, number)
    with pytest.raises(subprocess.TimeoutExpired):
        consumer.wait(1.2)
    (topic.home / "go").touch()
    assert consumer.wait(WITHIN_S) == 0
    assert (topic.read("out").split(), topic.rest()) == (VALUES[:4], VALUES[4:])


@pytest.mark.slow
def test_another_ctrl_c_kills_the_command(topic):
    topic.add(VALUES)
    consumer = topic.consume("--batch-ms", 0, "--exec", "echo started; sleep 600", stdout=subprocess.PIPE)
    assert consumer.stdout.readline() == b"started\n"
    expect(1, lambda: consumer.send_signal(signal.SIGINT) or consumer.poll())
    # This only returns once `sleep` has closed the pipe too.
    consumer.communicate(timeout=WITHIN_S)
    assert topic.committed() == 0


@pytest.mark.slow
def test_a_slow_command_keeps_its_partitions_until_its_batch_is_committed(topic):
    topic.node.run("group", "alter", topic.name, "--config", "consumer.session.timeout.ms=2s")
    topic.add(VALUES, partition=0)
    topic.add(VALUES, partition=1)
    flags = ["-f", "value", "--batch-count", 20, "--batch-ms", "1h", "--exec", HOLD]
    slow = topic.consume(*flags)
    expect(20, lambda: len(topic.read("out").split()))
    other = topic.consume(*flags)
    expect(2, lambda: len(topic.assignments()))

    with pytest.raises(subprocess.TimeoutExpired):
        slow.wait(2.5)
    assert topic.committed() == 0
    (topic.home / "go").touch()
    expect([1, 1], topic.assignments)

    for consumer in (slow, other):
        consumer.terminate()
        assert consumer.wait(WITHIN_S) == 0
    assert (topic.read("out").split(), topic.committed()) == (VALUES * 2, 20)


def test_a_rebalance_takes_a_partition_out_of_an_unfinished_batch_and_a_signal_delivers_the_rest(topic):
    topic.add(VALUES[:5], partition=0)
    topic.add(VALUES[5:], partition=1)
    # A full batch shows that the first member is reading both partitions.
    flags = ["--format", "%v\n", "--batch-count", 10, "--batch-ms", "1h", "--exec", "cat >> out"]
    first = topic.consume(*flags)
    expect(10, topic.committed)
    topic.add(["a"], partition=0)
    topic.add(["b"], partition=1)
    second = topic.consume(*flags)
    expect([1, 1], topic.assignments)

    # Whoever stays gets the other partition again, and must only deliver what nobody has delivered yet.
    for consumer in (first, second):
        consumer.terminate()
        assert consumer.wait(WITHIN_S) == 0
    assert topic.committed() > 10
    assert sorted(topic.read("out").split() + topic.rest()) == [*VALUES, "a", "b"]


def test_records_can_be_decoded(topic):
    schema = {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}
    (topic.home / "order.avsc").write_text(json.dumps(schema))
    topic.node.run("schema", "register", f"{topic.name}-value", topic.home / "order.avsc")
    topic.node.run("produce", topic.name, "--encode", lines='{"item":"tea"}\n')
    assert topic.consume("-e", "--decode", "--exec", "cat > out").wait(WITHIN_S) == 0
    assert json.loads(topic.read("out"))["value_decoded"] == {"item": "tea"}

    printed = topic.node.run("consume", topic.name, "-e", "--decode", "--format", "tsv")
    assert json.loads(printed.split("\t")[-1]) == {"item": "tea"}


@pytest.mark.slow
def test_the_command_inherits_no_secret_and_no_descriptor(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("topic", "create", "orders")
    node.run("produce", "orders", lines="a\n")

    login = {**deployment.login(ADMIN, deployment.admin_password), "OUZEL_TOKEN_FILE": deployment.token_file}
    consume = [testbed.binary, "consume", "orders", "-g", "g", "-e", "-b", node.native, "--exec", "env; ls /dev/fd/"]
    printed = subprocess.check_output(
        ["bash", "-c", 'exec "$@" 7< "$OUZEL_TOKEN_FILE" 63<&7', "bash", *consume],
        env={**os.environ, **login, "PGPASSWORD": "its own"},
        text=True,
        timeout=WITHIN_S,
    )

    names = {line.partition("=")[0] for line in printed.splitlines()}
    assert {name for name in names if name.startswith("OUZEL_")} == {"OUZEL_BOOTSTRAP", "OUZEL_CA_FILE"}
    assert "PGPASSWORD" in names
    # The last one is the directory that `ls` is reading.
    assert {name for name in names if name.isdigit()} == {"0", "1", "2", "3"}


@pytest.mark.parametrize(
    "flags",
    [
        ["--exec", "cat"],
        ["--exec", "cat", "--queue", "q"],
        ["--exec", "cat", "--partition", "0"],
        ["--group", "g", "--exec", " "],
        ["--group", "g", "--batch-count", "5"],
        ["--group", "g", "--exec", "cat", "--batch-count", "0"],
        ["--group", "g", "--exec", "cat", "--batch-bytes", "0"],
    ],
)
def test_flags_that_make_no_sense_are_rejected(binary, flags):
    assert subprocess.run([binary, "consume", "orders", "-b", "127.0.0.1:1", *flags]).returncode == 2
