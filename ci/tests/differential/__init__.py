"""Sends the same requests to ouzel and to Apache Kafka, and compares the responses."""
