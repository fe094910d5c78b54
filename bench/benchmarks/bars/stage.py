"""Stages: brokers and data that several samples or rounds share. A stage is a context manager that takes the machine."""
import contextlib

from benchmarks.measuring import Serve


def on(stage):
    """Marks a sample that gets the value of this stage as its third argument."""
    def marked(sample):
        sample.stage = stage
        return sample
    return marked


class Stages(contextlib.ExitStack):
    """The open stage of a machine. There is one at most, so that stages do not disturb each other."""

    def __init__(self, machine):
        super().__init__()
        self.machine, self.stage, self.value = machine, None, None

    def take(self, sample, earlier):
        if not hasattr(sample, "stage"):
            return sample(self.machine, earlier)
        self.keep_for([sample])
        if not self.stage:
            self.value, self.stage = self.enter_context(sample.stage(self.machine)), sample.stage
        return sample(self.machine, earlier, self.value)

    def keep_for(self, samples):
        """Closes the stage, unless one of these samples needs it."""
        if self.stage not in [getattr(sample, "stage", None) for sample in samples]:
            self.stage = None
            self.close()


@contextlib.contextmanager
def warm_broker(machine):
    with machine.new_directory(10) as directory, Serve(machine, directory, machine.journal) as broker:
        broker.warm_up(machine)
        yield broker
