"""Power cuts at every step of a compaction, on a simulated disk: storage/tests/store/compaction.rs with more seeds."""
import os
import re
import subprocess
import time

from harness import command

# Includes the build of the test.
WITHIN_S = 1500


def run(seed, seeds):
    """Runs the test. Returns whether it passes."""
    print(f"power cuts while the storage compacts, {seeds} seeds from {seed} on")
    words = ["cargo", "test", "--locked", "--workspace", "--test", "store", "compaction::a_power_cut"]
    started = time.monotonic()
    environment = {**os.environ, "OUZEL_COMPACTION_SEED": str(seed), "OUZEL_COMPACTION_SEEDS": str(seeds)}
    try:
        done = subprocess.run(words, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, timeout=WITHIN_S, cwd=command.ROOT)
        output, holds = done.stdout, done.returncode == 0 and "1 passed;" in done.stdout
    except subprocess.TimeoutExpired:
        output, holds = f"no result within {WITHIN_S} s", False
    if holds:
        test_s = re.search(r"1 passed.* finished in ([\d.]+)s", output)[1]
        print(f"passed ({test_s} s, {time.monotonic() - started:.1f} s with the build)")
        return True
    # The last seed that is printed is the one that failed.
    print(output[-3000:].strip(), "FAILED: a power cut while the storage compacts", sep="\n")
    return False
