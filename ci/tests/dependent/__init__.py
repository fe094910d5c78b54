"""Tests the Rust client as its users get it. Needs cargo, and the index of crates.io."""
