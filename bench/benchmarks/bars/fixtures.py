"""Stages: brokers and data that several samples or rounds share. A stage is a context manager that takes the machine."""
import contextlib


def on(stage):
    """Marks a sample that gets the value of this stage as its second argument."""
    def marked(sample):
        sample.stage = stage
        return sample
    return marked


class Stages(contextlib.ExitStack):
    """The open stage of a machine. There is one at most, so that stages do not disturb each other."""

    def __init__(self, machine):
        super().__init__()
        self.machine, self.stage, self.value = machine, None, None

    def take(self, sample):
        if not hasattr(sample, "stage"):
            return sample(self.machine)
        self.keep_for([sample])
        if not self.stage:
            self.value, self.stage = self.enter_context(sample.stage(self.machine)), sample.stage
        return sample(self.machine, self.value)

    def keep_for(self, samples):
        """Closes the stage, unless one of these samples needs it."""
        if self.stage not in [getattr(sample, "stage", None) for sample in samples]:
            self.stage = None
            self.close()
