"""Checks transactions with single requests of Kafka's protocol, in both of its transaction protocols.

Most tests share one broker. Those that kill a broker or move partitions have their own. With `--broker kafka`, the
tests that hold for Apache Kafka run against it, which checks the tests themselves. `--long` adds the last epoch of a
producer, and the growth of a broker.
"""
