"""`ouzel queue work --url`, against a web server that fails in many ways. With `--long`, the outage is five minutes."""

import collections
import json
import os
import signal
import subprocess
import threading
import time
import urllib.parse

import pytest

from harness.nodes import nodes_of
from harness.results import until
from harness.runbook import Section
from harness.security.ca import CA
from harness.security.deployment import ADMIN, Deployment
from harness.transactions.client import WITHIN_S, eventually

from .commands import Commands
from .marks import shares_the_broker
from .web_server import DROP, ENDLESS, WebServer

pytestmark = shares_the_broker


class Worker:
    """A worker in the background, whose output goes to files."""

    def __init__(self, jobs, url, *flags, environment=None):
        self.stdout, self.stderr = jobs.directory / "stdout", jobs.directory / "stderr"
        with self.stdout.open("w") as stdout, self.stderr.open("w") as stderr:
            self.process = subprocess.Popen(
                jobs.words("work", "--json", "--url", url, *flags),
                stdout=stdout,
                stderr=stderr,
                env={**os.environ, **(environment or {})},
            )
        jobs.testbed.enter_context(self.process)
        jobs.testbed.callback(self.process.kill)

    def outcomes(self):
        return [json.loads(line) for line in self.stdout.read_text().split("\n")[:-1]]

    def tally(self):
        """Returns how often each outcome has occurred at each attempt."""
        return collections.Counter((job["outcome"], job["attempt"]) for job in self.outcomes())

    def expect_tally(self, expected, within_s=WITHIN_S):
        assert until(expected, self.tally, within_s, every_s=0.1) == expected

    def expect_warning(self, words):
        assert eventually(True, lambda: words in self.stderr.read_text()), self.stderr.read_text()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(WITHIN_S) == 0


@pytest.fixture
def jobs(testbed, broker):
    return Commands(testbed, nodes_of(broker)[0])


@pytest.fixture
def server(testbed):
    return testbed.enter_context(WebServer())


@pytest.fixture
def gate(testbed):
    """An event for which handlers wait."""
    event = threading.Event()
    testbed.callback(event.set)
    return event


def add_with_keys(jobs, pairs):
    jobs.add(*(json.dumps({"key": key, "value": value}) for key, value in pairs), flags=["--format", "json"])


def expect_requests(server, count):
    assert eventually(True, lambda: len(server.requests) >= count), server.values()


def test_a_long_outage_kills_no_job_and_the_jobs_that_always_fail_become_dead_letters(request, jobs, server, gate):
    waiting_count, outage_s = (10_000, 300) if request.config.option.long else (200, 3)
    values = [str(number) for number in range(50 + waiting_count)]
    bad = {"100": 500, "101": 503}
    jobs.run("create", "--backoff", 100, "--lock-duration", "30s" if request.config.option.long else "2s")
    jobs.add(*values, flags=["-p", 0])

    # The server dies with eight requests in flight. Later, a proxy responds in its place.
    server.respond = lambda value: 200 if int(value) < 50 else gate.wait() and DROP
    worker = Worker(jobs, server.url, "--concurrency", 8)
    expect_requests(server, 58)
    worker.expect_tally({("accepted", 1): 50})
    server.stop()
    gate.set()
    time.sleep(outage_s / 2)
    server.respond = lambda _: 503
    server.start()
    time.sleep(outage_s / 2)
    expect_requests(server, 59)
    assert worker.tally() == {("accepted", 1): 50}
    jobs.expect_jobs(dead=0, retried=0)

    server.respond = lambda value: bad.get(value, 200)
    failures = {("failed", attempt): len(bad) for attempt in range(1, 6)}
    worker.expect_tally({("accepted", 1): len(values) - len(bad), **failures}, within_s=5 * WITHIN_S)
    jobs.expect_jobs(waiting=0, locked=0, dead=len(bad))
    assert sorted(letter["value"] for letter in jobs.records(jobs.letters)) == sorted(bad)
    assert set(server.values()) == set(values)


@pytest.mark.parametrize("status", [503, *(pytest.param(one, marks=pytest.mark.slow) for one in (500, 404, DROP))])
def test_a_bad_job_only_blocks_its_own_key_even_with_a_single_slot(jobs, server, status):
    jobs.run("create", "--partitions", 1, "--order-by-key", "--attempts", 3, "--backoff", 300)
    add_with_keys(jobs, [("a", "bad"), ("a", "a1"), ("b", "b1"), ("a", "a2"), ("b", "b2")])
    server.respond = lambda value: status if value == "bad" else 200

    worker = Worker(jobs, server.url)
    worker.expect_tally({("accepted", 1): 4, ("failed", 1): 1, ("failed", 2): 1, ("failed", 3): 1})
    assert [value for value in server.values() if value != "bad"] == ["b1", "b2", "a1", "a2"]
    assert server.values()[-3:] == ["bad", "a1", "a2"]
    jobs.expect_jobs(waiting=0, locked=0, dead=1)


