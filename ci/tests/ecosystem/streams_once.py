"""Kafka Streams with `exactly_once_v2`: counts pass a repartition topic and a state store, and each is written once."""
import os

from harness.program import Jvm
from suites.ecosystem import exactly_once, packages

NODES = exactly_once.NODES
PAGES = 20


class Counts(exactly_once.Application):
    def __init__(self, kafka, classes, directory):
        super().__init__(kafka)
        self.program = Jvm("StreamsCounts", classes, os.path.join(directory, "streams.log"), [
            kafka.bootstrap, "counts", os.path.join(directory, "streams-state"), exactly_once.INPUT, exactly_once.OUTPUT])

    def input(self, number):
        return f"page-{number % PAGES}"

    def results(self, count):
        """Each page has the counts 1, 2, 3 and so on."""
        return [(self.input(number).encode(), b"%d" % (number // PAGES + 1)) for number in range(count)]


def run(kafka, found, checks, directory):
    classes = found.compiled("ecosystem/streams", packages.path("StreamsCounts.java"), *packages.KAFKA)
    exactly_once.run(Counts(kafka, classes, directory), checks)
