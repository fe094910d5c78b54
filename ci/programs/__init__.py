"""The suites behind the commands in ci/. A suite is a module with a function `main`, which returns the exit code.
The modules beside the suites are shared by them.
"""
