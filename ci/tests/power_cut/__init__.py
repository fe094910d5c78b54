"""Cuts the power in two ways. Simulated: the storage on a simulated disk (tools/sim), with a schedule from each seed.
Real: a whole broker under load, whose data is on a disk of our own (tools/vdisk). Both ways drop, tear and
reorder writes that were not synced. No record that was acknowledged at `disk` may be missing.

--rounds counts the simulated rounds, and there is a real round for each five of them. `-k real` and `-k simulat` select
one way. Real rounds need root, /dev/fuse, loop devices and a kernel with ext4, XFS and btrfs. `-k xfs` selects that
file system, and ci/test has only ext4.

Real rounds are timed, because their checker also limits the age of a lost record of level `written`.
"""
