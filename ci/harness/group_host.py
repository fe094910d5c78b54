"""A host program that runs members of consumer groups."""

import json
import os
import subprocess
import threading
import time

# The session timeout of members.
SESSION_MS = 10_000
# Time limit for the start of a process. It judges no speed.
READY_WITHIN_S = 120


class GroupHost:
    """A process with members of one client. A thread reads their events, and a file keeps them as well."""

    # Whether the first member is slow to start, as in a JVM.
    needs_warm_up = False

    def __init__(self, command, environment, log):
        self.log, self.members, self.changed = log, {}, threading.Condition()
        self.has_responded = threading.Event()
        self.errors = open(log + ".err", "ab")
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.errors,
            env={**os.environ, **(environment or {})},
        )
        self.listener = threading.Thread(target=self.listen, daemon=True)
        self.listener.start()

    def listen(self):
        with open(self.log, "ab", buffering=0) as kept:
            for line in self.process.stdout:
                kept.write(line)
                if not line.endswith(b"\n"):
                    # The process was killed while it wrote this line.
                    break
                event = json.loads(line)
                if "m" not in event:
                    self.has_responded.set()
                    continue
                with self.changed:
                    self.members[event["m"]].events.append(event)
                    self.changed.notify_all()

    def wait_until_ready(self):
        self.send(do="hello")
        if not self.has_responded.wait(READY_WITHIN_S):
            raise RuntimeError(f"a client is not ready after {READY_WITHIN_S} s; its log: {self.log}.err")

    def runs(self):
        return self.process.poll() is None

    def tell(self, member, **command):
        with self.changed:
            self.members.setdefault(command["name"], member)
        self.send(**command)

    def send(self, **command):
        self.process.stdin.write(json.dumps(command).encode() + b"\n")
        self.process.stdin.flush()

    def kill(self):
        """Kills the process with SIGKILL, and with it all its members."""
        self.process.kill()
        self.process.wait()
        died = time.monotonic_ns()
        # The thread still has to read the last events.
        self.listener.join()
        self.errors.close()
        for member in self.members.values():
            member.died = min(member.died, died)
