"""Runs the commands of README.md as a reader would, so that they stay correct.

A fenced block marked `sh serve` is one command that is started in the background and must print its ready line. It runs
in a directory that has only a link to tools/. A block marked `sh install` is then run in this clone, and cargo installs
into a temporary directory. Both use the same release build. Blocks marked `sh run` are run in order in one shell, in
the directory of the broker. Blocks marked only `sh` are not run. Uses the default ports if they are free.
"""

import os
import re
import shlex
import signal
import socket
import subprocess

import pytest

from harness import command, dependencies, install

pytestmark = pytest.mark.xdist_group("readme")

READY = re.compile(r"ouzel ready .*native=(\S+) admin=(\S+)")
ADMIN, NATIVE_PORT = "127.0.0.1:9191", 9192
COMMANDS_S_MAX = 600
BUILD_S_MAX = 4800


def test_the_tour_works(testbed, binary):
    os.mkdir(testbed.path("bin"))
    os.symlink(binary, testbed.path("bin", "ouzel"))
    shell = Shell(testbed)
    shell.serve(blocks("serve").replace("tools/run", f"{shlex.quote(binary)} serve"))
    shell.run(blocks("run"))


@pytest.mark.full
@pytest.mark.timeout(BUILD_S_MAX)
def test_a_new_user_builds_installs_and_takes_the_tour(testbed):
    with dependencies.cached("release"):
        shell = Shell(testbed)
        shell.serve(blocks("serve"))
        subprocess.run(
            ["bash", "-exc", blocks("install")],
            cwd=command.ROOT,
            env={**os.environ, "CARGO_INSTALL_ROOT": testbed.directory},
            check=True,
        )
    assert os.path.exists(testbed.path("bin", "ouzel"))
    shell.run(blocks("run"))


def blocks(kind):
    found = re.findall(
        rf"^```sh {kind}\n(.*?)^```", install.contents(f"{command.ROOT}/README.md"), re.MULTILINE | re.DOTALL
    )
    assert found, f"README.md has no block `sh {kind}`"
    return "".join(found)


class Shell:
    """The directory and the environment of the reader."""

    def __init__(self, testbed):
        self.testbed = testbed
        self.directory = testbed.mkdir("empty")
        os.symlink(os.path.join(command.ROOT, "tools"), os.path.join(self.directory, "tools"))
        self.admin = ADMIN
        # A profile of the user must not send the commands to another cluster.
        self.environment = {
            **os.environ,
            "PATH": f"{testbed.path('bin')}:{os.environ['PATH']}",
            "XDG_CONFIG_HOME": testbed.directory,
            "OUZEL_PROFILE": "",
        }

    def serve(self, line):
        """Starts the broker. If another program has the default port, the commands get other ports."""
        with socket.socket() as probe:
            is_taken = probe.connect_ex(("127.0.0.1", NATIVE_PORT)) == 0
        ports = {f"OUZEL_{name}": "127.0.0.1:0" for name in ("NATIVE", "KAFKA", "ADMIN") if is_taken}

        broker = subprocess.Popen(
            ["bash", "-c", line],
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
            cwd=self.directory,
            env=self.environment | ports,
        )
        self.testbed.callback(broker.wait)
        # The broker has a process group of its own. Only that group is ended.
        self.testbed.callback(os.killpg, broker.pid, signal.SIGKILL)

        said = broker.stdout.readline()
        ready = READY.match(said)
        assert ready, f"the broker did not become ready, it said: {said or 'nothing'}"
        if is_taken:
            self.admin = ready[2]
            self.environment |= {"OUZEL_BOOTSTRAP": ready[1]}

    def run(self, commands):
        command.prepared("install_programs", "curl:curl")
        # The commands are run from a file, so that no command reads the next ones as its input.
        with open(self.testbed.path("commands"), "w") as file:
            file.write(commands.replace(ADMIN, self.admin))
        subprocess.run(
            ["timeout", "--kill-after=10", str(COMMANDS_S_MAX), "bash", "-euxo", "pipefail", file.name],
            stdin=subprocess.DEVNULL,
            cwd=self.directory,
            env=self.environment,
            check=True,
        )