@pytest.mark.slow
def test_a_bad_job_becomes_a_dead_letter_even_if_all_other_jobs_were_sent_along_with_it(jobs, server, gate):
    jobs.run("create", "--partitions", 1, "--attempts", 2, "--backoff", 100)
    jobs.add("bad", *range(5))
    server.respond = lambda value: 503 if value == "bad" else gate.wait() and 200

    worker = Worker(jobs, server.url, "--concurrency", 16)
    worker.expect_warning("status 503")
    gate.set()
    worker.expect_tally({("accepted", 1): 5, ("failed", 1): 1, ("failed", 2): 1})


@pytest.mark.slow
def test_a_long_run_of_refused_jobs_does_not_stop_the_queue(jobs, server):
    jobs.run("create", "--partitions", 1, "--attempts", 2, "--backoff", 100)
    jobs.add(*["bad"] * 120, "good")
    server.respond = lambda value: 404 if value == "bad" else 200

    worker = Worker(jobs, server.url)
    worker.expect_tally({("accepted", 1): 1, ("failed", 1): 120, ("failed", 2): 120}, within_s=300)


@pytest.mark.slow
def test_a_producer_cannot_fake_an_outage_with_a_content_encoding(jobs, server):
    jobs.run("create", "--partitions", 1, "--attempts", 2, "--backoff", 0)
    jobs.add("good")
    jobs.add(*["bad"] * 200, flags=["-H", "content-encoding=odd"])
    server.respond = lambda _: 415 if "Content-Encoding" in server.requests[-1].headers else 200

    worker = Worker(jobs, server.url)
    worker.expect_tally({("accepted", 1): 1, ("failed", 1): 200, ("failed", 2): 200})


def test_the_status_accepts_rejects_or_retries_a_job(jobs, server):
    jobs.run("create", "--backoff", 0, "--attempts", 2)
    jobs.add(200, 202, 422, 400, 500)
    server.respond = int

    printed = jobs.run("work", "--json", "--url", server.url, "--count", 7).stdout
    assert sorted((job["status"], job["attempt"], job["outcome"]) for job in map(json.loads, printed.splitlines())) == [
        (200, 1, "accepted"),
        (202, 1, "accepted"),
        (400, 1, "failed"),
        (400, 2, "failed"),
        (422, 1, "rejected"),
        (500, 1, "failed"),
        (500, 2, "failed"),
    ]
    jobs.expect_jobs(waiting=0, locked=0, dead=3)


def test_a_request_describes_its_job_and_a_producer_cannot_add_headers_to_it(jobs, server):
    hostile = "a b+%\r\nAuthorization: ü\0"
    headers = [{"name": "content-type", "value": hostile}, {"name": hostile, "value": "7"}]
    records = [
        {"key": "ada", "value": "body", "headers": [{"name": "content-type", "value": "text/plain"}]},
        {"key": hostile, "value": None, "headers": headers},
        {"key": "ü" * 1000, "value": "v" * 500_000, "headers": headers * 100},
    ]
    jobs.run("create")
    jobs.add(*(json.dumps(record | {"partition": 4}) for record in records), flags=["--format", "json"])
    jobs.run("work", "--url", f"{server.url}?a=b", "--count", 3)
    plain, odd, large = server.requests

    timestamp = str(jobs.records(jobs.name)[0]["timestamp"])
    assert (plain.path, plain.body) == ("/jobs?a=b", b"body")
    expected = {
        "Content-Type": "text/plain",
        "Idempotency-Key": f"{jobs.name}/{jobs.name}/4/0/{timestamp}",
        "Ouzel-Queue": jobs.name,
        "Ouzel-Topic": jobs.name,
        "Ouzel-Partition": "4",
        "Ouzel-Offset": "0",
        "Ouzel-Attempt": "1",
        "Ouzel-Timestamp": timestamp,
        "Ouzel-Key": "ada",
    }
    assert {name: plain.headers[name] for name in expected} == expected

    assert set(odd.headers) == set(plain.headers)
    assert (odd.body, odd.headers["Content-Type"]) == (b"", "application/octet-stream")
    assert urllib.parse.unquote_plus(odd.headers["Ouzel-Key"]) == hostile
    assert json.loads(urllib.parse.unquote_plus(odd.headers["Ouzel-Headers"])) == headers
    assert set(plain.headers) - set(large.headers) == {"Ouzel-Key", "Ouzel-Headers"} and len(large.body) == 500_000


