"""Checks with real brokers that no shortage of the host becomes permanent, and that no other user can read their files.

Floods every port with idle connections, takes all descriptors from a running broker, and leaves a small ext4 without
space or without inodes. The small file systems need root and loop devices.
"""
