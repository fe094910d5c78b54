"""The Kubernetes that the tests of the chart share."""

import pytest

from harness import buckets, fixtures

from .kubernetes import IPV4, Kubernetes

# Stands in for the definition of the Prometheus Operator, and accepts all fields.
SERVICE_MONITORS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}


@pytest.fixture(scope="package")
def kubernetes(request, image_archive):
    with fixtures.testbed_of(request) as testbed:
        started = testbed.start(Kubernetes(testbed, image_archive))
        started.create(SERVICE_MONITORS)
        yield started


@pytest.fixture(scope="package")
def add_bucket(request, kubernetes):
    """A function that gives a release its own prefix in an S3 store, which the pods reach at the node's address."""
    with fixtures.testbed_of(request) as testbed:
        store = testbed.enter_context(buckets.SeaweedFs(testbed.mkdir("store")))
        proxy = testbed.enter_context(
            kubernetes.on_node_network(lambda: buckets.FaultyProxy(store.endpoint, host=IPV4.node))
        )

        def add(release):
            release.kubectl("create", "secret", "generic", "bucket", f"--from-file=credentials={store.credentials}")
            release.values["bucket"] = {
                "url": store.url + release.namespace,
                "endpoint": proxy.endpoint,
                "existingSecret": "bucket",
            }

        yield add
