"""`ouzel queue`, and the redrive of the admin API."""

import gzip
import json
import os
import shlex
import signal
import subprocess
import time
import urllib.error
import urllib.request

import pytest

from harness import wire
from harness.brokers import CHANGE_HEADERS
from harness.connections import acl, log_in
from harness.nodes import nodes_of
from harness.queues import (
    ATTEMPTS,
    BACKOFF_MS,
    COPIES_RECORDS,
    DEAD_LETTERS,
    ISOLATION,
    LOCK_MS,
    ORDER,
    START,
    TAKES_DEAD_LETTERS,
)
from harness.security.deployment import ADMIN, Deployment, basic, password_of
from harness.transactions.client import WITHIN_S, eventually, fresh

from .commands import Commands
from .marks import shares_the_broker

pytestmark = shares_the_broker


@pytest.fixture
def jobs(testbed, broker):
    return Commands(testbed, nodes_of(broker)[0])


def test_a_new_queue_has_safe_defaults_and_reports_jobs_before_its_first_worker(jobs):
    assert jobs.json("create") == {
        "queue": jobs.name,
        "created": True,
        "partitions": 6,
        "dead_letter_topic": jobs.letters,
    }
    assert jobs.own_settings() == {
        START: "earliest",
        ISOLATION: "read_committed",
        BACKOFF_MS: "10000",
        DEAD_LETTERS: jobs.letters,
        COPIES_RECORDS: "true",
    }
    for topic, retention_ms in (jobs.name, 30 * 24 * 3_600_000), (jobs.letters, -1):
        assert json.loads(jobs.node.run("topic", "describe", topic, "--json"))["configs"]["retention.ms"] == str(
            retention_ms
        )

    jobs.add(*"abc")
    jobs.expect_jobs(waiting=3)
    assert jobs.json("describe")["unfinished"] == 3


def test_creating_a_queue_again_applies_the_flags_and_keeps_everything_else(jobs):
    jobs.run("create", "--partitions", 2, "--backoff", "1s", "--lock-duration", "1m")
    jobs.add(*"abc")
    assert jobs.take(2) == ["a", "b"]

    again = jobs.run("create", "--partitions", 3, "--attempts", 7, "--order-by-key")
    assert "already exists with 2 partitions" in again.stdout and "ouzel topic alter" in again.stderr
    assert jobs.own_settings().items() >= {BACKOFF_MS: "1000", LOCK_MS: "60000", ATTEMPTS: "7", ORDER: "key"}.items()
    assert jobs.take(1) == ["c"]


def test_describe_shows_a_delay_because_it_makes_a_queue_look_stuck(jobs):
    jobs.run("create")
    assert " delay " not in jobs.run("describe").stdout
    jobs.run("create", "-c", "ouzel.share.delay.ms=10m")
    assert " delay            10m" in jobs.run("describe").stdout


def test_create_adopts_existing_topics_and_warns_about_their_retention(jobs):
    jobs.node.run("topic", "create", jobs.name, jobs.letters)
    jobs.add("early")
    assert "retention.ms=604800000" in jobs.run("create").stderr

    jobs.work("exit 65", "--count", 1)
    assert eventually(["early"], lambda: [letter["value"] for letter in jobs.records(jobs.letters)]) == ["early"]


def test_create_only_keeps_another_dead_letter_topic_if_the_user_names_it(jobs):
    planted = f"{DEAD_LETTERS}={fresh('dlq.planted')}"
    jobs.node.run("group", "alter", jobs.name, "-c", planted)
    assert f"-c {planted}" in jobs.run("create", status=1).stderr
    assert jobs.json("create", "-c", planted)["dead_letter_topic"] == planted.partition("=")[2]


