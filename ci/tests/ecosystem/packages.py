"""The tools of Kafka's ecosystem at pinned versions: their directories in the cache, and their packages."""

import os

from harness import install

# Flink's Kafka connector has no release for a later minor version yet.
FLINK_VERSION = "2.2.1"

KAFKA = install.STREAMS_AND_CONNECT
POSTGRES_CONNECTOR = ("ecosystem/debezium", ("io.debezium:debezium-connector-postgres:3.8.0.Final",))
FLINK = (
    "ecosystem/flink",
    (
        *(
            f"org.apache.flink:{name}:{FLINK_VERSION}"
            for name in ("flink-clients", "flink-streaming-java", "flink-connector-base")
        ),
        "org.apache.flink:flink-connector-kafka:5.0.0-2.2",
        install.JAVA_LOGGER,
    ),
)
# Flink's own start script opens these packages.
FLINK_FLAGS = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.util")]
# The registry's distribution.
APICURIO = "io.apicurio:apicurio-registry-app:3.3.3:tar.gz:all"
# OpenTofu is the open-source fork of Terraform. conda-forge does not have the provider, so Go compiles it.
OPENTOFU = ("ecosystem/opentofu", ("opentofu=1.11.5",))
TERRAFORM_PROVIDER = ("ecosystem/terraform-provider", "github.com/Mongey/terraform-provider-kafka@v0.13.1")

# From PyPI: the framework, its Kafka client and its state store.
FAUST = ("ecosystem/faust", ("faust-streaming==0.15.6", "aiokafka==0.15.0", "rocksdict==0.3.29"))
QUIX = ("ecosystem/quix", ("quixstreams==3.28.2", "confluent-kafka==2.12.2", "rocksdict==0.3.29"))


def path(*parts):
    """Returns the path of a file beside this one."""
    return os.path.join(os.path.dirname(os.path.abspath(__file__)), *parts)