def test_redirects_proxies_dropped_connections_and_endless_responses_do_no_harm(testbed, jobs, server):
    jobs.run("create")
    jobs.add("a")
    replies = iter([307, DROP, 200, 200, ENDLESS])
    server.respond = lambda _: next(replies)
    proxy = testbed.enter_context(WebServer())
    proxies = {"http_proxy": proxy.origin, "ALL_PROXY": proxy.origin, "no_proxy": "", "NO_PROXY": ""}

    worker = Worker(jobs, server.url, environment=proxies)
    worker.expect_tally({("accepted", 1): 1})
    worker.expect_warning("redirects are not followed")
    server.drop_connections()
    jobs.add("b", "c")
    worker.expect_tally({("accepted", 1): 3})
    assert {request.path for request in server.requests} == {"/jobs"} and proxy.requests == []
    assert len({request.headers["Idempotency-Key"] for request in server.requests}) == 3


def test_on_sigterm_a_request_in_flight_finishes_and_held_jobs_go_back_without_a_failure(jobs, server, gate):
    jobs.run("create", "--partitions", 1, "--backoff", "1h")
    jobs.add("slow", "a", "b")
    server.respond = lambda value: gate.wait() and 200 if value == "slow" else 503
    worker = Worker(jobs, server.url, "--concurrency", 2)
    assert eventually({"slow", "a", "b"}, lambda: set(server.values())) == {"slow", "a", "b"}

    worker.process.terminate()
    gate.set()
    assert worker.process.wait(WITHIN_S) == 0 and worker.tally() == {("accepted", 1): 1}
    # A job that had failed would be in its backoff.
    assert jobs.take(2) == ["a", "b"]


def test_a_worker_that_is_restarted_while_the_server_is_down_takes_no_jobs(jobs, server):
    jobs.run("create", "--attempts", 2)
    jobs.add("a")
    server.stop()
    assert "start that server" in jobs.run("work", "--url", server.url, "--idle-timeout", 0, status=1).stderr
    for _ in range(3):
        worker = Worker(jobs, server.url)
        worker.expect_warning("Connection refused")
        worker.stop()

    worker = Worker(jobs, server.url)
    worker.expect_warning("Connection refused")
    server.start()
    worker.expect_tally({("accepted", 1): 1})


def test_https_needs_the_ca_and_the_server_gets_the_header_file_but_not_the_login(testbed):
    deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
    node = deployment.node(shards=1)
    node.run("queue", "create", "mail")
    node.run("produce", "mail", "-H", "content-type=text/html", lines="a\n")
    ca = CA(deployment, "web-ca")
    server = testbed.enter_context(WebServer(ca.issue("web")))
    replies = iter([401, 200])
    server.respond = lambda _: next(replies)

    headers = deployment.write("headers", "# A comment\r\n\r\nX-Token: hunter2\r\nContent-Type: application/json\r\n")
    words = ["queue", "work", "mail", "-b", node.native, "-n", 1, "--url", f"{server.url}/hunter2?hunter2"]
    login = {**deployment.login(ADMIN, deployment.admin_password), "OUZEL_LOG": "trace"}
    untrusted = deployment.ouzel(*words, environment=login)
    assert untrusted.returncode == 1 and "--url-ca-file" in untrusted.stderr and server.requests == []

    done = deployment.ouzel(*words, "--url-ca-file", ca.file, "--header-file", headers, environment=login)
    assert done.returncode == 0 and "check the credentials in --header-file" in done.stderr
    assert "hunter2" not in untrusted.stderr + done.stdout + done.stderr
    received = server.requests[-1].headers
    assert (received["X-Token"], received.get_all("Content-Type")) == ("hunter2", ["application/json"])
    assert "Authorization" not in received and deployment.admin_password not in str(received)


