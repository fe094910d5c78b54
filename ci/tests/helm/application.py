"""An application inside Kubernetes: a stock client that only has its pod's network, DNS and mounted Secret."""

import json
import re
import sys
from pathlib import Path

from harness.program import Program

STALL_S_MAX = 5
# $0 is the id of the pod's process. The client itself comes from this host, because the image has no Python.
ENTER_POD = """cat /proc/$0/root/etc/resolv.conf > /run/resolv-$0.conf
mount --bind /run/resolv-$0.conf /etc/resolv.conf
exec nsenter --target $0 --net "$@"
"""


class Application(Program):
    """Runs client.py as the user `shop`, and keeps a ledger of its acknowledged records across restarts."""

    def __init__(self, release):
        self.release, self.kubernetes, self.acknowledged, self.pid = release, release.kubernetes, set(), None
        super().__init__(None, self.kubernetes.place / "application.log", responds=True)

    def start(self):
        node = self.release.pods()["ouzel-0"]["spec"]
        container = {key: node["containers"][0][key] for key in ("name", "image", "securityContext")}
        container.update(command=["sleep", "86400"], volumeMounts=[{"name": "kafka", "mountPath": "/etc/kafka-user"}])
        self.release.kubectl("delete", "pod", "shop", "--ignore-not-found")
        self.kubernetes.create(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": "shop", "namespace": self.release.namespace},
                "spec": {
                    "securityContext": node["securityContext"],
                    "terminationGracePeriodSeconds": 1,
                    "containers": [container],
                    "volumes": [{"name": "kafka", "secret": {"secretName": "ouzel-user-shop"}}],
                },
            }
        )
        self.release.kubectl("wait", "--for=condition=Ready", "pod/shop", "--timeout=60s")

        self.pid = self.kubernetes.pid_of(self.release.all("pods")["shop"])
        client = [sys.executable, "-P", Path(__file__).with_name("client.py"), f"/proc/{self.pid}/root/etc/kafka-user"]
        self.command = self.kubernetes.words(*self.in_pod(*client))
        super().start()
        # The first check returns once the group has formed, and the second covers the records that were sent meanwhile.
        for _ in range(2):
            self.check(stall_s_max=None)

    def ask_to_end(self):
        self.process.stdin.close()

    def finish(self):
        """Stops the client after all of its records have been acknowledged and consumed."""
        self.check(command="pause")
        assert self.stop(), "the client has failed"

    def in_pod(self, *words):
        return ["unshare", "--mount", "sh", "-ec", ENTER_POD, self.pid, *words]

    def check(self, stall_s_max=STALL_S_MAX, command=""):
        """Checks that every record since the last check was acknowledged and consumed once, in order and in time."""
        self.process.stdin.write(command)
        [line] = self.ask()
        report = json.loads(line)
        self.acknowledged.update(report["acknowledged"])
        print(
            f"{len(report['acknowledged'])} records; longest waits: {report['ack_s']:.2f} s to acknowledge, {report['delivery_s']:.2f} s to consume"
        )

        assert report["acknowledged"] and not report["faults"], report["faults"]
        assert stall_s_max is None or max(report["ack_s"], report["delivery_s"]) <= stall_s_max, (
            "the client has stalled"
        )

    def kcat_flags(self, user):
        """Returns the flags with which kcat logs in, given the content of a user's Secret."""
        settings = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": user["username"],
            "sasl.password": user["password"],
            "ssl.ca.location": self.kubernetes.write("ca.crt", user["ca.crt"]),
        }
        return [f"-X{key}={value}" for key, value in settings.items()]

    def kcat(self, user, *words, **options):
        kcat = ["timeout", 60, "kcat", "-b", user["bootstrap-servers"], *self.kcat_flags(user), *words]
        return self.kubernetes.execute(*self.in_pod(*kcat), **options)

    def check_topic(self, read=None):
        """Checks that the whole topic still has each acknowledged record exactly once."""
        if read is None:
            read = self.kcat(
                self.release.secret("ouzel-user-shop"), "-C", "-t", "orders", "-e", "-q", "-X", "fetch.wait.max.ms=10"
            )
        records = re.findall(r"^record-.*", read, re.MULTILINE)
        assert len(records) == len(set(records)), "a record is in the topic twice"
        assert not self.acknowledged - set(records), f"lost: {sorted(self.acknowledged - set(records))[:10]}"
