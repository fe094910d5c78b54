"""Tests the Helm chart. `helm lint` and `helm template` get several sets of values, with Helm 3 and 4. Then Helm
installs, scales, updates and removes a release, against the API server and the controllers of Kubernetes. No kubelet
runs: the suite starts the pods with Podman, and runs their probes and hooks.

Installs Helm, etcd and Kubernetes (conda-forge, with micromamba), Podman (apt-get) and a validator (PyPI) when they are
missing. The pods need root and namespaces.
"""
