"""A step of a tier, and the steps that several tiers have."""

import enum
import os
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field

from harness import command
from harness.results import Results

# The time limit of a step is its usual time multiplied by the factor, plus the margin.
LIMIT_FACTOR = 4
LIMIT_MARGIN_S = 180
DEV_DIRECTORY = os.path.join(command.TARGET, "debug")
RELEASE_BINARY = os.path.join(command.TARGET, "release", "ouzel")


class Load(enum.Enum):
    """The way in which a step uses the machine. It decides which steps may run at the same time."""

    # Keeps all cores busy, as builds and simulators do.
    COMPUTES = "computes"
    # Mostly waits for brokers and clients. Its verdict does not depend on the load.
    WAITS = "waits"
    # Judges stalls of seconds, as the nemesis does. Runs only beside its like.
    STALLS = "stalls"
    # Judges a duration or a rate. Runs alone.
    TIMED = "timed"


@dataclass(frozen=True)
class Step:
    name: str
    # Seconds on 2 cores, beside the other steps and with an empty cache.
    usual_s: int
    command: str
    load: Load = Load.WAITS
    # The method of `Results` that reads the exit code and the output.
    count: Callable = Results.add_suite
    environment: dict = field(default_factory=dict)
    # The names of the earlier steps whose programs this one runs.
    needs: tuple = ()
    limit_s: float | None = None

    def within_s(self):
        return self.limit_s or LIMIT_FACTOR * self.usual_s + LIMIT_MARGIN_S

    def shown(self):
        """Returns the command as one would type it in the root of the repository."""
        variables = [f"{name}={shlex.quote(value)}" for name, value in self.environment.items()]
        return " ".join([*variables, self.command]).replace(command.ROOT + "/", "")


def build(name, usual_s, load=Load.COMPUTES):
    return Step(f"build-{name}", usual_s, f"ci/build {name}", load, Results.add_command)


BUILD_DEV = build("dev", 1200)
BUILD_RELEASE = build("release", 1200)
BUILD_CLIENTS = build("clients", 200, Load.WAITS)


def nextest(name, usual_s, words, load=Load.COMPUTES):
    return Step(name, usual_s, f"ci/nextest --color never {words}", load, Results.add_nextest, needs=(BUILD_DEV.name,))


def cargo_test(name, usual_s, words):
    return Step(
        name,
        usual_s,
        f"cargo test --locked --no-fail-fast {words}",
        Load.COMPUTES,
        Results.add_cargo_test,
        needs=(BUILD_DEV.name,),
    )


def simulator(name, usual_s, words):
    """Returns a run of the simulator. Only the dev profile survives a panic."""
    program = shlex.quote(os.path.join(DEV_DIRECTORY, "ouzel-sim"))
    return Step(name, usual_s, f"{program} {words}", Load.COMPUTES, Results.add_command, needs=(BUILD_DEV.name,))


def on_dev(name, usual_s, words, load=Load.WAITS, needs=(), **environment):
    """Returns a suite that tests the programs of BUILD_DEV."""
    return Step(
        name,
        usual_s,
        f"{words} --profile dev",
        load,
        environment={"CI_PREBUILT": "yes", **environment},
        needs=(BUILD_DEV.name, BUILD_CLIENTS.name, *needs),
    )


def on_release(name, usual_s, words, load=Load.WAITS, needs=(), **environment):
    """Returns a suite that tests the binary of BUILD_RELEASE. The programs that help it are those of BUILD_DEV."""
    return on_dev(name, usual_s, words, load, (BUILD_RELEASE.name, *needs), OUZEL_BIN=RELEASE_BINARY, **environment)
