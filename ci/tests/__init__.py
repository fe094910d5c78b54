"""The suites that pytest runs. A suite imports from ci/harness, and never from another suite."""
