"""The commands of a page in docs/, so that a suite runs them as they are written."""

import contextlib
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
        self.name = f"{page}, {heading}"
        self.text = sections_of(page)[heading]
        self.lines = list(commands_of(self.blocks("sh")))
        # The earlier lines that change the shell.
        self.prelude = []

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if self.lines and not error:
            raise RuntimeError(f"{self.name}: nothing has run `{self.lines[0]}`")

    def blocks(self, language):
        return "".join(re.findall(rf"```{language}\n(.*?) *```", self.text, re.DOTALL))

    def quote(self, words):
        """Returns a flag, a message or a command, which the section must have in backticks."""
        if f"`{words}`" not in " ".join(self.text.split()):
            raise RuntimeError(f"{self.name} does not say `{words}`")
        return words

    def run(self, node, **options):
        """Runs the next line. Returns its output."""
        return self.execute(node, self.lines.pop(0), **options)

    def run_rest(self, node, **options):
        """Runs the remaining lines. Returns their outputs."""
        return [self.run(node, **options) for _ in range(len(self.lines))]

    def run_quoted(self, node, line, *more, **options):
        """Runs a command from the prose, with `more` arguments. Returns its output."""
        return self.execute(node, " ".join([self.quote(line), *more]), **options)

    def serve(self, node, members):
        """Gives a node the flags of the next line, which is `ouzel serve`, with its own values."""
        _, _, *words = shlex.split(self.lines.pop(0), comments=True)
        real = {
            "--advertise": "127.0.0.1",
            "--node-id": node.id,
            "--join": ",".join(one.peer for one in members),
            "--token-file": os.path.join(os.path.dirname(node.directory), "token"),
        }

        node.extra = ["--peer", node.peer]
        for flag in words[::2]:
            if flag != "--data-dir":
                node.extra += [flag, real[flag]]

    def execute(self, node, line, status=0, replaced=None):
        """Runs a line against a node, in the directory above the node's. It must end with `status`, unless that is
        None. `replaced` has the real values of the page's examples.
        """
        real = {DATA: node.data, **(replaced or {})}
        line = re.sub("|".join(map(re.escape, real)), lambda found: str(real[found[0]]), line)
        print(f"  $ {line}")
        script = [f'ouzel() {{ {shlex.quote(node.binary)} "$@"; }}', *self.prelude, line]
        if line.startswith(("export ", "umask ")):
            self.prelude.append(line)

        home = os.path.dirname(node.directory)
        environment = {**os.environ, "OUZEL_BOOTSTRAP": node.native, "XDG_CONFIG_HOME": home}
        done = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", "\n".join(script)],
            text=True,
            timeout=COMMAND_WITHIN_S,
            cwd=home,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        if status not in (None, done.returncode):
            raise RuntimeError(f"{self.name}: `{line}` ended with {done.returncode}: {done.stdout[:2000]}")
        return done.stdout


def sections_of(page):
    """Returns heading -> text. The page's title is the heading of the text before the first section."""
    with open(os.path.join(command.ROOT, "docs", page)) as file:
        return dict(part.split("\n", 1) for part in file.read().removeprefix("# ").split("\n## "))


def commands_of(script):
    """Yields the commands of a script. A command goes on in the next line while a quote is open."""
    pending = ""
    for line in script.splitlines():
        pending = f"{pending}\n{line}".strip()
        with contextlib.suppress(ValueError):
            if shlex.split(pending, comments=True):
                yield pending
            pending = ""