def test_mistakes_are_refused_and_leave_nothing_behind(jobs):
    assert ATTEMPTS in jobs.run("create", "--attempts", 1, status=1).stderr
    for action in "describe", "work", "redrive", "delete":
        assert "ouzel queue create" in jobs.run(action, status=1).stderr
    assert (jobs.topics(), jobs.own_settings()) == (set(), {})

    jobs.node.run("topic", "create", jobs.name)
    jobs.node.run("group", "reset-offsets", jobs.name, "--topic", jobs.name, "--to-earliest", "--execute")
    for action in "create", "delete":
        assert "is a consumer group" in jobs.run(action, status=1).stderr


def test_the_exit_code_accepts_rejects_or_retries_a_job(jobs):
    jobs.run("create", "--backoff", 0, "--attempts", 2)
    jobs.add(0, 65, 1)
    outcomes = sorted(
        (job["offset"], job["attempt"], job["outcome"]) for job in jobs.work('echo noise; exit "$(cat)"', "--count", 4)
    )

    assert outcomes == [(0, 1, "accepted"), (1, 1, "rejected"), (2, 1, "failed"), (2, 2, "failed")]
    jobs.expect_jobs(waiting=0, locked=0, dead=2)


def test_a_command_gets_the_metadata_of_its_job(jobs):
    jobs.run("create")
    jobs.add("body", flags=["-p", 4, "-k", "ada", "-H", "trace=7"])
    script = 'echo "$(cat) $JOB_QUEUE $JOB_TOPIC $JOB_PARTITION $JOB_OFFSET $JOB_ATTEMPT $JOB_KEY $JOB_HEADERS"'
    printed = jobs.run("work", "--count", 1, "--", "sh", "-c", script).stdout
    assert printed == f'body {jobs.name} {jobs.name} 4 0 1 ada [{{"name":"trace","value":"7"}}]\n'


