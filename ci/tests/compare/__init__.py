"""Checks `bench/compare`: that it runs, and that it objects to a run which must not be quoted."""
