"""A record that is still in a pipe is neither committed nor accepted."""

import fcntl
import os
import select
import signal
import socket
import subprocess
import time

import pytest

from .conftest import WITHIN_S, expect

# All of these fit into a pipe, so no write fails or blocks.
VALUES = [f"{number:04}" for number in range(200)]
BYTES = 5 * len(VALUES)
AUTO_COMMIT_S = 5


def open_pipe(kind, topic):
    """Returns the unbuffered ends for reading and for writing."""
    if kind == "socket":
        ends = [end.detach() for end in socket.socketpair()]
    elif kind == "fifo":
        os.mkfifo(topic.home / "fifo")
        ends = [os.open(topic.home / "fifo", os.O_RDONLY | os.O_NONBLOCK), os.open(topic.home / "fifo", os.O_WRONLY)]
        os.set_blocking(ends[0], True)
    else:
        ends = os.pipe()
    return open(ends[0], "rb", buffering=0), open(ends[1], "wb", buffering=0)


def wait_for_output(reader):
    assert select.select([reader], [], [], WITHIN_S)[0]


@pytest.mark.parametrize("kind", ["pipe", pytest.param("fifo", marks=pytest.mark.slow), "socket"])
@pytest.mark.parametrize("read_bytes", [pytest.param(0, marks=pytest.mark.slow), BYTES - 1, BYTES])
def test_records_are_only_committed_if_the_reader_takes_all_of_them_before_it_exits(topic, kind, read_bytes):
    topic.add(VALUES)
    reader, writer = open_pipe(kind, topic)
    with reader, writer:
        consumer = topic.consume("-e", stdout=writer)
        wait_for_output(reader)
        assert len(reader.read(read_bytes)) == read_bytes

    is_read = read_bytes == BYTES
    assert consumer.wait(WITHIN_S) == (0 if is_read else 1)
    assert ("the reader closed stdout" in topic.read("stderr")) != is_read
    assert topic.read("stderr").count("--exec") == 1
    assert topic.assignments() == []
    assert topic.rest() == ([] if is_read else VALUES)


@pytest.mark.parametrize("flags", [["--count", 5], ["--timeout-ms", 1000], []])
@pytest.mark.slow
def test_every_way_to_end_waits_for_the_reader(topic, flags):
    topic.add(VALUES)
    consumer = topic.consume("--from", "earliest", *flags, stdout=subprocess.PIPE)
    wait_for_output(consumer.stdout)
    consumer.stdout.close()
    assert consumer.wait(WITHIN_S) == 1
    assert topic.rest() == VALUES


def test_a_failed_write_is_an_error_only_in_a_group(topic):
    topic.add(VALUES)
    reader, writer = open_pipe("pipe", topic)
    reader.close()
    with writer:
        assert topic.start("consume", topic.name, "-e", "-b", topic.node.native, stdout=writer).wait(WITHIN_S) == 0
        assert topic.read("stderr") == ""
        assert topic.consume("-e", stdout=writer).wait(WITHIN_S) == 1
    assert topic.rest() == VALUES


def test_a_file_gets_no_warning(topic):
    topic.add(VALUES)
    with open(topic.home / "out", "w") as out:
        assert topic.consume("-e", stdout=out).wait(WITHIN_S) == 0
    assert (topic.read("out").split(), topic.read("stderr"), topic.committed()) == (VALUES, "", len(VALUES))


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.slow
def test_a_signal_commits_nothing_that_is_unread(topic, is_full):
    reader, writer = open_pipe("pipe", topic)
    topic.add(["x" * (fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ) + 1)] if is_full else VALUES)
    with reader, writer:
        consumer = topic.consume("--from", "earliest", stdout=writer)
        wait_for_output(reader)
        consumer.terminate()
        assert consumer.wait(WITHIN_S) == (128 + signal.SIGTERM if is_full else 1)
    assert topic.committed() == 0


@pytest.mark.slow
def test_neither_a_rebalance_nor_the_commit_interval_overtakes_a_slow_reader(topic):
    topic.add(VALUES, partition=0)
    topic.add(VALUES, partition=1)
    slow = topic.consume("--from", "earliest", stdout=subprocess.PIPE)
    wait_for_output(slow.stdout)
    with open(topic.home / "out", "w") as out:
        topic.consume("--from", "earliest", stdout=out)
    expect(2, lambda: len(topic.assignments()))

    # No event shows that a commit has not happened.
    time.sleep(AUTO_COMMIT_S + 0.5)
    assert topic.committed() == 0

    slow.stdout.close()
    assert slow.wait(WITHIN_S) == 1
    expect(sorted(VALUES * 2), lambda: sorted(topic.read("out").split()))


def test_a_new_group_that_starts_at_the_end_does_not_skip_its_unread_records(topic):
    topic.add(["old"])
    consumer = topic.consume(stdout=subprocess.PIPE)
    for _ in range(WITHIN_S * 10):
        topic.add(["new"])
        if select.select([consumer.stdout], [], [], 0.1)[0]:
            break
    consumer.stdout.close()
    assert consumer.wait(WITHIN_S) == 1

    next_run = topic.consume("--count", 1, "--timeout-ms", 10_000, stdout=subprocess.PIPE)
    assert next_run.communicate(timeout=WITHIN_S)[0] == b"new\n"


def test_kafkas_console_consumer_commits_nothing_that_is_unread(topic):
    topic.add(VALUES)
    flags = ["--topic", topic.name, "--group", topic.name, "--from-beginning", "--max-messages", len(VALUES)]
    tool = ["kafka-tool", "kafka-console-consumer", "--bootstrap-server", topic.node.bootstrap]
    consumer = topic.start(*tool, *flags, stdout=subprocess.PIPE)
    wait_for_output(consumer.stdout)
    consumer.stdout.close()
    assert consumer.wait(WITHIN_S) == 1
    assert "the reader closed stdout" in topic.read("stderr")
    assert topic.rest() == VALUES


@pytest.mark.parametrize("is_queue_work", [False, True])
def test_a_worker_accepts_no_job_that_is_unread(topic, is_queue_work):
    topic.node.run("queue", "create", topic.name)
    topic.add(VALUES[:5])
    if is_queue_work:
        worker = topic.start("queue", "work", topic.name, "-n", 5, "-b", topic.node.native, stdout=subprocess.PIPE)
    else:
        worker = topic.consume("--count", 5, mode="--queue", stdout=subprocess.PIPE)
    wait_for_output(worker.stdout)
    worker.stdout.close()
    assert worker.wait(WITHIN_S) == 1
    assert "the reader closed stdout" in topic.read("stderr")
    assert topic.node.run("consume", topic.name, "--queue", topic.name, "--count", 5).split() == VALUES[:5]
