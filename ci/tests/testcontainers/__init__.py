"""Runs the recipes of docs/getting-started/testcontainers.md with Testcontainers' own Kafka modules, against Podman."""
