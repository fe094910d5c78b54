"""Runs the programs of docs/first-program.md as the page shows them, one after the other, against a real broker.

A section of the page has the name of a file, its text, and commands. The last command runs the program, with the
address of the test's broker. The other commands install a client; the suite uses the one in the cache, and
checks that the page names its version. The program in Rust must be the example `first` of the client.
The last line is `N passed, N failed, N skipped`.
"""
import os
import re
import shlex
import shutil
import subprocess

from harness import brokers, command, install, runbook, wire
from harness.results import WITHIN_S, Results

PAGE = "first-program.md"
SECTION = re.compile(r"^## (\w+)\n(?:(?!^## ).)*?^`([\w./]+)`:\n\n```\w+\n(.*?)^```\n\n```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)


class Example:
    """A program of the page, in a directory of its own."""

    def __init__(self, name, text, commands, directory):
        self.text, self.commands, self.directory = text, commands, directory
        self.words = shlex.split(commands.splitlines()[-1])[:-1]
        os.makedirs(directory)
        with open(self.path(os.path.basename(name)), "w") as file:
            file.write(text)

    def path(self, name):
        return os.path.join(self.directory, name)

    def expect_version(self, pin):
        if pin not in self.commands:
            raise RuntimeError(f"docs/{PAGE} does not install {pin}, which the suites use")

    def run(self, address):
        """Returns the exit code and the lines of the output."""
        done = subprocess.run([*self.words, address], cwd=self.directory, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=install.INSTALL_S_MAX + WITHIN_S, env={**os.environ, "GOTOOLCHAIN": "local", "GOFLAGS": ""})
        if done.returncode:
            print(done.stderr, end="")
        return done.returncode, done.stdout.splitlines()


def python(example, found, _):
    example.expect_version(install.PYPI[0])
    example.words[0] = found.python()


def java(example, found, _):
    os.mkdir(example.path("jars"))
    example.expect_version(f"kafka-clients:{install.KAFKA}")
    # The program gets only the jars that the page names.
    for name, version in re.findall(r"-Dartifact=\S+:(\S+):(\S+)", example.commands):
        shutil.copy(os.path.join(found.jars(), f"{name}-{version}.jar"), example.path("jars"))


def go(example, *_):
    install.need("go")
    for name in ("go.mod", "go.sum"):
        shutil.copy(os.path.join(install.HOSTS, "franz_transactor", name), example.directory)
    example.expect_version("@" + re.search(r"franz-go (\S+)", install.contents(example.path("go.mod")))[1])


def javascript(example, found, _):
    example.expect_version(install.NPM[0])
    os.symlink(found.node(), example.path("node_modules"))


def rust(example, _, profile):
    source = install.contents(os.path.join(command.ROOT, "client", "examples", "first.rs"))
    if source.partition("\n\n")[2] != example.text:
        raise RuntimeError(f"docs/{PAGE} differs from client/examples/first.rs below its first comment")
    example.words = [command.built("ouzel-client", "first", profile, "example")]


# The function that gives each program its client.
LANGUAGES = {"Python": python, "Java": java, "Go": go, "JavaScript": javascript, "Rust": rust}


def run_all(broker, profile, checks, directory):
    sections = SECTION.findall(install.contents(os.path.join(command.ROOT, "docs", PAGE)))
    checks.equal("the page has all languages", [language for language, *_ in sections], list(LANGUAGES))
    with runbook.Section(PAGE, "Prepare") as section:
        section.run(broker)
    found, greetings = install.Installed(), []
    for language, *parts in sections:
        example = Example(*parts, os.path.join(directory, language))
        try:
            LANGUAGES[language](example, found, profile)
        except install.Unavailable as why:
            checks.fail(f"{language}: {why}")
            continue
        greetings.append(f"hello from {language}")
        address = broker.native if language == "Rust" else broker.bootstrap
        checks.equal(f"{language} prints the greetings up to its own", example.run(address), (0, greetings))
        with wire.Client(broker.bootstrap) as client:
            committed, _ = client.all_committed(language.lower())
        checks.equal(f"{language} commits its position", [offset for offset, _ in committed.values()], [len(greetings)])


def main():
    asked, checks = command.parser("ci/first-program", __doc__).parse_args(), Results()
    command.prepare_clients()
    with checks.directory("first-program", asked.keep) as directory:
        broker = brokers.Ouzel(command.ouzel(asked.profile), os.path.join(directory, "broker"))
        try:
            broker.start()
            run_all(broker, asked.profile, checks, directory)
        finally:
            broker.stop()
    return checks.end()
