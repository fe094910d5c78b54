"""Runs pytest on the suites of ci/tests, in the environment that has Kafka's clients for Python."""

import os
import subprocess
import sys

from harness import command, install

# A new mount namespace of another suite would copy the mounts of our disks, and keep them alive through a power cut.
PRIVATE_MOUNTS = ["unshare", "--mount"]


def main():
    if not os.environ.get("CI_PREBUILT") and not command.prepare_rust():
        return 1
    command.prepare_clients()
    interpreter = install.Installed().python()

    settings = [
        "-c",
        os.path.join(command.ROOT, "ci", "pytest.ini"),
        "-o",
        f"cache_dir={os.path.join(command.TARGET, 'pytest')}",
    ]
    words = [interpreter, "-m", "pytest", *settings, *sys.argv[1:]]
    if subprocess.run([*PRIVATE_MOUNTS, "true"], stderr=subprocess.DEVNULL).returncode == 0:
        words = PRIVATE_MOUNTS + words
    os.execvp(words[0], words)