def test_a_command_does_not_inherit_the_secrets_of_its_worker(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("queue", "create", "mail")
    node.run("produce", "mail", lines="a\n")

    own = {"SMTP_PASSWORD", "KAFKA_BROKERS", "AWS_SECRET_ACCESS_KEY"}
    login = {
        **deployment.login(ADMIN, deployment.admin_password),
        "OUZEL_TOKEN_FILE": deployment.token_file,
        **dict.fromkeys(own, "its own"),
    }
    printed = node.run("queue", "work", "mail", "--count", 1, "--", "env", login=login)
    names = {line.partition("=")[0] for line in printed.splitlines()}
    assert {name for name in names if name.startswith("OUZEL_")} == {"OUZEL_ADMIN", "OUZEL_BOOTSTRAP", "OUZEL_CA_FILE"}
    assert own <= names


@pytest.mark.slow
def test_a_command_inherits_no_descriptor(jobs):
    jobs.run("create")
    jobs.add("a")
    words = jobs.words("work", "--count", 1, "--", "ls", "/dev/fd/")
    script = 'exec "$@" 7< /dev/null 63< /dev/null'
    printed = subprocess.check_output(["bash", "-c", script, "bash", *words], text=True, timeout=WITHIN_S)
    # The last one is the directory that `ls` is reading.
    assert printed.split() == ["0", "1", "2", "3"]


@pytest.mark.slow
def test_a_command_gets_its_whole_job_even_if_the_worker_is_killed(jobs):
    jobs.run("create")
    jobs.add("v" * 500_000)
    worker = jobs.start("touch started; until [ -e go ]; do sleep 0.05; done; wc -c > size; touch done")
    jobs.expect_files("started", 1)
    worker.kill()
    worker.wait(WITHIN_S)

    (jobs.directory / "go").touch()
    jobs.expect_files("done", 1)
    assert int((jobs.directory / "size").read_text()) == 500_000


def test_a_command_is_pointed_at_the_cluster_of_its_worker_and_not_at_the_active_profile(jobs):
    jobs.run("create")
    jobs.add("a")
    assert jobs.run("work", "--count", 1, "--", "printenv", "OUZEL_BOOTSTRAP").stdout.strip() == jobs.node.native


def test_a_key_that_fits_no_variable_and_an_unread_value_do_not_stop_the_worker(jobs):
    jobs.run("create")
    jobs.add(
        *(json.dumps({"key": key, "value": "v" * 200_000}) for key in ("a\0b", "k" * 200_000)),
        flags=["--format", "json"],
    )
    assert [job["outcome"] for job in jobs.work('test -z "${JOB_KEY+set}"', "--count", 2)] == ["accepted"] * 2


def test_a_job_that_outlasts_its_lock_duration_stays_locked(jobs):
    jobs.run("create", "--lock-duration", "2s", "--backoff", 0)
    jobs.add("slow")
    [job] = jobs.work("sleep 5", "--concurrency", 2, "--idle-timeout", "2s")
    assert (job["attempt"], job["confirmed"]) == (1, True)


def test_a_command_that_hangs_is_killed_with_its_children(jobs):
    jobs.run("create")
    jobs.add("hangs")
    # A surviving `sleep` would keep the worker's stderr open, and the run would time out.
    [job] = jobs.work("sleep 600; true", "--job-timeout", 200, "--count", 1)
    assert (job["outcome"], job["exit_code"]) == ("failed", None)


def test_a_missing_program_stops_the_worker_without_using_up_an_attempt(jobs):
    jobs.run("create", "--backoff", "1h", "--attempts", 2)
    jobs.add("a")
    for program in "./missing", "missing", "/", "/etc/passwd":
        assert f"cannot run `{program}`" in jobs.run("work", "--", program, status=1).stderr
    assert jobs.take(1) == ["a"]


def test_a_worker_stops_when_nobody_reads_its_output_any_more(jobs):
    jobs.run("create", "--backoff", 0, "--attempts", 2)
    jobs.add(*"abcdef")
    line = shlex.join(jobs.words("work", "--", "sh", "-c", "sleep 0.3; cat; echo"))
    done = subprocess.run(f"{line} | head -1", shell=True, capture_output=True, text=True, timeout=WITHIN_S)
    assert "stdout was closed" in done.stderr
    jobs.expect_jobs(waiting=5, locked=0, dead=0)


def test_on_sigterm_the_running_jobs_finish_and_no_others_start(jobs):
    jobs.run("create", "--backoff", "1h")
    jobs.add(*"abcde")
    worker = jobs.start('touch "started-$(cat)"; until [ -e go ]; do sleep 0.05; done', "--concurrency", 3)
    jobs.expect_files("started-*", 3)
    assert "still has workers" in jobs.run("delete", status=1).stderr

    worker.terminate()
    assert worker.stderr.readline() == "waiting for 3 running jobs\n"
    (jobs.directory / "go").touch()
    assert worker.wait(WITHIN_S) == 0
    jobs.expect_jobs(waiting=2, locked=0)
    assert jobs.json("describe")["workers"] == [] and jobs.take(2) == ["d", "e"]


def test_a_second_interrupt_kills_the_running_job(jobs):
    jobs.run("create")
    jobs.add("a")
    worker = jobs.start("touch started; sleep 600; true")
    jobs.expect_files("started", 1)

    worker.send_signal(signal.SIGINT)
    assert "waiting" in worker.stderr.readline()
    worker.send_signal(signal.SIGINT)
    assert "killed 1 running job" in worker.communicate(timeout=WITHIN_S)[1]
    jobs.expect_jobs(waiting=1, retried=1)


def test_a_redrive_moves_each_letter_once(jobs):
    def redrive(*flags):
        result = jobs.json("redrive", *flags)
        return result["moved"], result["left"]

    jobs.run("create")
    jobs.kill(*"abc", flags=["-p", 0])
    assert [redrive("--dry-run"), redrive("--count", 1), redrive(), redrive()] == [(3, 0), (1, 2), (2, 0), (0, 0)]
    assert jobs.take(3) == list("abc")

    jobs.kill("d")
    assert redrive() == (1, 0)
    assert jobs.take(1) == ["d"]
    jobs.expect_jobs(waiting=0, locked=0)


def test_a_large_redrive_keeps_the_order_of_its_letters(jobs):
    jobs.run("create")
    values = [str(number) for number in range(1200)] + ["x" * 300_000, "last"]
    headers = [
        {"name": f"__dlq.errors.{name}", "value": value}
        for name, value in (("topic", jobs.name), ("group", jobs.name), ("partition", "1"))
    ]
    jobs.node.run(
        "produce",
        jobs.letters,
        "--format",
        "json",
        lines="".join(json.dumps({"value": value, "headers": headers}) + "\n" for value in values),
    )

    assert jobs.json("redrive")["moved"] == len(values)
    assert [job["value"] for job in jobs.records(jobs.name)] == values and jobs.records(jobs.letters) == []


@pytest.mark.parametrize("way", ["redrive", "produce"])
def test_a_replayed_job_has_its_partition_and_headers_and_a_new_timestamp(jobs, way):
    jobs.run("create")
    jobs.kill("job", flags=["-p", 3, "-k", "ada", "-H", "trace=7", "-H", "bare", "-H", "__dlq.errors.partition=9"])
    [job], [letter] = jobs.records(jobs.name), jobs.records(jobs.letters)
    if way == "redrive":
        jobs.run("redrive")
    else:
        jobs.add(json.dumps(letter), flags=["--format", "dead-letters"])
        with pytest.raises(RuntimeError, match="not a dead letter"):
            jobs.add(json.dumps(job), flags=["--format", "dead-letters"])
        with pytest.raises(RuntimeError, match=f"from topic {jobs.name}"):
            jobs.node.run("produce", jobs.letters, "--format", "dead-letters", lines=json.dumps(letter))

    again = jobs.records(jobs.name)[1]
    assert again == job | {"offset": 1, "timestamp": again["timestamp"], "headers": job["headers"][:2]}
    assert again["timestamp"] > letter["timestamp"]


def add_letter(jobs, value, **changed):
    headers = {"topic": jobs.name, "group": jobs.name, "partition": "0"} | changed
    flags = [f"-H__dlq.errors.{name}={value}" for name, value in headers.items()]
    jobs.node.run("produce", jobs.letters, *flags, lines=f"{value}\n")


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"group": "other"}, "belongs to group other"),
        ({"topic": "other"}, "not among the topics"),
        ({"partition": "x"}, "not a dead letter"),
    ],
)
def test_a_redrive_skips_and_keeps_the_letters_that_have_no_job_for_its_queue(jobs, changed, reason):
    jobs.run("create")
    jobs.kill("before")
    add_letter(jobs, "odd-1\nodd-2\nodd-3", **changed)
    jobs.kill("after")
    odd = jobs.records(jobs.letters)[1:4]

    for flags in ["--dry-run"], []:
        assert jobs.json("redrive", *flags).items() >= {"moved": 2, "skipped": 3, "left": 3, "stuck": []}.items()
    assert sorted(jobs.take(2)) == ["after", "before"]
    kept = [letter | {"offset": letter["offset"] + 4} for letter in odd]
    assert jobs.records(jobs.letters) == kept

    # With no job after them, there is no reason to skip them again.
    assert reason in jobs.run("redrive", status=1).stderr
    assert jobs.records(jobs.letters) == kept


