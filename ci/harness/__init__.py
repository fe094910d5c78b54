"""The parts that all suites and benchmarks share: brokers, clusters, clients, and their fixtures. Imports no suite."""
