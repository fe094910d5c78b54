"""The programs behind the commands in ci/. Each is a module with a function `main`, which returns the exit code."""
