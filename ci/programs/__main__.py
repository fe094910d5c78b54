"""Runs a program. Arguments: its name, or the full name of a module of another package, and those of the program."""

import importlib
import sys

name = sys.argv.pop(1)
sys.exit(importlib.import_module(name if "." in name else f"programs.{name.replace('-', '_')}").main())
