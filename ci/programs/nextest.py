"""Runs the tests of the crates with cargo-nextest. Ignored tests run too, unless `--run-ignored` says otherwise."""

import os
import sys

from harness import command, install


def main():
    if not command.prepare_rust():
        return 1
    program = install.Installed().program(*install.NEXTEST)

    arguments = sys.argv[1:]
    if not any(word.startswith("--run-ignored") for word in arguments):
        arguments = ["--run-ignored", "all", *arguments]

    os.chdir(command.ROOT)
    os.execv(program, [program, "nextest", "run", "--locked", "--workspace", *arguments])
