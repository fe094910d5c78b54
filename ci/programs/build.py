"""Makes one of the builds that the tests need. Other people's crates come from the cache if it has them.

dev      all programs, examples and tests, without optimizing the test programs
release  the binary that people install, and ouzel-next, to which the tests upgrade it
clients  Kafka's clients and tools, pytest and cargo-nextest
previous the previous release, from its commit, for the upgrade tests
"""

import os

from harness import command, dependencies, install, releases
from harness.hosts import transactors

RUSTC_WRAPPER = os.path.join(command.ROOT, "ci", "programs", "rustc-wrapper")


def main():
    parser = command.parser("ci/build", __doc__, keep=False, profile=False, skips=False)
    parser.add_argument("build", choices=BUILDS)
    build = BUILDS[parser.parse_args().build]
    if not command.prepare_rust():
        return 1

    build()
    return 0


def dev():
    # A package that is built alone has other features, and would compile its dependencies again.
    with dependencies.cached("debug"):
        command.build(
            "the workspace",
            "dev",
            "--workspace",
            "--bins",
            "--examples",
            "--tests",
            "--keep-going",
            RUSTC_WRAPPER=os.environ.get("RUSTC_WRAPPER", RUSTC_WRAPPER),
        )


def release():
    with dependencies.cached("release"):
        command.build("ouzel", "release", "--package", "ouzel", "--package", "ouzel-next")


def clients():
    command.prepare_clients()
    installed = install.Installed()
    installed.program(*install.NEXTEST)
    installed.python()
    installed.java()
    transactors.java(installed)
    installed.node()
    installed.go()


BUILDS = {"dev": dev, "release": release, "clients": clients, "previous": releases.previous}
