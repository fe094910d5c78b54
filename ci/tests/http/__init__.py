"""Tests producing records over HTTP."""
