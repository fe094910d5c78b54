"""Tests of backups to a bucket."""