def test_a_redrive_stops_at_a_job_that_its_topic_rejects_and_keeps_the_letter(jobs):
    jobs.run("create")
    jobs.kill("before")
    add_letter(jobs, "odd", partition="77")
    jobs.kill("after")

    error = jobs.run("redrive", status=1).stderr
    assert "no partition 77" in error
    assert [letter["value"] for letter in jobs.records(jobs.letters)] == ["odd", "after"]

    jobs.node.run(*error.split("`")[-2].split()[1:])
    jobs.run("redrive")
    assert sorted(jobs.take(2)) == ["after", "before"]


def redrive_over_http(jobs, **body):
    """Returns the result of a dry run."""
    url = f"http://{jobs.node.admin}/api/v1/groups/{jobs.name}/redrive"
    request = urllib.request.Request(url, json.dumps({"dry_run": True, **body}).encode(), CHANGE_HEADERS)
    with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
        return json.load(response)


def test_a_topic_that_a_member_has_subscribed_to_is_only_used_if_the_user_names_it(jobs):
    other = fresh("payments")
    jobs.run("create")
    jobs.node.run("topic", "create", other, "--partitions", 1)
    jobs.node.run("consume", other, "--queue", jobs.name, "--timeout-ms", 1000)
    assert other in jobs.run("describe").stdout, "the group has a position in it"
    jobs.node.run("produce", other, lines="secret\n")
    jobs.add("job")
    assert jobs.run("work", "--idle-timeout", "2s").stdout.split() == ["job"]
    assert jobs.work("true", "--idle-timeout", "2s") == []

    assert [job["topic"] for job in jobs.work("exit 65", "--topic", other, "--count", 1)] == [other]
    assert eventually(1, lambda: jobs.json("describe")["dead_letters"]) == 1
    assert "not among the topics" in jobs.run("redrive", status=1).stderr
    assert [redrive_over_http(jobs)["moved"], redrive_over_http(jobs, topics=[other])["moved"]] == [0, 1]
    assert len(jobs.records(other)) == 1

    assert f"to topic {other}," in jobs.run("redrive", "--topic", other).stdout
    assert len(jobs.records(other)) == 2
    assert jobs.json("delete")["deleted_topics"] == [jobs.name, jobs.letters]


