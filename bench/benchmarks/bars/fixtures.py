"""Brokers and data that several samples or rounds share. A fixture is a context manager that takes the machine."""

import contextlib


def on(fixture):
    """Marks a sample that gets the value of this fixture as its second argument."""

    def marked(sample):
        sample.fixture = fixture
        return sample

    return marked


class Fixtures(contextlib.ExitStack):
    """The open fixture of a machine. There is one at most, so that fixtures do not disturb each other."""

    def __init__(self, machine):
        super().__init__()
        self.machine, self.fixture, self.value = machine, None, None

    def take(self, sample):
        if not hasattr(sample, "fixture"):
            return sample(self.machine)
        self.keep_for([sample])
        if not self.fixture:
            self.value, self.fixture = self.enter_context(sample.fixture(self.machine)), sample.fixture
        return sample(self.machine, self.value)

    def keep_for(self, samples):
        """Closes the fixture, unless one of these samples needs it."""
        if self.fixture not in [getattr(sample, "fixture", None) for sample in samples]:
            self.fixture = None
            self.close()
