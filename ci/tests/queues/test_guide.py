"""Runs the commands and the workers of docs/guides/queues.md as the page shows them."""
import json
import pathlib
import re
import signal
import sys
import textwrap
import time

import pytest

from harness import command
from harness.program import Program
from harness.queues import COPIES_RECORDS, DEAD_LETTERS, DELAY_MS, LOCK_MS, REJECT, START, TAKES_DEAD_LETTERS, Queue, values
from harness.results import until
from harness.runbook import Section

from .marks import own_broker

PAGE = "guides/queues.md"


@pytest.fixture
def mail(testbed, client):
    """The page's queue, before its first worker."""
    queue = Queue(client, client.create(2, name="mail"), "workers")
    testbed.callback(queue.close)
    return queue


@pytest.mark.parametrize("language", ["python", pytest.param("java", marks=pytest.mark.full)])
def test_a_worker_rejects_a_job_and_gets_its_dead_letter_again(testbed, language):
    def expect_finished(dead_count):
        def progress():
            [group] = [row for row in json.loads(broker.get("/api/v1/cluster/groups")[1])["groups"] if row["jobs"]]
            return group["lag"], group["jobs"]["dead"]
        assert until((0, dead_count), progress) == (0, dead_count)

    broker = testbed.ouzel()
    with Section(PAGE, "Create a queue") as steps:
        assert "ada@example.com" in steps.run_rest(broker)[-1]

    start_worker(testbed, broker, language)
    expect_finished(1)

    with Section(PAGE, "Watch a queue") as steps:
        _, described, settings = steps.run_rest(broker)
    assert "Stable (Share)" in described

    with Section(PAGE, "Replay dead letters") as steps:
        steps.run_rest(broker)
    expect_finished(2)
    assert broker.run("consume", "dlq.mail", "-e").split() == ["nobody", "nobody"]

    with Section(PAGE, "Skip or repeat jobs") as steps:
        assert "stop them first" in steps.run(broker, status=1)

    reference = pathlib.Path(command.ROOT, "docs/reference/group-settings.md").read_text()
    assert [key for key in re.findall(r"(?m)^\w+\.\S+", settings) if f"`{key}`" not in reference] == []


def test_the_worker_in_rust_is_part_of_the_example():
    shown = Section(PAGE, "Write a worker").blocks("rust")
    assert shown and textwrap.indent(shown, "    ") in pathlib.Path(command.ROOT, "client/examples/queue.rs").read_text()


@own_broker()
def test_the_worker_in_python_repeats_one_job_after_a_lost_lock_and_closes(testbed, broker, mail):
    addresses = [f"{number}@example.com" for number in range(20)]
    mail.start({LOCK_MS: 2000}).add(*addresses)
    stall = "def work(job):\n    if (job.offset(), job.delivery_count()) == (5, 1): __import__('time').sleep(3)"
    worker = start_worker(testbed, broker, edit=lambda source: source.replace("def work(job):", stall))
    mail.expect_finished()

    worker.process.send_signal(signal.SIGINT)
    worker.process.wait(worker.stopped_within_s)
    log = pathlib.Path(worker.log).read_text()
    sent = re.findall(r"sent to (\S+)", log)
    assert set(sent) == set(addresses) and 1 <= len(sent) - len(addresses) <= log.count("not confirmed") < 5
    Section(PAGE, "Skip or repeat jobs").run(broker)


@own_broker()
def test_a_worker_with_the_name_of_a_consumer_group_fails(testbed, broker, mail):
    broker.run("group", "reset-offsets", mail.group, "--topic", mail.topic, "--to-earliest", "--execute")
    worker = start_worker(testbed, broker)

    assert worker.process.wait(worker.stopped_within_s) != 0
    assert Section(PAGE, "Create a queue").quote("group id does not exist") in pathlib.Path(worker.log).read_text()


@own_broker()
def test_a_replayed_job_has_its_partition_and_headers_and_a_new_timestamp(broker, client, mail):
    client.create(name="dlq.mail", config={TAKES_DEAD_LETTERS: "true"})
    mail.start({DEAD_LETTERS: "dlq.mail", COPIES_RECORDS: "true"})
    for partition in (0, 1):
        shell(broker, f"echo job | ouzel produce mail -p {partition} -k ada -H trace=7 -H bare -H __dlq.errors.partition=9")
        session = mail.session(partition=partition)
        session.settle(session.take(), REJECT)
    assert until(2, lambda: client.end_offset("dlq.mail")) == 2

    jobs, letters = records_of(broker, "mail"), records_of(broker, "dlq.mail")
    assert [len(letter["headers"]) for letter in letters] == [2 + 6] * 2
    Section(PAGE, "Replay dead letters").run_rest(broker)
    for job, again in zip(jobs, records_of(broker, "mail")[2:], strict=True):
        assert again == job | {"offset": 1, "timestamp": again["timestamp"], "headers": job["headers"][:2]}
        assert again["timestamp"] > letters[-1]["timestamp"]

    assert "from topic mail" in shell(broker, "ouzel produce dlq.mail -f dead-letters < dead.jsonl", status=1)
    assert "not a dead letter" in shell(broker, "ouzel consume mail -e -f json | ouzel produce mail -f dead-letters", status=1)


