"""Tests an upgrade from the previous release, the packages, and other people's software against the release binary: the
Helm chart, Testcontainers, and tools such as Kafka Streams and Flink. These steps are slow and few changes affect them,
so they run before a release.

Installs its tools as ci/test does. The last line is `N passed, N failed, N skipped`. The exit code is 0 only if every
step ran and passed. See docs/internals/testing.md.
"""

import dataclasses

from programs import tier
from programs.tier.step import BUILD_CLIENTS, BUILD_DEV, BUILD_RELEASE, Load, build, on_release

ECOSYSTEM = {
    **{
        tool: f"test_{tool}.py"
        for tool in ("streams", "connect", "debezium", "flink", "mirror", "migration", "registry", "terraform")
    },
    **{tool: f"test_counting.py -k {tool}" for tool in ("faust", "quix")},
    **{f"{tool}-once": f"test_exactly_once.py -k {tool}" for tool in ("streams", "flink", "connect")},
}

BUILD_PREVIOUS = build("previous", 1400)


def upgrade(name, usual_s, words, load=Load.STALLS):
    return on_release(f"upgrade-{name}", usual_s, words, load, needs=(BUILD_PREVIOUS.name,))


STEPS = [
    BUILD_RELEASE,
    BUILD_DEV,
    BUILD_CLIENTS,
    BUILD_PREVIOUS,
    upgrade("clients", 120, "ci/pytest ci/tests/upgrade", Load.WAITS),
    # With an empty cache, the recipe for Rust compiles for up to 15 minutes.
    dataclasses.replace(on_release("testcontainers", 180, "ci/pytest ci/tests/testcontainers"), limit_s=3600),
    *(
        on_release(f"ecosystem-{name}", 240, f"ci/pytest ci/tests/ecosystem/{tests}")
        for name, tests in ECOSYSTEM.items()
    ),
    # No planned step may stall its client for more than 5 s.
    on_release("helm", 1300, "ci/pytest ci/tests/helm", Load.STALLS),
    upgrade("guide", 240, "ci/nemesis --seed 1 --scenario upgrade"),
    upgrade("faults", 300, "ci/nemesis --seed 1 --minutes 2 --upgrade-from --transactions --secure"),
    # It has a short watchdog, and it needs the host's dpkg for itself.
    on_release("package", 200, "ci/pytest ci/tests/package", Load.TIMED),
]


def main():
    return tier.main(tier.parser("ci/prerelease", __doc__).parse_args(), STEPS)
