"""Runs the programs of docs/getting-started/first-program.md as the page shows them, one after the other, against a
real broker.

A section of the page has the name of a file, its text, and commands. The last command runs the program, with the
address of the test's broker. The other commands install a client; the suite uses the one in the cache, and
checks that the page names its version. The program in Rust must be the example `first` of the client.
"""

import os
import re
import shlex
import shutil
import subprocess

import pytest

from harness import command, install, runbook, wire
from harness.results import WITHIN_S

pytestmark = pytest.mark.xdist_group("first-program")

PAGE = "getting-started/first-program.md"
SECTION = re.compile(
    r"^## (\w+)\n(?:(?!^## ).)*?^`([\w./]+)`:\n\n```\w+\n(.*?)^```\n\n```sh\n(.*?)^```", re.MULTILINE | re.DOTALL
)


class Example:
    """A program of the page, in a directory of its own."""

    def __init__(self, name, text, commands, directory):
        self.text, self.commands, self.directory = text, commands, directory
        self.words = shlex.split(commands.splitlines()[-1])[:-1]
        with open(self.path(os.path.basename(name)), "w") as file:
            file.write(text)

    def path(self, name):
        return os.path.join(self.directory, name)

    def expect_version(self, pin):
        assert pin in self.commands, f"docs/{PAGE} does not install {pin}, which the suites use"

    def run(self, address):
        """Returns the lines of the output."""
        done = subprocess.run(
            [*self.words, address],
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=install.INSTALL_S_MAX + WITHIN_S,
            env={**os.environ, "GOTOOLCHAIN": "local", "GOFLAGS": ""},
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()


def python(example, testbed):
    example.expect_version(install.PYPI[0])
    example.words[0] = testbed.installed.python()


def java(example, testbed):
    os.mkdir(example.path("jars"))
    example.expect_version(f"kafka-clients:{install.KAFKA}")
    # The program gets only the jars that the page names.
    for name, version in re.findall(r"-Dartifact=\S+:(\S+):(\S+)", example.commands):
        shutil.copy(os.path.join(testbed.installed.jars(), f"{name}-{version}.jar"), example.path("jars"))


def go(example, testbed):
    example.words[0] = testbed.installed.go_compiler()
    for name in ("go.mod", "go.sum"):
        shutil.copy(os.path.join(install.HOSTS, "go_transactor", name), example.directory)
    example.expect_version("@" + re.search(r"franz-go (\S+)", install.contents(example.path("go.mod")))[1])


def javascript(example, testbed):
    example.expect_version(install.NPM[0])
    os.symlink(testbed.installed.node(), example.path("node_modules"))


def rust(example, testbed):
    source = install.contents(os.path.join(command.ROOT, "client", "examples", "first.rs"))
    assert source.partition("\n\n")[2] == example.text, (
        f"docs/{PAGE} differs from client/examples/first.rs below its first comment"
    )
    example.words = [testbed.example("ouzel-client", "first")]


# The function that gives each program its client.
LANGUAGES = {"Python": python, "Java": java, "Go": go, "JavaScript": javascript, "Rust": rust}


@pytest.fixture(scope="module")
def sections():
    """The language, the file name, the text and the commands of each program."""
    return SECTION.findall(install.contents(os.path.join(command.ROOT, "docs", PAGE)))


@pytest.fixture(scope="module")
def broker(module_testbed):
    """A broker with the topic of the page. Each program finds the greetings of the programs before it."""
    started = module_testbed.ouzel()
    with runbook.Section(PAGE, "Prepare") as section:
        section.run(started)
    return started


def test_the_page_has_all_languages(sections):
    assert [language for language, *_ in sections] == list(LANGUAGES)


# Compiling franz-go takes a minute of CPU.
@pytest.mark.parametrize(
    "language", [pytest.param(name, marks=[pytest.mark.slow] if name == "Go" else []) for name in LANGUAGES]
)
def test_a_program_prints_the_greetings_up_to_its_own_and_commits_its_position(testbed, broker, sections, language):
    [parts] = [parts for heading, *parts in sections if heading == language]
    example = Example(*parts, testbed.mkdir(language))
    LANGUAGES[language](example, testbed)
    earlier = stored_greetings(broker)

    printed = example.run(broker.native if language == "Rust" else broker.bootstrap)
    assert printed == [*earlier, f"hello from {language}"]
    assert stored_greetings(broker) == printed

    with wire.Client(broker.bootstrap) as client:
        committed, _ = client.all_committed(language.lower())
    assert [offset for offset, _ in committed.values()] == [len(printed)]


def stored_greetings(broker):
    return broker.run("consume", "greetings", "--from", "earliest", "-e").splitlines()
