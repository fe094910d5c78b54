"""Runs the commands and the workers of docs/guides/queues.md as the page shows them."""

import json
import pathlib
import re
import sys
import time

import pytest

from harness import command
from harness.program import Program
from harness.queues import ATTEMPTS, DEAD_LETTERS, DELAY_MS, REJECT, START, Queue, values
from harness.results import until
from harness.runbook import Section

from .marks import own_broker

PAGE = "guides/queues.md"
LANGUAGES = ["python", pytest.param("java", marks=pytest.mark.full)]


@pytest.fixture
def mail(testbed, client):
    """A queue with the page's name that is set up by hand, before its first worker."""
    queue = Queue(client, client.create(2, name="mail"), "mail")
    testbed.callback(queue.close)
    return queue


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_worker_rejects_a_job_and_gets_its_dead_letter_again(testbed, language):
    broker = testbed.ouzel()
    with Section(PAGE, "Create a queue") as steps:
        assert steps.run_rest(broker)[0] in steps.blocks("text")
    with Section(PAGE, "Run a command for each job") as steps:
        assert steps.run(broker) == steps.blocks("text")

    worker = start_worker(testbed, broker, language)
    expect_jobs(broker, waiting=0, locked=0, dead=1)

    with Section(PAGE, "Watch a queue") as steps:
        listed, described = steps.run_rest(broker)
        assert listed in steps.blocks("text")
        assert described.startswith(steps.blocks("text").removeprefix(listed).removesuffix("...\n"))

    with Section(PAGE, "Replay dead letters") as steps:
        letter, redriven = steps.run_rest(broker)
        assert letter.endswith("a consumer rejected the record\tnobody\n") and redriven in steps.blocks("text")
    expect_jobs(broker, waiting=0, locked=0, dead=2)
    assert broker.run("consume", "dlq.mail", "-e").split() == ["nobody"]

    assert "stop them first" in Section(PAGE, "Skip or repeat jobs").run(broker, status=1)
    worker.stop()
    with Section(PAGE, "Skip or repeat jobs") as steps:
        steps.run(broker)
        steps.run_quoted(broker, "ouzel group reset-offsets mail --to-earliest --execute")
    expect_jobs(broker, waiting=4)

    with Section(PAGE, "Delete a queue") as steps:
        assert steps.run(broker).splitlines()[-1] in steps.blocks("text")


@pytest.mark.parametrize("language", LANGUAGES)
def test_on_sigterm_a_worker_finishes_its_job_and_leaves_without_failing_the_others(testbed, language):
    def slow(source):
        source = source.replace(
            "def send(address):", "def send(address):\n    print('started'); __import__('time').sleep(2)"
        )
        return source.replace(
            "throws IOException {",
            """throws IOException {
            System.out.println("started");
            java.util.concurrent.locks.LockSupport.parkNanos(2_000_000_000L);""",
        )

    broker = testbed.ouzel()
    broker.run("queue", "create", "mail")
    broker.run("produce", "mail", lines="".join(f"{number}@example.com\n" for number in range(20)))
    worker = start_worker(testbed, broker, language, slow)
    log = pathlib.Path(worker.log)
    assert until(True, lambda: "started" in log.read_text(), within_s=60)

    worker.ask_to_end()
    worker.process.wait(worker.stopped_within_s)
    sent_count = log.read_text().count("sent to")
    assert sent_count == log.read_text().count("started") < 20
    expect_jobs(broker, waiting=20 - sent_count, locked=0, dead=0)
    assert json.loads(broker.run("queue", "describe", "mail", "--json"))["workers"] == []
    # A job that had failed would be in its backoff.
    assert len(broker.run("queue", "work", "mail", "--idle-timeout", "2s").split()) == 20 - sent_count


@own_broker()
def test_a_worker_with_the_name_of_a_consumer_group_fails(testbed, broker, mail):
    broker.run("group", "reset-offsets", mail.group, "--topic", mail.topic, "--to-earliest", "--execute")
    worker = start_worker(testbed, broker)

    assert worker.process.wait(worker.stopped_within_s) != 0
    assert Section(PAGE, "Limitations").quote("group id does not exist") in pathlib.Path(worker.log).read_text()


@own_broker()
def test_the_reference_has_every_group_setting(broker):
    reference = pathlib.Path(command.ROOT, "docs/reference/group-settings.md").read_text()
    settings = json.loads(broker.run("group", "settings", "mail", "--json"))["settings"]
    assert ATTEMPTS in settings and [key for key in settings if f"`{key}`" not in reference] == []


@own_broker()
def test_the_commands_name_the_remedies_for_a_late_start_a_pipe_and_a_deletion(broker, mail):
    mail.add("early")
    assert "closest matches are ouzel.share.retry.backoff.ms," in shell(
        broker, "ouzel group alter mail -c share.retry.backoff.ms=1", status=1
    )
    assert "warning" not in shell(broker, f"ouzel group alter mail -c {START}=latest")
    assert "--count" in shell(broker, "ouzel consume mail --queue mail --timeout-ms 100 | cat")
    mail.join().leave()

    assert "reset-offsets" in shell(broker, f"ouzel group alter mail -c {START}=earliest")
    Section(PAGE, "Skip or repeat jobs").run_quoted(broker, "ouzel group reset-offsets mail --to-earliest --execute")
    assert shell(broker, "ouzel consume mail --queue mail --count 1 | cat") == "early\n"

    [remedy] = re.findall(r"`(ouzel group alter .*?)`", shell(broker, "ouzel group delete mail"))
    shell(broker, remedy)
    mail.join().leave()
    assert mail.progress() == (1, 0)


@own_broker()
def test_removing_the_delay_frees_a_job_from_the_future(broker, mail):
    session = mail.start({DELAY_MS: 600_000}).session()
    job = json.dumps({"value": "ahead", "timestamp": int(time.time() + 1800) * 1000})
    shell(broker, f"echo '{job}' | ouzel produce mail -p 0 -f json")
    assert session.poll() == []

    Section(PAGE, "Retries, delay and order").run_quoted(broker, "ouzel group alter mail -c ouzel.share.delay.ms=")
    assert values(session.take()) == ["ahead"]


@own_broker()
def test_a_partition_with_several_workers_does_not_count_as_uncommitted(broker, mail):
    mail.start()
    for _ in range(3):
        mail.join()
    assert [row["uncommitted_partitions"] for row in json.loads(broker.get("/api/v1/cluster/groups")[1])["groups"]] == [
        0
    ]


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
    worker = Program(
        ["env", "--default-signal=INT", *runner, str(source), broker.bootstrap], testbed.path("worker.log")
    )
    testbed.start(worker)
    return worker


def shell(broker, line, **options):
    """Runs a line that the page does not have. Returns its stdout and stderr."""
    return Section(PAGE, "Queues").execute(broker, line, **options)


def expect_jobs(broker, **expected):
    """Waits until the only queue has these job counts."""

    def counts():
        [queue] = json.loads(broker.run("queue", "list", "--json"))["groups"]
        return {name: queue["jobs"][name] for name in expected}

    assert until(expected, counts, within_s=60) == expected
