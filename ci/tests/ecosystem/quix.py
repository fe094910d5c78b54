"""Quix Streams: counts in a state store, which is restored from its changelog."""
from suites.ecosystem import counting, packages


def run(kafka, found, checks, directory):
    application = counting.Application(kafka, found.python(*packages.QUIX), "quix_counts.py", directory)
    counting.run(application, f"changelog__{counting.GROUP}--{counting.INPUT}--default", checks)