def test_a_redrive_only_reads_another_dead_letter_topic_if_the_user_names_it(jobs):
    other = f"{jobs.letters}.theirs"
    jobs.run("create")
    jobs.node.run("topic", "create", other, "-c", "errors.deadletterqueue.group.enable=true")
    jobs.node.run("group", "alter", jobs.name, "-c", f"errors.deadletterqueue.topic.name={other}")
    headers = {"topic": jobs.name, "group": jobs.name, "partition": "0"}
    jobs.node.run(
        "produce", other, *(f"-H__dlq.errors.{name}={value}" for name, value in headers.items()), lines="forged\n"
    )

    assert f"add --dead-letter-topic {other}" in jobs.run("redrive", status=1).stderr
    with pytest.raises(urllib.error.HTTPError, match="400"):
        redrive_over_http(jobs)
    assert redrive_over_http(jobs, dead_letter_topic=other)["moved"] == 1
    assert jobs.json("redrive", "--dead-letter-topic", other)["moved"] == 1


@pytest.mark.parametrize("header", ["group", "topic"])
def test_a_redrive_quotes_only_the_start_of_a_long_header(jobs, header):
    jobs.run("create")
    headers = {"topic": jobs.name, "group": jobs.name, "partition": "0", header: "x" * 100_000}
    jobs.node.run(
        "produce", jobs.letters, *(f"-H__dlq.errors.{name}={value}" for name, value in headers.items()), lines="odd\n"
    )
    assert len(redrive_over_http(jobs)["stuck"][0]["reason"]) < 400


def test_a_dry_run_does_not_suggest_deleting_the_letters_that_it_has_not_moved(jobs):
    jobs.run("create")
    jobs.kill("before")
    jobs.node.run("produce", jobs.letters, lines="odd\n")
    error = jobs.run("redrive", "--dry-run", status=1).stderr
    assert "not a dead letter" in error and "delete-records" not in error


