"""After `kill -9`, a compacted topic has the latest value of every key, and deleted keys stay deleted.

storage/tests/store/compaction.rs checks the same for power cuts, on a simulated disk.
"""
