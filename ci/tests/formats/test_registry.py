"""The schema registry on the files of a release that did not have it."""

from harness.registry import Registry, label_of, labelled

from .installation import FIXTURES, Fixture


def test_schemas_can_only_be_registered_once_the_feature_level_is_raised(testbed):
    installation = Fixture(FIXTURES / "0.1.0" / "single").unpack(testbed)
    installation.resume()
    assert installation.broker.metric("ouzel_cluster_feature_level", "") == 12

    registry = Registry.of_admin_port(installation.broker)
    status, response = registry.call("POST", "/subjects/orders-value/versions", labelled("first"))
    assert status == 422 and "`ouzel cluster upgrade`" in response["message"]
    assert registry.get("/subjects") == []
    assert registry.code("GET", "/schemas/ids/1") == 40403

    installation.run("cluster", "upgrade")
    schema_id = registry.register("orders-value", labelled("first"))
    assert label_of(registry.get(f"/schemas/ids/{schema_id}")) == "first"
