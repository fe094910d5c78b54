"""Runs `ouzel-sim power-cut`, and single mutations of `ouzel-sim cluster`."""

import json
import subprocess

from harness.verify import ROUND_S_MAX, RUN_S_MAX


class Simulator:
    def __init__(self, program, seed):
        self.program, self.seed = program, seed

    def play(self, rounds, *flags):
        """Plays rounds until one fails. Returns the exit code, and the report in the last line of the output."""
        done = self.run(rounds, *flags)
        assert done.stdout.endswith("}\n"), f"the simulator ended with {done.returncode} and no report: {done.stderr}"
        return done.returncode, json.loads(done.stdout.splitlines()[-1])

    def mutations(self):
        """Returns the names of the mutations, which the simulator lists when it refuses an unknown one."""
        return self.run(1, "--mutation", "unknown").stderr.strip().partition("valid names are ")[2].split(", ")

    def run(self, rounds, *flags):
        done = subprocess.run(
            [self.program, "power-cut", "--rounds", str(rounds), "--seed", str(self.seed), *flags],
            capture_output=True,
            text=True,
            timeout=RUN_S_MAX + rounds * ROUND_S_MAX,
        )
        print(done.stdout, done.stderr)
        return done
