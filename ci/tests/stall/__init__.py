"""Checks that stalled clients do not delay others."""
