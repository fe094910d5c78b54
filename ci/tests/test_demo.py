"""`ouzel cluster try --demo` and `--set`: the three things that the demo invites a new user to try."""

import json
import os
import re
import subprocess

import pytest

from harness.demo import Demo, start_demo
from harness.program import Program, execute
from harness.results import until


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--secure"]], ids=["open", "secure"])
def test_the_shop_survives_the_printed_commands(testbed, binary, flags):
    demo = start_demo(testbed, binary, "--restart-seconds", "3", "--set", "backup.interval.ms=2s", *flags)
    hints = demo.output()
    search, kill, delete, restore = re.findall(r"^     (.+)", hints, re.MULTILINE)
    assert search == "customer.city = Osaka"
    assert f"{demo.console}/#/topics/orders" in hints
    assert re.search(r"backup\.interval\.ms +2000\b", demo.run("cluster", "config"))

    assert until(True, lambda: any(order["customer"]["city"] == "Osaka" for order in records(demo, "orders")))
    assert until(True, lambda: any(payment["currency"] == "EUR" for payment in records(demo, "payments")))

    paste(kill)
    assert until(True, lambda: "All nodes are up and in sync" in demo.output(), within_s=60), demo.output()
    assert "Node 1 is down" in demo.output()

    backed_up = order_ids(demo)
    demo.run("backup", "create")
    paste(delete)
    payments = len(records(demo, "payments"))
    assert until(True, lambda: len(records(demo, "payments")) > payments + 10)
    assert "orders" not in demo.run("topic", "list")

    paste(restore)
    restored = order_ids(demo)
    assert backed_up <= restored
    assert until(True, lambda: order_ids(demo) > restored)
    assert until(0, lambda: lags(demo)["shipping"]) == 0
    assert until(True, lambda: lags(demo)["analytics"] > 100, within_s=90)
    assert until(True, lambda: bool(records(demo, "dlq.emails")), within_s=60)
    assert demo.json("cluster", "status", "--wait", "30")["health"]["warnings"] == []

    assert demo.stop()
    news = demo.output().removeprefix(hints).splitlines()
    assert all(line.startswith(("Node 1 is down", "All nodes are up")) for line in news), news


def test_a_kept_cluster_can_run_with_and_without_the_demo(testbed, binary):
    demo = Demo(binary, testbed.mkdir("demo"))
    plain = Program([binary, "cluster", "try", "--json", "--data-dir", demo.data], demo.log, responds=True)
    assert json.loads(testbed.start(plain).process.stdout.readline())["whole"]
    assert plain.stop()

    testbed.start(demo)
    assert until(True, lambda: len(demo.json("backup", "list")["backups"]) >= 2)
    assert demo.json("cluster", "status", "--wait", "30")["health"]["warnings"] == []
    orders = order_ids(demo)
    assert demo.stop()

    assert json.loads(testbed.start(plain).process.stdout.readline())["whole"]
    assert orders <= order_ids(demo)
    assert demo.json("cluster", "status", "--wait", "30")["health"]["warnings"] == []
    demo.run("backup", "verify")


@pytest.mark.parametrize("setting", ["retention.ms=1d", "spin.us=2000", "journal.bytes.max=1"])
def test_a_wrong_setting_fails_as_it_does_for_serve(testbed, binary, setting):
    flags = ["--data-dir", testbed.path("data"), "--set", setting]
    error = execute(binary, "cluster", "try", *flags, status=1, timeout=30)
    assert error == execute(binary, "serve", "--shards", "1", *flags, status=1, timeout=30)
    assert not os.path.exists(testbed.path("data", "node-0"))


def test_a_setting_that_the_trial_chooses_is_rejected(binary):
    assert "chooses `kafka`" in execute(binary, "cluster", "try", "--set", "kafka=127.0.0.1:0", status=1, timeout=30)


def paste(line):
    subprocess.run(["bash", "-c", line], check=True, cwd="/")


def records(demo, topic):
    return [json.loads(line) for line in demo.run("consume", topic, "-e", "--decode").splitlines()]


def order_ids(demo):
    return {order["id"] for order in records(demo, "orders")}


def lags(demo):
    return {group["group"]: group["lag"] for group in demo.json("cluster", "lag")["groups"]}
