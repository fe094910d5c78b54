"""A PostgreSQL server for one test, with logical decoding, on a free port."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
import time

from harness import command, install
from harness.ports import free_ports
from harness.program import Child, execute
from harness.results import until

READY_WITHIN_S = 60


class Postgres(Child):
    """A PostgreSQL server, which keeps its data and port across `kill` and `start`. Leaving the `with` block deletes
    the data. PostgreSQL refuses to run as root, so the data is outside the testbed, where its own user can reach it.
    """

    def __init__(self, log):
        if not os.path.exists("/usr/lib/postgresql"):
            command.prepared("install_programs", "initdb:postgresql")
        programs = sorted(glob.glob("/usr/lib/postgresql/*/bin/initdb"))
        if not programs:
            raise install.Unavailable("PostgreSQL is not installed")

        self.programs, self.log, self.port = os.path.dirname(programs[-1]), log, free_ports()
        self.user = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}
        self.directory = tempfile.mkdtemp(prefix="ouzel-postgres-")
        if self.user:
            shutil.chown(self.directory, "postgres", "postgres")

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        if self.runs():
            # SIGTERM would wait until all clients have disconnected.
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait(self.stopped_within_s)
        shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def environment(self):
        """The variables with which a plain `psql` connects to this server."""
        return {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGUSER": "postgres", "PGDATABASE": "postgres"}

    def start(self):
        """Starts the server, and waits until it has recovered and accepts connections."""
        data = os.path.join(self.directory, "data")
        with open(self.log, "ab") as log:
            options = {"stdout": log, "stderr": log, "cwd": self.directory, **self.user}
            if not os.path.exists(data):
                flags = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync"]
                subprocess.run([self.program("initdb"), "-D", data, *flags], check=True, **options)

            flags = ["--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--wal_level=logical"]
            server = [self.program("postgres"), "-D", data, "-p", str(self.port), *flags]
            self.process = subprocess.Popen(server, **options)

        end = time.monotonic() + READY_WITHIN_S
        while subprocess.run([self.program("pg_isready"), "-q"], env=os.environ | self.environment).returncode:
            if time.monotonic() > end or not self.runs():
                self.kill()
                raise RuntimeError(f"PostgreSQL did not start; its log: {self.log}")
            time.sleep(0.1)

    def kill(self):
        """Kills the server and its backends, which would otherwise finish their statements and block a restart."""
        if not self.runs():
            return

        # A stopped server can neither fork nor reap, so the list of its children stays valid.
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
        for child in install.contents(f"/proc/{self.process.pid}/task/{self.process.pid}/children").split():
            os.kill(int(child), signal.SIGKILL)
            assert until(True, lambda: "State:\tZ" in install.contents(f"/proc/{child}/status"), every_s=0.01)
        super().kill()

    def run(self, *statements):
        """Runs each statement in its own transaction. Returns the rows, one per line, with `|` between the columns."""
        flags = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]
        commands = [f"--command={statement}" for statement in statements]
        return execute(self.program("psql"), *flags, *commands, env=os.environ | self.environment)

    def program(self, name):
        return os.path.join(self.programs, name)
