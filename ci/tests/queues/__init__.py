"""Checks share groups: request by request, with stock consumers and Kafka's tools, and where they meet other features.

Tests that disturb no broker share one. `--nodes 3` and `--shards 16` change that broker.
"""
