"""The commands of a page in docs/, so that a suite runs them as they are written."""
import os
import re
import shlex
import subprocess

from harness import command

# The paths that the pages use.
DATA, BACKUP = "/var/lib/ouzel", "/backup/ouzel"
COMMAND_WITHIN_S = 300


class Section:
    """The lines in the `sh` blocks below a heading. Leaving the `with` block fails if one has not been run."""

    def __init__(self, page, heading):
        with open(os.path.join(command.ROOT, "docs", page)) as file:
            text = file.read().split(f"\n## {heading}\n")[1].split("\n## ")[0]
        blocks = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
        self.name = f"{page}, {heading}"
        self.lines = [words for block in blocks for line in block.splitlines() if (words := shlex.split(line, True))]

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if self.lines and not error:
            raise RuntimeError(f"{self.name}: nothing has run `{shlex.join(self.lines[0])}`")

    def run(self, node, status=0, backup=BACKUP, replaced=None):
        """Runs the next line on the host of a node, and expects this exit code. `replaced` has the real values of further
        words. Returns the output.
        """
        words, real = self.lines.pop(0), {"ouzel": node.binary, DATA: node.data, BACKUP: backup, **(replaced or {})}
        print(f"  $ {shlex.join(words)}")
        done = subprocess.run([real.get(word, word) for word in words], text=True, timeout=COMMAND_WITHIN_S,
                              env={**os.environ, "OUZEL_ADMIN": node.admin, "OUZEL_BOOTSTRAP": node.native},
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        if done.returncode != status:
            raise RuntimeError(f"{self.name}: `{shlex.join(words)}` ended with {done.returncode}: {done.stdout[-1000:]}")
        return done.stdout