def test_mistakes_in_the_flags_are_explained_without_repeating_a_secret(jobs, server):
    (jobs.directory / "bare").write_text("A: b\nBearer hunter2\n")
    (jobs.directory / "ours").write_text("Ouzel-Key: hunter2\n")
    for flags, status, words in [
        (["--url", "localhost:3000/hunter2"], 1, "--url must look like"),
        (["--url", "http://me:hunter2@localhost"], 1, "--header-file"),
        (["--url", server.url, "--header-file", "bare"], 1, "line 2 of bare"),
        (["--url", server.url, "--header-file", "ours"], 1, "remove that line"),
        (["--url", server.url, "--header-file", "/dev/zero"], 1, "over 64 KiB"),
        (["--url", server.url, "--url-ca-file", "bare"], 1, "https://"),
        (["--url", server.url, "--", "true"], 2, "cannot be used with"),
        (["--header-file", "bare", "--", "true"], 2, "cannot be used with"),
        (["--concurrency", 2], 2, "--url"),
    ]:
        error = jobs.run("work", *flags, status=status).stderr
        assert words in error and "hunter2" not in error


@pytest.mark.slow
def test_a_slow_job_times_out_but_a_server_that_hangs_only_costs_one_job_one_attempt(jobs, server, gate):
    jobs.run("create", "--backoff", 100, "--attempts", 2)
    jobs.add("slow")
    server.respond = lambda value: 200 if value == "quick" else gate.wait() and 200
    worker = Worker(jobs, server.url, "--job-timeout", "1s", "--concurrency", 2)
    worker.expect_tally({("failed", 1): 1, ("failed", 2): 1})
    jobs.add("quick")
    worker.expect_tally({("failed", 1): 1, ("failed", 2): 1, ("accepted", 1): 1})

    jobs.add(*range(10))
    expect_requests(server, 15)
    gate.set()
    worker.expect_tally({("failed", 1): 2, ("failed", 2): 1, ("accepted", 1): 10, ("accepted", 2): 1})


@pytest.mark.slow
def test_a_rate_limit_kills_no_job_and_the_concurrency_is_never_exceeded(jobs, server):
    slots, lock = threading.Semaphore(4), threading.Lock()
    excess, admitted_at = [], [0]

    def respond(value):
        if not slots.acquire(blocking=False):
            excess.append(value)
        time.sleep(0.005)
        slots.release()
        with lock:
            if time.monotonic() < admitted_at[-1] + 0.05:
                return 429
            admitted_at.append(time.monotonic())
            return 200

    jobs.run("create", "--backoff", 100)
    jobs.add(*range(100))
    server.respond = respond
    worker = Worker(jobs, server.url, "--concurrency", 4)
    assert until(100, lambda: len(admitted_at) - 1, 2 * WITHIN_S) == 100 and excess == []
    jobs.expect_jobs(waiting=0, locked=0, dead=0)
    print(worker.tally(), len(server.requests), "requests")


@pytest.mark.slow
def test_a_job_that_crashes_the_server_becomes_a_dead_letter(jobs, server):
    crashed = threading.Event()

    def respond(value):
        if value != "bad":
            return 200
        server.stop()
        crashed.set()
        return DROP

    def restart_and_count():
        if crashed.wait(0.1):
            crashed.clear()
            time.sleep(0.5)
            server.start()
        return len(worker.outcomes())

    jobs.run("create", "--partitions", 1, "--backoff", 100, "--attempts", 2)
    jobs.add("bad", *range(5))
    server.respond = respond
    worker = Worker(jobs, server.url)
    until(7, restart_and_count, 3 * WITHIN_S, every_s=0)
    assert worker.tally() == {("accepted", 1): 5, ("failed", 1): 1, ("failed", 2): 1}


@pytest.mark.slow
def test_a_second_interrupt_cancels_a_request_that_hangs(jobs, server, gate):
    jobs.run("create")
    jobs.add("a")
    server.respond = lambda _: gate.wait() and 200
    worker = Worker(jobs, server.url)
    expect_requests(server, 1)

    def interrupt():
        worker.process.send_signal(signal.SIGINT)
        return worker.process.poll()

    assert eventually(1, interrupt) == 1
    jobs.expect_jobs(waiting=1, retried=1)


@pytest.mark.slow
def test_the_command_of_the_guide_prints_what_the_guide_shows(testbed, server):
    broker = testbed.ouzel()
    broker.run("queue", "create", "mail")
    broker.run("produce", "mail", lines="a\n")
    replies = iter([503, 200])
    server.respond = lambda _: next(replies)

    with Section("guides/queues.md", "Deliver jobs to a URL") as steps:
        printed = steps.run(broker, replaced={"http://localhost:3000/jobs": f"{server.url} --count 1"})
        assert printed and steps.blocks("text").startswith(printed.replace(server.origin, "http://localhost:3000"))
