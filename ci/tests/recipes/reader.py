"""Somebody who follows a recipe in the testbed's directory."""

import pathlib
import re
import shlex

from harness import command, install
from harness.program import Program


class Reader:
    """Saves the files of a `Section` and runs its commands in order. `real` maps the page's addresses to ours."""

    def __init__(self, testbed, steps, node):
        assert command.prepared("install_programs", "curl:curl", "jq:jq")
        self.testbed, self.steps, self.node = testbed, steps, node
        self.home = pathlib.Path(testbed.directory)
        self.real = {"localhost:9092": node.bootstrap, "localhost:8081": node.http_listener}
        # The outputs that the section shows, and that `expect` has not seen yet.
        self.outputs = re.findall(r"```text\n(.*?)```", steps.text, re.DOTALL)

    def block_after(self, name):
        """Returns the first code block after the section mentions `name` in backticks, with our addresses."""
        block = re.search(rf"`{re.escape(name)}`.*?```\w+\n(.*?)```", self.steps.text, re.DOTALL)[1]
        for shown, real in self.real.items():
            block = block.replace(shown, str(real))
        return block

    def save(self, *names):
        for name in names:
            (self.home / name).write_text(self.block_after(name))

    def run(self, count=1):
        """Runs the next commands. Returns their output."""
        return "".join(self.steps.run(self.node, replaced=self.real) for _ in range(count))

    def start(self):
        """Starts the next command, which runs until the test ends."""
        script = f"cd {shlex.quote(str(self.home))} && exec {self.steps.lines.pop(0)}"
        return self.testbed.start(Program(["bash", "-c", script], self.testbed.path("command.log")))

    def expect(self, printed, varying=None):
        """Compares with the next output on the page, except for what matches the regular expression `varying`."""
        shown = self.outputs.pop(0)
        if varying:
            printed, shown = re.sub(varying, "*", printed), re.sub(varying, "*", shown)
        assert printed == shown

    def unpack_kafka(self):
        """Builds the parts of Kafka's download that the recipes use, because Maven Central has only its jars."""
        (self.home / "kafka/bin").mkdir(parents=True)
        (self.home / "kafka/libs").symlink_to(self.testbed.installed.jars(*install.STREAMS_AND_CONNECT))

        script = self.home / "kafka/bin/connect-standalone.sh"
        main = "org.apache.kafka.connect.cli.ConnectStandalone"
        script.write_text(f"""#!/bin/sh\nexec java -Xmx256M -XX:TieredStopAtLevel=1 -cp 'kafka/libs/*' {main} "$@"\n""")
        script.chmod(0o755)
