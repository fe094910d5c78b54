"""A PostgreSQL server of its own, with logical decoding, on a free port."""

import glob
import os
import shutil
import subprocess
import tempfile
import time

from harness import brokers, command, install
from harness.program import Child

READY_WITHIN_S = 60


class Postgres(Child):
    """A PostgreSQL server. Its data directory belongs to the user who runs the server, because PostgreSQL refuses to
    run as root.
    """

    def __init__(self, log):
        if not os.path.exists("/usr/lib/postgresql"):
            command.prepared("install_programs", "initdb:postgresql")
        programs = sorted(glob.glob("/usr/lib/postgresql/*/bin/initdb"))
        if not programs:
            raise install.Unavailable("PostgreSQL is not installed")
        self.programs, self.log, self.port = os.path.dirname(programs[-1]), log, brokers.free_ports()
        self.user = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}
        self.directory = tempfile.mkdtemp(prefix="ouzel-postgres-")
        if self.user:
            shutil.chown(self.directory, "postgres", "postgres")

    def start(self):
        data = os.path.join(self.directory, "data")
        with open(self.log, "ab") as log:
            subprocess.run(
                [
                    self.program("initdb"),
                    "-D",
                    data,
                    "-U",
                    "postgres",
                    "-A",
                    "trust",
                    "-E",
                    "UTF8",
                    "--locale=C",
                    "--no-sync",
                ],
                check=True,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                **self.user,
            )
            self.process = subprocess.Popen(
                [
                    self.program("postgres"),
                    "-D",
                    data,
                    "-p",
                    str(self.port),
                    "-c",
                    "listen_addresses=127.0.0.1",
                    "-c",
                    "unix_socket_directories=",
                    "-c",
                    "wal_level=logical",
                ],
                stdout=log,
                stderr=log,
                cwd=self.directory,
                **self.user,
            )
        end = time.monotonic() + READY_WITHIN_S
        while subprocess.run([self.program("pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(self.port)]).returncode:
            if time.monotonic() > end or self.process.poll() is not None:
                raise RuntimeError(f"PostgreSQL does not start; its log: {self.log}")
            time.sleep(0.1)

    def program(self, name):
        return os.path.join(self.programs, name)

    def run(self, *statements):
        """Runs each statement in a transaction of its own."""
        for statement in statements:
            subprocess.run(
                [
                    self.program("psql"),
                    "-q",
                    "-h",
                    "127.0.0.1",
                    "-p",
                    str(self.port),
                    "-U",
                    "postgres",
                    "-c",
                    statement,
                ],
                check=True,
                stdout=subprocess.DEVNULL,
            )

    def stop(self):
        super().stop()
        shutil.rmtree(self.directory, ignore_errors=True)