@pytest.mark.parametrize(("header_count", "batch_bytes"), [(500, 1500), (4097, 1 << 20)])
def test_a_job_with_too_many_headers_is_neither_copied_nor_replayed(jobs, header_count, batch_bytes):
    jobs.node.run(
        "topic", "create", jobs.letters, "-c", f"{TAKES_DEAD_LETTERS}=true", "-c", f"max.message.bytes={batch_bytes}"
    )
    jobs.run("create")
    jobs.kill("job", flags=["-p", 0, *["-Hh"] * header_count])

    assert f"no copy of its job, which was at offset 0 of {jobs.name}/0" in jobs.run("redrive", status=1).stderr
    with pytest.raises(RuntimeError, match="does not contain the original job"):
        jobs.add(*map(json.dumps, jobs.records(jobs.letters)), flags=["--format", "dead-letters"])


def test_a_redrive_respects_the_batch_size_limit_of_the_queue(jobs):
    jobs.run("create")
    values = [f"{number:01000}" for number in range(30)]
    values[20] = "x" * 50_000
    jobs.kill(*values, flags=["-p", 0])
    # From now on, the large job only fits if it is compressed.
    jobs.node.run("topic", "alter", jobs.name, "-c", "max.message.bytes=10000")

    assert jobs.json("redrive")["moved"] == len(values)
    assert [job["value"] for job in jobs.records(jobs.name)] == 2 * values


def test_a_queue_whose_topic_was_recreated_says_how_to_repair_it(jobs):
    jobs.run("create")
    jobs.kill("dead")
    jobs.node.run("topic", "delete", jobs.name)
    jobs.node.run("topic", "create", jobs.name, "--partitions", 6)

    for action in "work", "redrive":
        assert f"ouzel queue create {jobs.name}" in jobs.run(action, status=1).stderr
    jobs.run("create")
    jobs.run("redrive")
    assert jobs.take(1) == ["dead"]


def test_no_job_is_sent_if_its_letter_cannot_be_deleted(jobs):
    jobs.run("create")
    jobs.kill("a", flags=["-k", "key"])
    jobs.node.run("topic", "alter", jobs.letters, "-c", "cleanup.policy=compact")

    jobs.run("redrive", status=1)
    assert len(jobs.records(jobs.name)) == 1


def test_a_redrive_over_http_needs_every_permission_and_the_page_of_the_console(testbed):
    def post(user, body, group="mail", **headers):
        headers = {**CHANGE_HEADERS, **basic(user, password_of(user)), **headers}
        status, text, _ = node.http("POST", f"/api/v1/groups/{group}/redrive", headers, json.dumps(body))
        return (json.loads(text)["moved"], json.loads(text)["left"]) if status == 200 else status

    node = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed)).node(shards=1)
    node.run("queue", "create", "mail")
    node.run("produce", "mail", "--partition", 0, lines="a\nb\nc\n")
    node.run("queue", "work", "mail", "--count", 3, "--", "sh", "-c", "exit 65")
    assert eventually(3, lambda: json.loads(node.run("queue", "describe", "mail", "--json"))["dead_letters"]) == 3

    needs = [
        ("Describe", "Group", "*"),
        ("DescribeConfigs", "Group", "*"),
        ("Read", "Topic", "dlq.mail"),
        ("Delete", "Topic", "dlq.mail"),
        ("Write", "Topic", "mail"),
    ]
    users = {f"without-{need[0]}": [other for other in needs if other != need] for need in needs}
    admin = log_in(node)
    admin.add_users("exact", *users)
    admin.grant(
        *(
            acl(user, *need)
            for user, granted in {"exact": needs, **users}.items()
            for need in [*granted, ("Describe", "Topic", "*")]
        )
    )

    real = {"dry_run": False}
    assert {user: post(user, real) for user in users} == dict.fromkeys(users, 403)
    assert [post("exact", real, Origin="https://evil.example"), post("exact", {}), post("exact", real, "absent")] == [
        403,
        400,
        400,
    ]
    assert [post("exact", {"dry_run": True}), post("exact", real | {"count": 2}), post("exact", real)] == [
        (3, 0),
        (2, 1),
        (1, 0),
    ]
    assert node.run("queue", "work", "mail", "--count", 3).split() == list("abc")
    assert post("exact", real | {"topics": ["payments"]}) == 403
    assert "from topic dlq.mail to topic mail" in node.logged()


