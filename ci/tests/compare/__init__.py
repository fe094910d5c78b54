"""Checks `bench/compare --cluster`: that it runs, and that it objects to a run which must not be quoted."""
