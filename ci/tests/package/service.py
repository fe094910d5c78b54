"""The unit of the service, and the records that a test gives to its broker."""

import os
import re

from harness import command, install
from harness.program import execute

SERVICE = os.path.join(command.ROOT, "tools", "systemd", "ouzel.service")


def setting(name):
    """Returns a setting of the unit."""
    return re.search(rf"^{name}=(.*)$", install.contents(SERVICE), re.MULTILINE)[1]


def produce(binary, service):
    execute(binary, "topic", "create", "orders", "--partitions", 1, "--bootstrap", service.native)
    execute(binary, "produce", "orders", "--bootstrap", service.native, stdin=None, input="a\nb\n")
    expect_records(binary, service)


def expect_records(binary, service):
    read = execute(
        binary,
        "consume",
        "orders",
        "--from",
        "earliest",
        "--count",
        2,
        "--timeout-ms",
        10000,
        "--bootstrap",
        service.native,
    )
    assert read == "a\nb\n", read
