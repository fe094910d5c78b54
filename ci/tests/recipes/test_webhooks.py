"""Webhooks from curl and from Debian's unmodified Prometheus Alertmanager become records."""

import os
import subprocess

import pytest

from harness.ports import free_ports
from harness.program import Program
from harness.results import until
from harness.security.deployment import Deployment
from harness.verdict import excuse

from .reader import Reader

pytestmark = pytest.mark.full

ALERTMANAGER = ("alertmanager", "?exact-name(prometheus-alertmanager)")
UNSHARE = ["unshare", "--map-root-user", "--mount"]


def test_curl_and_alertmanager_deliver_to_a_topic_with_and_without_a_login(testbed, recipe):
    with recipe("Receive webhooks") as steps:
        reader = Reader(testbed, steps, testbed.ouzel(has_http=True))
        reader.run()
        reader.expect(reader.run(2))

        # The page has these commands only once, and we repeat them on the secure node.
        create_topic, *fire_and_read = steps.lines[:3]
        config = reader.block_after("alertmanager.yml")
        reader.run()
        start_alertmanager(reader, config)
        alert = reader.run(2)
        reader.expect(alert)

        deployment = testbed.enter_context(Deployment(testbed.binary, testbed.directory, testbed.installed))
        reader.node = deployment.node(has_http=True)
        reader.real["a.lan:8081"] = reader.node.http_listener
        os.environ["OUZEL_TOKEN_FILE"] = deployment.token_file
        steps.execute(reader.node, create_topic)
        reader.run(4)

        start_alertmanager(reader, config.partition("receivers:")[0] + reader.block_after("receivers"))
        steps.lines += fire_and_read
        assert reader.run(2) == alert


def start_alertmanager(reader, config):
    """Starts an Alertmanager, to which the reader's `amtool` talks from now on."""
    if subprocess.run([*UNSHARE, "true"]).returncode:
        excuse("this needs a mount namespace")
    programs = reader.testbed.installed.unpacked(*ALERTMANAGER)
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"

    port, data = free_ports(), reader.testbed.mkdir("alertmanager")
    reader.real["localhost:9093"] = f"127.0.0.1:{port}"
    (reader.home / "alertmanager.yml").write_text(config)
    flags = [
        f"--config.file={reader.home / 'alertmanager.yml'}",
        f"--storage.path={data}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    ]
    # Debian's build reads its templates from /usr/share, and we have only unpacked the package.
    with_templates = [*UNSHARE, "sh", "-c", 'mount --bind "$0" /usr/share && exec "$@"', f"{programs}/../share"]
    program = Program([*with_templates, "prometheus-alertmanager", *flags], os.path.join(data, "log"))
    reader.testbed.start(program)
    assert until(True, lambda: responds(port)), f"Alertmanager did not start; its log: {program.log}"


def responds(port):
    return subprocess.run(["curl", "-fso", "/dev/null", f"http://127.0.0.1:{port}/-/ready"]).returncode == 0
