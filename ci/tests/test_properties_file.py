"""What a node reports about itself after it has started from a `server.properties`."""

from harness import wire

BROKER, STATIC_BROKER = 4, 4


def start(testbed, tmp_path, settings, *flags):
    file = tmp_path / "server.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return testbed.ouzel(extra=("--config", file, *flags))


def test_keys_that_have_another_name_in_ouzel_read_back_without_a_warning(testbed, tmp_path):
    settings = {
        "log.retention.hours": "72",
        "log.retention.minutes": "90",
        "log.roll.hours": "2",
        "max.connections": "500",
        "max.connections.per.ip": "400",
    }
    expected = {**settings, "log.retention.ms": "5400000"}
    resource = {"ResourceType": BROKER, "ResourceName": "0", "ConfigurationKeys": list(expected)}
    with wire.Client(start(testbed, tmp_path, settings).bootstrap) as client:
        [result] = client.request("DescribeConfigs", 3, Resources=[resource], IncludeDocumentation=True)["Results"]

    assert {row["Name"]: row["Value"] for row in result["Configs"]} == expected
    assert {row["ConfigSource"] for row in result["Configs"]} == {STATIC_BROKER}
    assert [row["Name"] for row in result["Configs"] if "has no effect" in row["Documentation"]] == []


def test_the_banner_of_a_node_with_relaxed_security_says_that_it_is_not_secure(testbed, tmp_path):
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    with open(start(testbed, tmp_path, settings, "--secure").log) as log:
        [row] = [line for line in log if line.startswith("  Security ")]
    assert "not secure" in row
