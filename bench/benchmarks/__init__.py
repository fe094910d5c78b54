"""The benchmarks behind bench/bars, bench/chart, bench/compare, bench/transactions, bench/tiers, bench/queues and
bench/mirror. They start brokers and install clients with the modules of ci/harness.
"""
