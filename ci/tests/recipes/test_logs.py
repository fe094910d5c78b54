"""Debian's unmodified rsyslog sends log messages to a topic."""

import json
import os
import pathlib

import pytest

from harness import command
from harness.program import Program, execute
from harness.results import until

from .reader import Reader

pytestmark = pytest.mark.full

PACKAGES = ("rsyslog", "rsyslog-kafka", "libestr0", "libfastjson4")
RSYSLOG = ("rsyslog", "|".join(f"?exact-name({name})" for name in PACKAGES))


def test_rsyslog_sends_every_message_even_if_the_broker_was_down(testbed, recipe):
    node = testbed.ouzel()
    socket = testbed.path("syslog")
    with recipe("Collect logs") as steps:
        reader = Reader(testbed, steps, node)
        reader.run()
        start_rsyslog(reader, socket)

        reader.real["logger "] = f"logger --socket {socket} "
        reader.run()
        assert until(["no stock"], lambda: messages(node)) == ["no stock"]
        reader.expect(reader.run(), varying=r'"(time|host)":"[^"]+"')

    node.kill()
    during_outage = [f'order "{number}" failed' for number in range(1000)]
    execute("logger", "--socket", socket, "--tag", "shop", stdin=None, input="\n".join(during_outage))
    node.start()

    # rsyslog repeats the message that it was sending when it noticed the outage, so this compares sets.
    expected = {"no stock", *during_outage}
    assert until(expected, lambda: set(messages(node))) == expected


def start_rsyslog(reader, socket):
    """Starts an rsyslog with the page's file, which listens on `socket` instead of /dev/log."""
    # kcat brings librdkafka and the libraries that it needs.
    assert command.prepared("install_programs", "kcat:kcat")
    root = pathlib.Path(reader.testbed.installed.unpacked(*RSYSLOG)).parent
    [modules] = root.glob("lib/*/rsyslog")

    config = reader.home / "rsyslog.conf"
    source = f'module(load="imuxsock" SysSock.Name="{socket}")\n'
    config.write_text(source + reader.block_after("/etc/rsyslog.d/ouzel.conf"))

    daemon = [root / "sbin/rsyslogd", "-n", "-iNONE", "-f", config, "-M", modules]
    program = Program(["env", f"LD_LIBRARY_PATH={modules.parent}", *daemon], reader.testbed.path("rsyslog.log"))
    reader.testbed.start(program)
    assert until(True, lambda: os.path.exists(socket)), f"rsyslog did not start; its log: {program.log}"


def messages(node):
    """Returns the messages of the program `shop`. The topic also has those of rsyslog itself."""
    events = map(json.loads, filter(None, node.run("consume", "logs", "-e").splitlines()))
    return [event["message"] for event in events if event["program"] == "shop"]
