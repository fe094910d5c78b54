"""The transactors: one program for each client library, with the modes of bench/examples/transactor.rs.

BOOTSTRAP drive                  Runs the commands of stdin: `init ID TIMEOUT_MS`, `begin`, `send TOPIC PARTITION
                                 KEY VALUE`, `flush`, `commit` and `abort`. Prints one line for each: `ok`,
                                 `aborted REASON`, `unknown REASON`, `fenced` or `error REASON`.
BOOTSTRAP check                  Like `drive`, but with the library's default timeouts and with more commands, for
                                 ci/tests/clients: `init ID TIMEOUT_MS CODEC [GROUP INPUT]`, `offset GROUP TOPIC
                                 OFFSET`, `close`, and `values TOPIC ISOLATION LAST`, which prints `ok` followed by
                                 `OFFSET=VALUE` for each record of partition 0. A REASON begins with `code=N` if Go
                                 has Kafka's error code. Only Java, franz-go and sarama have this mode, and sarama
                                 has no other.
BOOTSTRAP copy ID GROUP FROM TO  Copies a topic exactly once, and prints `committed COUNT` for each commit. Ends at
                                 an error. franz-go lacks this mode.
BOOTSTRAP read TOPIC...          Prints `TOPIC PARTITION OFFSET VALUE` for each record, with `read_committed`. For
                                 the native client, `ouzel consume` does this.
BOOTSTRAP lag TOPIC...           Prints the same lines. The consumer has the default settings of its library, and
                                 takes its records only every three seconds. The native client lacks this mode.
BOOTSTRAP work GROUP TOPIC       Joins a share group, and prints a list in JSON for each command of stdin. `poll`
                                 prints partition, offset, key and value of each job. `acknowledge TYPE...` prints
                                 the partitions that have confirmed. Only librdkafka has this mode.
"""

import os
import queue
import signal
import subprocess
import threading
import time

from harness import install, logins
from harness.program import Child

JAVA, LIBRDKAFKA, FRANZ, SARAMA, NATIVE = "java", "librdkafka", "franz-go", "sarama", "native"
JARS = (f"org.apache.kafka:kafka-clients:{install.KAFKA}", "org.slf4j:slf4j-simple:1.7.36")
JVM = [
    "java",
    "-Xmx128M",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
]


def stock(installed):
    """Installs the transactors of the stock clients. Returns name -> command."""
    return {JAVA: java(installed), LIBRDKAFKA: librdkafka(installed), FRANZ: go(installed, FRANZ)}


def java(installed):
    class_path = installed.compiled(
        "java-transactor", os.path.join(install.HOSTS, "JavaTransactor.java"), "java-transactor-jars", JARS
    )
    return [*JVM, "-cp", class_path, "JavaTransactor"]


def go(installed, library):
    return [installed.go("go_transactor"), library]


def librdkafka(installed):
    return [installed.python(), "-m", "programs", "harness.hosts.confluent_transactor"]


def environment():
    """Returns the variables that give the Java transactor the login of the suite."""
    login = logins.current()
    return {
        "CI_JAVA_PROPERTIES": "\n".join(f"{name}={value}" for name, value in (login.java() if login else {}).items())
    }


class Transactor(Child):
    """A running transactor. Its log also gets the commands and the output. It ends with the thread that starts it."""

    def __init__(self, command, log):
        self.log, self.lines = open(log, "a", buffering=1), queue.SimpleQueue()
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            bufsize=0,
            env={**os.environ, **environment()},
        )
        threading.Thread(target=self.listen, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.note("SIGKILL")
        self.kill()
        self.process.stdin.close()

    def listen(self):
        with open(self.process.stdout.fileno(), errors="replace", closefd=False) as output:
            for line in output:
                self.note(f"<-- {line.strip()}")
                self.lines.put(line.strip())
        self.lines.put(None)

    def note(self, text):
        self.log.write(f"{time.strftime('%H:%M:%S')} [{self.process.pid}] {text}\n")

    def tell(self, *words):
        line = " ".join(map(str, words))
        self.note(f"--> {line}")
        self.process.stdin.write(f"{line}\n".encode())

    def line(self, within_s):
        """Returns the next line, or an empty text after the time limit. Raises BrokenPipeError after the last line."""
        try:
            line = self.lines.get(timeout=within_s)
        except queue.Empty:
            return ""
        if line is None:
            raise BrokenPipeError(f"the program has ended with {self.process.wait()}")
        return line

    def pause(self):
        self.note("SIGSTOP")
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.note("SIGCONT")
        self.process.send_signal(signal.SIGCONT)
