"""Faust: counts in a table, which is restored from its changelog."""
from harness import install
from harness.results import until
from suites.ecosystem import counting, packages


class Application(counting.Application):
    def times_ready(self):
        return install.contents(self.program.log).count("Worker ready")

    def produce_and_start(self):
        """Starts the application, then produces. Returns the errors.

        Faust 0.15.3 can lose records that wait while it restores a table, with Apache Kafka as well.
        """
        ready = self.times_ready() + 1
        self.program.start()
        until(ready, self.times_ready)
        return self.produce()


def run(kafka, found, checks, directory):
    # Faust needs to know the number of partitions before it creates the changelog.
    application = Application(kafka, found.python(*packages.FAUST), "faust_counts.py", directory, [str(counting.PARTITIONS)])
    counting.run(application, f"{counting.GROUP}-table-changelog", checks)
