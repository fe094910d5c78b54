"""Starts nodes with the settings of the image and the variables of public Compose files for Kafka. librdkafka then
produces and consumes in a group through each advertised listener: from another container, or through a published port.

A container is a set of namespaces here, so this needs root but no engine. ci/package runs the real image.
"""
import subprocess
import sys

from harness import command, install
from harness.results import Steps
from suites.nemesis import UNSHARE


def main():
    arguments = command.parser("ci/kafka-images", __doc__).parse_args()
    results, binary = Steps(), command.ouzel(arguments.profile)
    command.prepare_python()
    if not command.prepared("install_programs", "ip:iproute2", "setpriv:util-linux"):
        results.fail("the suite needs iproute2 and util-linux")
    elif subprocess.run([*UNSHARE, "true"]).returncode:
        results.excuse("this needs network and mount namespaces")
    else:
        with results.directory("kafka-images", arguments.keep) as directory:
            results.suite("in namespaces", *UNSHARE, "setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "suites",
                          "suites.kafka_images.inside", binary, directory, install.Installed().python())
    return results.end()
