"""Checks with real brokers that nobody gets in who does not belong, and that everybody else does.

permissions  each API with no permission, the exact one and all others, compared with Apache Kafka
impostors    requests with the producer id of another user's transaction
strangers    attacks before a login, bad input, and secrets in output
sessions     bearer tokens, client certificates, changed passwords and replaced certificates
quotas       the rates of producers and consumers
clients      Kafka's client libraries with each mechanism
tools        kafka-acls, kafka-configs, and MirrorMaker from a secured Kafka
hosts        the quick start on three hosts, a capture of their packets, and a new token
operations   a secure cluster grows, shrinks, and is recovered
costs        measures CPU and latency; runs only with --only

`ci/pytest ci/tests/security` checks that a running cluster becomes secure.
The last line is `N passed, N failed, N skipped`, in checks.
"""
import importlib
import time

from harness import command, install
from harness.results import Results
from harness.security.stage import Stage

# Each scenario is a module with `run(results, stage)`.
SCENARIOS = ["permissions", "impostors", "strangers", "sessions", "quotas", "clients", "tools", "hosts", "operations"]
MEASUREMENTS = ["costs"]


def main():
    parser = command.parser("ci/security", __doc__)
    parser.add_argument("--only", action="append", choices=SCENARIOS + MEASUREMENTS, help="only this scenario; may be repeated")
    asked = parser.parse_args()
    command.prepare_clients()
    command.prepared("install_programs", "openssl:openssl")
    installed = install.Installed()
    installed.use()
    results, binary = Results(), command.ouzel(asked.profile)
    for name in asked.only or SCENARIOS:
        print(name)
        started = time.monotonic()
        with results.directory(f"security-{name}", asked.keep) as directory, Stage(binary, directory, installed) as stage:
            importlib.import_module(f"{__name__}.{name}").run(results, stage)
        print(f"  {name} took {time.monotonic() - started:.0f} s")
    return results.end()
