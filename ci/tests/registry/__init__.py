"""Tests the built-in schema registry through its HTTP API, and with Confluent's serializers."""
