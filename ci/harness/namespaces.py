"""Network and mount namespaces for one test."""

import concurrent.futures
import ctypes
import subprocess

from harness import command, network
from harness.verdict import excuse

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def isolated(function, *arguments):
    """Calls a function in new namespaces. These belong to a thread, so the later tests stay outside them."""
    assert command.prepared("install_programs", "ip:iproute2", "setpriv:util-linux")
    if subprocess.run([*network.UNSHARE, "true"]).returncode:
        excuse("this needs network and mount namespaces")

    def inside():
        assert ctypes.CDLL(None).unshare(CLONE_NEWNS | CLONE_NEWNET) == 0
        network.run("mount", "--make-rprivate", "/")
        function(*arguments)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        thread.submit(inside).result()
