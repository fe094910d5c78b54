"""The checks of a Python application that counts words."""
import collections
import os
import shutil

from harness.program import Program
from harness.results import until
from suites.ecosystem import packages

INPUT, OUTPUT, GROUP = "words", "counts", "counting"
PARTITIONS = 3
WORDS = [f"word-{number}" for number in range(50)]
RECORDS = 1_000


class Application:
    """An application of ci/suites/ecosystem/applications, and the words that were produced for it."""

    def __init__(self, kafka, interpreter, script, directory, arguments=()):
        self.kafka, self.produced, self.state = kafka, collections.Counter(), os.path.join(directory, "state")
        self.program = Program([interpreter, packages.path("applications", script), kafka.bootstrap, GROUP, self.state,
                                INPUT, OUTPUT, *arguments], os.path.join(directory, "application.log"))

    def produce(self):
        """Produces every word several times. Returns the errors."""
        words = [WORDS[number % len(WORDS)] for number in range(RECORDS)]
        self.produced.update(words)
        return self.kafka.produce(INPUT, [{"key": word, "value": word} for word in words])

    def produce_and_start(self):
        """Produces while the application is down, then starts it. Returns the errors."""
        errors = self.produce()
        self.program.start()
        return errors

    def counts(self):
        """Returns the last count of each word in the output topic."""
        return collections.Counter({word.decode(): int(count) for word, count in self.kafka.read(OUTPUT)})

    def counted(self):
        """Returns whether the last count of each word becomes right."""
        return until(self.produced, self.counts) == self.produced

    def counted_at_least_once(self):
        """Returns whether no word is missing from the last counts. Words may be counted again."""
        return until(True, lambda: self.produced <= self.counts())

    def lag(self):
        return self.kafka.lag(GROUP, [INPUT])


def run(application, changelog, checks):
    kafka, program = application.kafka, application.program
    for topic in (INPUT, OUTPUT):
        kafka.create(topic, PARTITIONS)
    checks.equal("words are acknowledged", application.produce(), [])
    program.start()
    try:
        if not checks.equal("the counts are right", application.counted(), True):
            return
        checks.equal("the changelog has the cleanup policy compact", kafka.config(changelog, "cleanup.policy"), "compact")
        checks.equal("the application commits all its offsets", until(0, application.lag), 0)

        program.kill()
        shutil.rmtree(application.state)
        checks.equal("more words are acknowledged", application.produce_and_start(), [])
        checks.equal("after kill -9 and without local state, the counts go on and are right", application.counted(), True)

        # The broker is killed at once, while the application counts these words.
        checks.equal("more words are acknowledged", application.produce(), [])
        kafka.broker.restart()
        checks.equal("more words are acknowledged after kill -9 of the broker", application.produce(), [])
        # Both frameworks guarantee at-least-once.
        checks.equal("no word is missing from the counts", application.counted_at_least_once(), True)
        checks.equal("the application commits all its offsets", until(0, application.lag), 0)
    finally:
        program.stop()
