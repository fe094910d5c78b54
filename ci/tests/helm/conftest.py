"""The Kubernetes that the tests of the chart share."""
import pytest

from harness import fixtures

from .kubernetes import Kubernetes

# Stands in for the definition of the Prometheus Operator, and accepts all fields.
SERVICE_MONITORS = {
    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
             "versions": [{"name": "v1", "served": True, "storage": True,
                           "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


@pytest.fixture(scope="package")
def kubernetes(request, image_archive):
    with fixtures.testbed_of(request) as testbed:
        started = testbed.start(Kubernetes(testbed, image_archive))
        started.create(SERVICE_MONITORS)
        yield started
