"""Starts ouzel and Apache Kafka on one core, and runs `ouzel bench queue` against both from another core.

Both have their defaults, so ouzel syncs each acknowledgement of jobs and Kafka does not. Unmeasured turns come first,
until the JVM has compiled its code. Further flags go to `ouzel bench`, like --report FILE or --locks 4000. Exits with 1
if a job is lost or repeated.
"""

import subprocess
import sys

from benchmarks import measuring, servers

# A broker is warm once its compilers take less than this share of its CPU time in a turn.
COMPILER_SHARE_MAX = 0.05
WARM_UP_TURN_COUNT_MAX = 12


def main():
    asked, flags = measuring.parser("bench/queues", __doc__).parse_known_args()
    try:
        with measuring.prepared(asked) as machine, servers.started(machine, machine.directory) as sides:
            command = [machine.binary, "bench", "queue", *flags]
            targets = []
            for name, server in (("ouzel", sides["ouzel"]), ("kafka", sides["Kafka"])):
                target = ["--target", f"{name}={server.bootstrap}", "--broker-pid", f"{name}={server.process.pid}"]
                targets += target
                if not asked.quick:
                    warm_up(name, server, command + target)

            command += [*targets, "--rounds", str(asked.rounds)]
            command += ["--seconds", "1"] * asked.quick + ["--json"] * asked.json
            return subprocess.run(
                command, preexec_fn=measuring.pinned(measuring.GENERATOR_CORE), check=False
            ).returncode
    except measuring.ERRORS as error:
        raise SystemExit(f"bench/queues: {error}") from error


def warm_up(name, server, command):
    """Runs turns until the broker is warm. On one core, a JVM needs minutes for that."""

    def compiler_s():
        return sum(measuring.thread_times(f"/proc/{server.process.pid}/task", ("C1 Compiler", "C2 Compiler")).values())

    for _ in range(WARM_UP_TURN_COUNT_MAX):
        compiler_before_s, before_s = compiler_s(), server.cpu_s()
        measuring.run([*command, "--rounds", 1], core=measuring.GENERATOR_CORE)
        cpu_s = server.cpu_s() - before_s
        share = (compiler_s() - compiler_before_s) / cpu_s
        print(f"warm-up of {name}: {cpu_s:.1f} s of CPU, {share:.0%} of it in compilers", file=sys.stderr)
        if share < COMPILER_SHARE_MAX:
            return
    print(f"warning: {name} still compiles, so its figures are too poor; raise --seconds", file=sys.stderr)
