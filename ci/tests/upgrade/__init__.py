"""The previous release and this version, each with the other's command line, Rust client and files.

`ci/nemesis --scenario upgrade` upgrades a cluster under load.
"""
