"""Checks that this version reads the data directories and backups of every release.

`fixtures/VERSION` has two fixtures that this version of ouzel wrote, one of a single node and one of a three-node
cluster. Each is an archive with the data directories, the bucket and a throwaway token, and a JSON file with what
clients saw just before the nodes were killed. Never change or delete the fixtures of a published release.

`ci/pytest ci/tests/formats --record` writes the fixtures of the binary under test.
"""
