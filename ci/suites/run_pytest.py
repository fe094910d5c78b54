"""Runs pytest on the suites of ci/tests, in the environment that has Kafka's clients for Python."""
import os
import sys

from harness import command, install


def main():
    if not os.environ.get("CI_PREBUILT") and not command.prepare_rust():
        return 1
    command.prepare_clients()
    interpreter = install.Installed().python()

    settings = ["-c", os.path.join(command.ROOT, "ci", "pytest.ini"), "-o", f"cache_dir={os.path.join(command.TARGET, 'pytest')}"]
    os.execv(interpreter, [interpreter, "-m", "pytest", *settings, *sys.argv[1:]])
