"""Installs Confluent's serializers for Python, Go and JavaScript, and runs the programs of applications/."""

import os
import subprocess
from unittest import mock

from harness import install
from harness.program import execute
from harness.results import WITHIN_S

APPLICATIONS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "applications")
GO_MODULE = os.path.join(APPLICATIONS, "go")
# The serializers for Go import the Kafka client, which links librdkafka.
GO_ENVIRONMENT = {"CGO_ENABLED": "1", "GOTOOLCHAIN": "local", "GOFLAGS": ""}
NPM = ("registry-node", ("@confluentinc/schemaregistry@1.10.1", "@bufbuild/protobuf@2.17.0"))
LANGUAGES = ("python", "go", "javascript")


class Serializers:
    """The three programs, which share the compiled form of order.proto in `directory`."""

    def __init__(self, installed, directory):
        python = installed.python(*install.SERIALIZERS)
        with mock.patch.dict(os.environ, GO_ENVIRONMENT):
            go = installed.go("registry-go", GO_MODULE)
        self.commands = {
            "python": [python, os.path.join(APPLICATIONS, "serializers.py")],
            "go": [go],
            "javascript": [install.need("node"), os.path.join(APPLICATIONS, "serializers.js")],
        }
        self.environment = {"PYTHONPATH": directory, "PYTHONUTF8": "1", "NODE_PATH": installed.node(*NPM)}

        self.descriptors = os.path.join(directory, "descriptors")
        outputs = [f"--python_out={directory}", f"--descriptor_set_out={self.descriptors}", "--include_imports"]
        execute(python, "-m", "grpc_tools.protoc", "-I", APPLICATIONS, *outputs, "customer.proto", "order.proto")

    def run(self, language, url, schema_type, action, texts):
        """Writes or reads the text of each topic in `texts`. Returns topic -> the result."""
        done = subprocess.run(
            [*self.commands[language], url, self.descriptors, schema_type, action],
            input="".join(f"{topic} {text}\n" for topic, text in texts.items()),
            capture_output=True,
            encoding="utf-8",
            timeout=WITHIN_S,
            env=os.environ | self.environment,
        )
        if done.returncode:
            raise RuntimeError(f"{language} cannot {action} {schema_type}: {done.stderr[-3000:]}")
        return dict(zip(texts, done.stdout.splitlines(), strict=True))
