"""A real ouzel broker for the tests of a Python program. It runs as a child process."""

from __future__ import annotations

import contextlib
import importlib.metadata
import os
import selectors
import subprocess
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

__all__ = ["Broker", "StartError", "binary"]

_START_S_MAX = 60
# These settings let many brokers run at once, and let a new group begin without a delay.
_SETTINGS = {
    "kafka": "127.0.0.1:0",
    "native": "127.0.0.1:0",
    "admin": "127.0.0.1:0",
    "http": "127.0.0.1:0",
    "shards": 1,
    "journal.bytes.max": "32MiB",
    "memory.bytes.max": "64MiB",
    "group.initial.rebalance.delay.ms": 0,
}


class StartError(RuntimeError):
    """A broker that has not become ready. The message contains its log."""


class Broker:
    """A running broker with free ports and an empty data directory. Use it in a `with` statement, or call `stop`.

    `topics` are created at the start, such as "orders:6". `settings` has the keys of `ouzel config --explain`.
    The broker also ends if this process is killed.
    """

    bootstrap_servers: str
    admin_url: str
    schema_registry_url: str

    def __init__(self, *, topics: Iterable[str] = (), settings: Mapping[str, object] | None = None) -> None:
        flags = [f"--set={key}={_text(value)}" for key, value in {**_SETTINGS, **(settings or {})}.items()]
        if listed := topics if isinstance(topics, str) else ",".join(topics):
            flags.append(f"--topics={listed}")
        # The variables of the program under test must not configure the broker.
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("OUZEL_", "KAFKA_"))}

        with contextlib.ExitStack() as cleanup:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ouzel-test-")))
            self._log = directory / "log"
            with self._log.open("w") as log:
                words = [binary(), "serve", "--stop-with-stdin", f"--data-dir={directory / 'data'}", *flags]
                process = subprocess.Popen(
                    words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=variables, text=True
                )
            cleanup.enter_context(process)
            # The data are deleted next, so a clean stop would only cost time.
            cleanup.callback(process.kill)

            addresses = self._read_addresses(process.stdout)
            self.bootstrap_servers = addresses["kafka"]
            self.admin_url = f"http://{addresses['admin']}"
            self.schema_registry_url = f"http://{addresses['http']}"
            self._cleanup = cleanup.pop_all()

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def log(self) -> str:
        """Returns the broker's log. Call it before `stop`."""
        return self._log.read_text(errors="replace")

    def stop(self) -> None:
        """Ends the broker, and deletes its data."""
        self._cleanup.close()

    def _read_addresses(self, output):
        """Waits for the ready line. Returns its addresses by the names of their listeners."""
        with selectors.DefaultSelector() as selector:
            selector.register(output, selectors.EVENT_READ)
            if not selector.select(_START_S_MAX):
                raise StartError(f"ouzel is not ready after {_START_S_MAX} s:\n{self.log()}")

        addresses = dict(word.split("=", 1) for word in output.readline().split() if "=" in word)
        if not {"kafka", "admin", "http"} <= addresses.keys():
            raise StartError(f"ouzel did not start its listeners:\n{self.log()}")
        return addresses


def binary() -> Path:
    """Returns the path of this package's `ouzel` program, also if its environment is not activated."""
    [program] = [file for file in importlib.metadata.files("ouzel") if file.name == "ouzel"]
    return Path(program.locate()).resolve()


def _text(value):
    return str(value).lower() if isinstance(value, bool) else str(value)
