"""Runs the tests of the crates with cargo-nextest. A test that is marked as ignored runs like any other."""
import os
import sys

from harness import command, install


def main():
    if not command.prepare_rust():
        return 1
    program = install.Installed().program(*install.NEXTEST)

    os.chdir(command.ROOT)
    os.execv(program, [program, "nextest", "run", "--locked", "--workspace", "--run-ignored", "all", *sys.argv[1:]])
