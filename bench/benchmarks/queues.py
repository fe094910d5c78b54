"""Starts ouzel and Apache Kafka on one core, and runs `ouzel bench run queue` against both from another core.

Both have their defaults, so ouzel syncs each acknowledgement of jobs and Kafka does not. An unmeasured run warms the JVM up.
Further flags go to `ouzel bench run`, like --report FILE or --locks 4000. Exits with 1 if a job is lost or repeated.
"""
import contextlib
import os
import subprocess

from benchmarks import measuring
from benchmarks.compare import ERRORS, servers


def main():
    asked, flags = measuring.parser("bench/queues", __doc__).parse_known_args()
    try:
        with measuring.prepared(asked) as machine, contextlib.ExitStack() as stack:
            command = [machine.binary, "bench", "run", "queue", *targets(machine, stack), *flags]
            if asked.quick:
                command += ["--seconds", "1"]
            else:
                measuring.run([*command, "--rounds", 2], core=measuring.GENERATOR_CORE)

            command += ["--rounds", str(asked.rounds), *(["--json"] if asked.json else [])]
            return subprocess.run(command, preexec_fn=measuring.pinned(measuring.GENERATOR_CORE), check=False).returncode
    except ERRORS as error:
        raise SystemExit(f"bench/queues: {error}") from error


def targets(machine, stack):
    """Starts both brokers, which `stack` ends. Yields the flags that name them."""
    for name, modes in (("ouzel", servers.ouzel), ("kafka", servers.kafka)):
        server = next(modes(machine, os.path.join(machine.directory, name))).server
        stack.callback(server.kill)
        if not server.runs():
            server.start()
        yield from ("--target", f"{name}={server.bootstrap}", "--broker-pid", f"{name}={server.process.pid}")
