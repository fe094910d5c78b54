import pytest

from harness import command, vdisk, verdict

from .simulator import Simulator


@pytest.fixture
def rounds(options):
    """The number of simulated rounds."""
    return options.rounds or 20


@pytest.fixture
def simulator(options):
    """The simulator of power cuts. Without --seed, it plays the same rounds in each run."""
    return Simulator(
        command.built("ouzel-sim", "ouzel-sim", options.profile), 1 if options.seed is None else options.seed
    )


@pytest.fixture
def file_system():
    """The file system of real rounds, unless the test has a parameter of this name."""
    return "ext4"


@pytest.fixture
def vdisk_program(options, file_system):
    """The path of `ouzel-vdisk`. Skips the test if the machine lacks a privilege for that program."""
    if why := vdisk.missing(file_system):
        verdict.excuse(why)
    return command.built("ouzel-vdisk", "ouzel-vdisk", options.profile)
