"""Checks of secured clusters. The program ci/security has more scenarios."""