@pytest.mark.slow
def test_a_redrive_neither_looks_at_the_dead_letter_topic_nor_writes_to_it_without_permission(testbed):
    def post(user, group="mail"):
        headers = {**CHANGE_HEADERS, **basic(user, password_of(user))}
        status, text, _ = node.http("POST", f"/api/v1/groups/{group}/redrive", headers, '{"dry_run": false}')
        return json.loads(text) if status == 200 else status

    def values(topic):
        return node.run("consume", topic, "-e").split()

    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("queue", "create", "mail")
    node.run("group", "alter", "gone", "-c", f"{DEAD_LETTERS}=dlq.gone")
    for topic, value in ("other", "odd"), ("mail", "job"):
        headers = {"topic": topic, "group": "mail", "partition": 0}
        flags = [f"-H__dlq.errors.{name}={text}" for name, text in headers.items()]
        node.run("produce", "dlq.mail", *flags, lines=f"{value}\n")

    admin = log_in(node)
    admin.add_users("outsider", "operator")
    admin.grant(
        *(acl(user, "All", "Group", "*") for user in ("outsider", "operator")),
        *(acl("operator", operation, "Topic", "dlq.mail") for operation in ("Read", "Delete")),
        acl("operator", "Write", "Topic", "mail"),
    )
    assert [post("outsider"), post("outsider", "gone")] == [403, 403]

    assert "needs permission to write" in post("operator")["stuck"][0]["reason"]
    with pytest.raises(RuntimeError, match="needs permission to write"):
        node.run("queue", "redrive", "mail", login=deployment.login("operator"))
    assert (values("mail"), values("dlq.mail")) == ([], ["odd", "job"])

    admin.grant(acl("operator", "Write", "Topic", "dlq.mail"))
    assert post("operator").items() >= {"moved": 1, "left": 1, "stuck": []}.items()
    assert (values("mail"), values("dlq.mail")) == (["job"], ["odd"])


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_delete_removes_the_topics_the_group_and_its_settings(jobs, is_interrupted):
    jobs.run("create")
    if is_interrupted:
        jobs.node.run("group", "delete", jobs.name)
        jobs.node.run("topic", "delete", jobs.name)

    assert jobs.json("delete")["deleted_topics"] == [jobs.name, jobs.letters]
    assert (jobs.topics(), jobs.own_settings()) == (set(), {})
    assert "does not exist" in jobs.run("describe", status=1).stderr


