"""Runs every test with one command, from a clean clone of this repository on a Debian or Ubuntu machine.

With one build in the dev profile: cargo test --workspace (unit, integration and doc tests), the checks of the structure
(ci/deps), the simulators of replication, and the short forms of the other suites.

Installs a C compiler (apt-get), the pinned toolchain (rustup) and
Kafka's clients (see ci/clients) when they are missing. The last line, alone, is `N passed, N failed, N skipped`; the
exit code is 0 only when nothing failed. CARGO_TARGET_DIR is honoured.
"""
import os

from suites import command, soak
from suites.results import Steps

# The whole run must end within 25 minutes on 2 cores. A suite is skipped if it might end later than this.
END_S_MAX = 1470
# A slow hour makes a suite take this many times its usual time.
SLOW_FACTOR = 1.5
# Usual time of the runtime's tests on glommio, with their build.
GLOMMIO_S = 90
# Incremental compilation only slows down a build into an empty directory.
BUILD_ONCE = {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_CODEGEN_UNITS": "1"}
# Command, usual seconds, time limit, and words. The tests come first, so that a slow machine skips these and not the
# tests.
SUITES = [("cluster", 30, 240, "--rounds", 3, "--only", "confluent-kafka", "--only", "native"),
          ("clients", 160, 420), ("groups", 135, 300), ("log-life", 30, 300), ("ecosystem", 35, 240, "--short"), ("console", 65, 300),
          ("stall", 5, 240, "--short"), ("crash", 35, 300, "--rounds", 6), ("bit-rot", 20, 300, "--short"),
          ("power-cut", 30, 300, "--rounds", 20)]


def main():
    parser = command.parser("ci/test", __doc__, keep=False, profile=False)
    parser.add_argument("--executor", choices=["own", "glommio", "both"], default="own",
                        help="own: the runtime's own executor (default), and the runtime's tests on glommio as well; glommio: everything is "
                        "built so that shards run on glommio by default; both: one after the other")
    asked, steps = parser.parse_args(), Steps()
    os.chdir(command.ROOT)
    if not command.prepare_rust():
        return 1
    os.environ.update(BUILD_ONCE | dict(os.environ))
    executors = ["own", "glommio"] if asked.executor == "both" else [asked.executor]

    def has_time(usual_s):
        return steps.seconds() + SLOW_FACTOR * usual_s <= END_S_MAX * len(executors)

    def smoke(name, usual_s, within_s, *words, on=""):
        title = f"ci/{name}{on}"
        if not has_time(usual_s):
            steps.heading(title)
            steps.skip("the time is used up")
        else:
            steps.suite(title, f"ci/{name}", "--profile", "dev", *words, within_s=within_s)

    steps.step("ci/deps", "ci/deps")
    steps.step("ci/deps --self-test", "ci/deps", "--self-test")
    for executor in executors:
        # The other suites build the broker with these features (command.py).
        os.environ.pop("CI_FEATURES", None)
        features = []
        if executor == "glommio":
            os.environ["CI_FEATURES"] = "glommio-default"
            features = ["--features", "ouzel/glommio-default"]
        # All programs are built outside of the time limit of the tests, because a slow machine may need 20 minutes for
        # it. They have the features of the tests. A package that is built alone has other features and would build its
        # dependencies again.
        if steps.step("build of binaries and examples", "cargo", "build", "--quiet", "--locked", "--workspace", "--bins", "--examples", "--tests",
                      *features):
            os.environ["CI_PREBUILT"] = "yes"
        # The tests mostly wait, so the simulators run meanwhile.
        simulated = executor == executors[0] and "CI_PREBUILT" in os.environ and soak.simulate_meanwhile(["--seeds", 1000, "--mutations"], ["--seeds", 1000])
        steps.cargo_test("cargo test --workspace", *features)
        if executor == "own" and has_time(GLOMMIO_S):
            # This builds only the runtime again, so the tests for every executor cost little.
            steps.cargo_test("cargo test -p ouzel-runtime", "--features", "glommio", "--test", "glommio", "--test", "many_sockets", "--test", "signals")
        for title, child in simulated or []:
            steps.heading(title)
            print(child.communicate()[0], end="")
            steps.check(child.returncode == 0, "every seed passes")
        for suite in SUITES:
            smoke(*suite, on=f" on {executor}")
    smoke("package", 50, 420, "--short")
    steps.heading("done")
    return steps.end()
