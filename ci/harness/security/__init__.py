"""Secured brokers, their certificates, and a producer that runs while they change."""