@pytest.mark.parametrize(("header_count", "batch_bytes"), [(500, 1500), (4097, 1 << 20)])
@own_broker()
def test_a_job_with_too_many_headers_is_neither_copied_nor_replayed(broker, client, mail, header_count, batch_bytes):
    client.create(name="dlq.mail", config={TAKES_DEAD_LETTERS: "true", "max.message.bytes": batch_bytes})
    session = mail.start({DEAD_LETTERS: "dlq.mail", COPIES_RECORDS: "true"}).session()
    shell(broker, f"echo job | ouzel produce mail -p 0 $(printf -- '-Hh %.0s' $(seq {header_count}))")
    session.settle(session.take(), REJECT)
    mail.expect_finished()

    with Section(PAGE, "Replay dead letters") as steps:
        steps.run(broker)
        assert "does not contain the original job" in steps.run(broker, status=1)


@own_broker()
def test_the_commands_name_the_remedies_for_a_late_start_a_pipe_and_a_deletion(broker, mail):
    mail.add("early")
    assert "closest matches are ouzel.share.retry.backoff.ms," in shell(broker, "ouzel group alter workers -c share.retry.backoff.ms=1", status=1)
    assert "warning" not in shell(broker, f"ouzel group alter workers -c {START}=latest")
    assert "--count" in shell(broker, "ouzel consume mail --queue workers --timeout-ms 100 | cat")
    mail.join().leave()

    assert "reset-offsets" in shell(broker, f"ouzel group alter workers -c {START}=earliest")
    Section(PAGE, "Skip or repeat jobs").run_quoted(broker, "ouzel group reset-offsets workers --to-earliest --execute")
    assert shell(broker, "ouzel consume mail --queue workers --count 1 | cat") == "early\n"

    with Section(PAGE, "Delete a queue") as steps:
        warning = steps.run(broker)
        assert f"`{steps.lines[0]}`" in warning
        steps.run(broker)
    mail.join().leave()
    assert mail.progress() == (1, 0)


@own_broker()
def test_removing_the_delay_frees_a_job_from_the_future(broker, mail):
    session = mail.start({DELAY_MS: 600_000}).session()
    job = json.dumps({"value": "ahead", "timestamp": int(time.time() + 1800) * 1000})
    shell(broker, f"echo '{job}' | ouzel produce mail -p 0 -f json")
    assert session.poll() == []

    Section(PAGE, "Retries, delay and order").run_quoted(broker, "ouzel group alter workers -c ouzel.share.delay.ms=")
    assert values(session.take()) == ["ahead"]


@own_broker()
def test_a_partition_with_several_workers_does_not_count_as_uncommitted(broker, mail):
    mail.start()
    for _ in range(3):
        mail.join()
    assert [row["uncommitted_partitions"] for row in json.loads(broker.get("/api/v1/cluster/groups")[1])["groups"]] == [0]


@pytest.mark.parametrize("remedy", ["create", pytest.param("alter", marks=pytest.mark.slow)])
@own_broker()
def test_the_status_has_one_warning_with_the_remedy_for_the_topic_of_dead_letters(broker, client, mail, remedy):
    def status():
        return " ".join(shell(broker, "ouzel cluster status", status=None).split())

    mail.start({DEAD_LETTERS: "dlq.mail"}).add("job")
    session = mail.session()
    session.settle(session.take(), REJECT)
    if remedy == "alter":
        client.create(name="dlq.mail")
        assert not until(True, lambda: "stalled" in status(), within_s=20, every_s=2)

    assert until(1, lambda: status().count("dead letters")) == 1
    look, mend = re.findall(r"`(ouzel (?:group|topic) .*?)`", status())
    assert "needs the topic dlq.mail" in shell(broker, look, replaced={"GROUP": mail.group})
    shell(broker, mend, replaced={"TOPIC": "dlq.mail"})
    mail.expect_finished()


def start_worker(testbed, broker, language="python", edit=str):
    source = pathlib.Path(testbed.path(f"Worker.{language}"))
    source.write_text(edit(Section(PAGE, "Write a worker").blocks(language)))
    runner = [sys.executable, "-u"] if language == "python" else ["java", "-cp", f"{testbed.installed.jars()}/*"]
    # A suite in the background ignores SIGINT, and its children would inherit that.
    worker = Program(["env", "--default-signal=INT", *runner, str(source), broker.bootstrap], testbed.path("worker.log"))
    testbed.start(worker)
    return worker


def shell(broker, line, **options):
    """Runs a line that the page does not have. Returns its stdout and stderr."""
    return Section(PAGE, "Queues").execute(broker, line, **options)


def records_of(broker, topic):
    records = map(json.loads, broker.run("consume", topic, "-e", "--format", "json").splitlines())
    return sorted(records, key=lambda record: (record["offset"], record["partition"]))
