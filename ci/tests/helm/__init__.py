"""Tests the Helm chart. Helm 3 and 4 lint and render it with several sets of values. Then Helm installs, scales,
updates, removes and restores a release on a real single-node Kubernetes, while a stock client runs inside it.

Installs Helm and Kubernetes (conda-forge, with micromamba), containerd and Podman (apt-get) and a validator (PyPI) when
they are missing. The kubelet needs root, namespaces and a cgroup2 tree.
"""
