"""Transactions in single requests of Kafka's protocol."""