def test_a_delete_that_may_not_remove_the_topics_keeps_the_progress_of_the_queue(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("queue", "create", "mail")
    admin = log_in(node)
    admin.add_users("owner")
    admin.grant(acl("owner", "All", "Group", "*"), acl("owner", "Describe", "Topic", "*"))

    with pytest.raises(RuntimeError, match="topic mail"):
        node.run("queue", "delete", "mail", "--yes", login=deployment.login("owner"))
    assert len(json.loads(node.run("queue", "describe", "mail", "--json"))["partitions"]) == 6


def test_a_user_who_may_not_read_settings_can_still_create_a_consumer_group_with_a_reset(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("topic", "create", "orders")
    admin = log_in(node)
    admin.add_users("reader")
    admin.grant(acl("reader", "Read", "Group", "billing"), acl("reader", "Read", "Topic", "orders"))

    node.run(
        "group",
        "reset-offsets",
        "billing",
        "--topic",
        "orders",
        "--to-earliest",
        "--execute",
        login=deployment.login("reader"),
    )
    assert json.loads(node.run("group", "describe", "billing", "--json"))["kind"] == "Classic"


def test_delete_can_keep_the_topics(jobs):
    jobs.run("create")
    jobs.run("delete", "--keep-topics")
    assert (jobs.topics(), jobs.own_settings()) == ({jobs.name, jobs.letters}, {})


def test_a_share_group_that_was_set_up_by_hand_works_too_and_keeps_its_topic(jobs, client, queue):
    jobs.name = queue.group
    queue.add(*"ab")
    jobs.expect_jobs(waiting=2)
    assert "there is no dead-letter topic" in jobs.run("describe").stdout
    assert "no dead-letter topic" in jobs.run("redrive", "--topic", queue.topic, status=1).stderr
    assert "reads other topics" in jobs.run("create", status=1).stderr
    assert "name them with --topic" in jobs.run("work", status=1).stderr
    assert jobs.run("work", "--topic", queue.topic, "--count", 2).stdout.split() == ["a", "b"]

    assert jobs.json("delete")["deleted_topics"] == []
    assert jobs.own_settings() == {} and client.end_offset(queue.topic) == 2


def test_the_first_worker_of_a_configured_group_creates_it(jobs):
    topic = fresh("orders")
    jobs.node.run("topic", "create", topic)
    jobs.node.run("produce", topic, lines="a\n")
    assert "does not exist" in jobs.run("work", "--topic", topic, status=1).stderr

    jobs.node.run("group", "alter", jobs.name, "-c", f"{START}=earliest")
    assert jobs.run("work", "--topic", topic, "--count", 1).stdout == "a\n"


def batch_of(records, count):
    """Returns a gzip batch of encoded records. Random bytes in their values must keep it within the broker's ratio."""
    return wire.with_header(gzip.compress(records, 1), count, int(time.time() * 1000), (-1, -1, -1), 1)


def record_with_headers(header_count):
    value = os.urandom(header_count // 400)
    body = (
        bytes(3)
        + wire.varint(-1)
        + wire.varint(len(value))
        + value
        + wire.varint(header_count)
        + bytes(2 * header_count)
    )
    return wire.varint(len(body)) + body


def peak_mib(words):
    """Runs a command that must succeed, and returns its stderr and the most memory that it has used."""
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        errors = process.stderr.read()
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, errors
    return errors, usage.ru_maxrss >> 10


def test_millions_of_headers_cost_neither_a_node_nor_a_command_much_memory(testbed):
    broker = testbed.ouzel()
    jobs = Commands(testbed, broker)
    jobs.run("create", "--partitions", 1, "--backoff", 0, "--attempts", 2)
    with wire.Client(broker.bootstrap) as connection:
        for topic, header_count in (jobs.letters, 4_000_000), (jobs.name, 400_000), (jobs.name, 4_000_000):
            connection.send(wire.produce_request(topic, batch_of(record_with_headers(header_count), 1)))
    jobs.add("honest")

    before = broker.memory_bytes("VmHWM")
    request = urllib.request.Request(
        f"http://{broker.admin}/api/v1/groups/{jobs.name}/redrive", b'{"dry_run": true}', CHANGE_HEADERS
    )
    with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
        assert "more than the limit" in json.load(response)["stuck"][0]["reason"]
    assert broker.memory_bytes("VmHWM") - before < 64 << 20

    assert (
        peak_mib(
            [broker.binary, "consume", jobs.name, "-b", broker.native, "--from", "earliest", "--count", "1", "--json"]
        )[1]
        < 200
    )
    errors, mib = peak_mib(jobs.words("work", "--count", 2, "--", "true"))
    assert "failed a job" in errors and mib < 200


@pytest.mark.slow
def test_a_job_with_millions_of_headers_does_not_stop_a_worker_that_prints(testbed):
    broker = testbed.ouzel()
    jobs = Commands(testbed, broker)
    jobs.run("create", "--partitions", 1, "--backoff", "1h")
    with wire.Client(broker.bootstrap) as connection:
        connection.send(wire.produce_request(jobs.name, batch_of(record_with_headers(4_000_000), 1)))
    jobs.add("honest")

    done = jobs.run("work", "--count", 1)
    assert done.stdout == "honest\n" and "failed a job" in done.stderr
