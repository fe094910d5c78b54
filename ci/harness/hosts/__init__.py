"""The host programs of this directory, one for each client library: how each is started, and how it is asked over a
pipe.
"""

import json
import os
import re
import select
import subprocess
import time

from harness import install
from harness.hosts.records import Digests, record
from harness.program import Child


class Client(Child):
    """A program of this directory that reads one JSON object per line and prints one response per line."""

    stopped_within_s = 10
    # Nodes of the cluster. The topics of ci/tests/clients have a replica on each.
    nodes = 1

    def __init__(self, name, command, logs, bootstrap, environment=None):
        self.name, self.command, self.bootstrap = name, [*command, bootstrap] if bootstrap else command, bootstrap
        self.log = os.path.join(logs, f"{name}.log")
        self.environment = {**os.environ, "KAFKAJS_NO_PARTITIONER_WARNING": "1", **(environment or {})}
        self.received = b""

    def launch(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=self.environment
            )
        self.received = b""

    def start(self):
        self.launch()
        hello = self.call("hello")
        if "ok" not in hello:
            raise RuntimeError(f"{self.name} does not start: {hello}; its log: {self.log}")
        self.about = hello["ok"]
        self.codecs = self.about["codecs"]
        self.profile = self.about.get("profile", "full")
        self.reads = self.about.get("reads", "full")
        self.version = self.about["version"]

    def call(self, verb, timeout=150, **arguments):
        if not self.runs():
            return {
                "error": {"code": None, "text": f"the client ended with {self.process.returncode}; its log: {self.log}"}
            }
        with open(self.log, "ab") as log:
            log.write(f"--> {verb} {json.dumps(arguments)[:300]}\n".encode())
        asked = time.monotonic()
        try:
            self.process.stdin.write(json.dumps({"do": verb, **arguments}).encode() + b"\n")
            self.process.stdin.flush()
            response = json.loads(self.line(timeout))
            with open(self.log, "ab") as log:
                log.write(f"<-- after {time.monotonic() - asked:.2f} s\n".encode())
            return response
        except (OSError, ValueError, TimeoutError) as error:
            self.kill()
            return {"error": {"code": None, "text": f"no response to {verb}: {error!r}; its log: {self.log}"}}

    def line(self, timeout):
        deadline, descriptor = time.monotonic() + timeout, self.process.stdout.fileno()
        while b"\n" not in self.received:
            ready, _, _ = select.select([descriptor], [], [], max(0, deadline - time.monotonic()))
            if not ready:
                raise TimeoutError(f"nothing within {timeout} s")
            part = os.read(descriptor, 65536)
            if not part:
                raise OSError("the client closed its output")
            self.received += part
        line, _, self.received = self.received.partition(b"\n")
        return line

    def again(self):
        """Starts the program again if it has died, so that one failure does not fail the rest of its row."""
        if not self.runs():
            self.start()

    def ask_to_end(self):
        self.process.stdin.close()


class Tools(Client):
    """Kafka's own command-line tools with the same commands as the other clients. The Java client runs them."""

    def start(self):
        super().start()
        self.profile = self.reads = "text"
        self.version = self.about["version"]

    def call(self, verb, timeout=150, **arguments):
        if verb == "hello":
            return super().call("hello", timeout)
        method = getattr(self, "do_" + verb, None)
        if method is None:
            return {"unsupported": verb}
        try:
            return {"ok": method(**arguments)}
        except Refusal as refusal:
            return {"error": {"code": None, "text": str(refusal)}}
        except (ValueError, IndexError, AttributeError, TypeError, KeyError) as error:
            return {
                "error": {
                    "code": None,
                    "text": f"the output of the tool for {verb} is not as expected: {error!r}; log: {self.log}",
                }
            }

    def tool(self, name, *words, input=""):
        response = super().call("tool", **{"class": name, "arguments": [str(word) for word in words], "input": input})
        with open(self.log, "ab") as log:
            log.write((json.dumps(response)[:2000] + "\n").encode())
        if "ok" not in response:
            raise Refusal(response["error"]["text"])
        printed = response["ok"]["printed"]
        if response["ok"]["status"]:
            # If the tool shows an exception, its name stands for the error code. Messages are the broker's own words.
            found = re.search(r"org\.apache\.kafka\.common\.errors\.(\w+)", printed)
            raise Refusal(found[1] if found else f"refused with status {response['ok']['status']}")
        return printed

    def file_with(self, **fields):
        """Writes the JSON file for the next run of a tool. Returns its path."""
        path = self.log + ".json"
        with open(path, "w") as file:
            json.dump({"version": 1, **fields}, file)
        return path

    def topics(self, *words):
        return self.tool("org.apache.kafka.tools.TopicCommand", "--bootstrap-server", "BOOTSTRAP", *words)

    def do_create(self, topic, partitions, replicas=1, configs=None):
        settings = [word for name, value in (configs or {}).items() for word in ("--config", f"{name}={value}")]
        counts = [] if partitions < 0 else ["--partitions", partitions, "--replication-factor", replicas]
        self.topics("--create", "--topic", topic, *counts, *settings)

    def do_delete(self, topic):
        self.topics("--delete", "--topic", topic)

    def do_list(self):
        return sorted(self.topics("--list").split())

    def do_describe(self, topic):
        found = re.findall(
            r"Partition: (\d+)\tLeader: (\d+)\tReplicas: (\S+)\tIsr: (\S*)", self.topics("--describe", "--topic", topic)
        )
        return {
            "partitions": [
                {"id": int(p), "leader": int(leader), "replicas": len(replicas.split(",")), "isr": len(isr.split(","))}
                for p, leader, replicas, isr in found
            ]
        }

    def do_grow(self, topic, partitions):
        self.topics("--alter", "--topic", topic, "--partitions", partitions)

    def configs(self, topic, *words):
        return self.tool(
            "org.apache.kafka.tools.ConfigCommand",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--entity-type",
            "topics",
            "--entity-name",
            topic,
            *words,
        )

    def do_config_get(self, topic, name):
        found = re.search(
            rf"^  {re.escape(name)}=(\S*) sensitive=\S+ synonyms=\{{(\w*)",
            self.configs(topic, "--describe", "--all"),
            re.M,
        )
        return {
            "value": found[1],
            "source": {"DYNAMIC_TOPIC_CONFIG": 1, "DEFAULT_CONFIG": 5, "": 5}.get(found[2], found[2]),
        }

    def do_config_set(self, topic, name, value):
        self.configs(topic, "--alter", "--add-config", f"{name}={value}")

    def do_offset(self, topic, partition, at):
        spelled = {"max": "max-timestamp"}.get(at, at)
        printed = self.tool(
            "org.apache.kafka.tools.GetOffsetShell",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--topic-partitions",
            f"{topic}:{partition}",
            "--time",
            spelled,
        )
        found = re.search(rf"^{re.escape(topic)}:{partition}:(\d*)$", printed, re.M)
        # If there is no offset, the tool leaves out the offset or the whole line.
        return int(found[1]) if found and found[1] else -1

    def do_delete_records(self, topic, partition, before):
        path = self.file_with(partitions=[{"topic": topic, "partition": partition, "offset": before}])
        printed = self.tool(
            "org.apache.kafka.tools.DeleteRecordsCommand", "--bootstrap-server", "BOOTSTRAP", "--offset-json-file", path
        )
        found = re.search(r"low_watermark: (\d+)", printed)
        if not found:
            raise Refusal(re.search(r"common\.errors\.(\w+)", printed)[1])
        return {"low": int(found[1])}

    def do_cluster(self):
        printed = self.tool("org.apache.kafka.tools.ClusterTool", "cluster-id", "--bootstrap-server", "BOOTSTRAP")
        nodes = self.tool("org.apache.kafka.tools.BrokerApiVersionsCommand", "--bootstrap-server", "BOOTSTRAP")
        return {
            "brokers": nodes.count("-> ("),
            "controller_is_a_broker": None,
            "has_id": bool(re.search(r"Cluster ID: \S+", printed)),
        }

    def do_name_by_id(self, topic):
        topic_id = re.search(r"TopicId: (\S+)", self.topics("--describe", "--topic", topic))[1]
        return re.search(r"Topic: (\S+)", self.topics("--describe", f"--topic-id={topic_id}"))[1] == topic

    def do_quorum(self):
        words = ("org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-server", "BOOTSTRAP", "describe")
        voters = json.loads(re.search(r"^CurrentVoters:\s+(.*)", self.tool(*words, "--status"), re.M)[1])
        leaders = re.findall(r"\sLeader\s*$", self.tool(*words, "--replication"), re.M)
        return {"voters_have_endpoints": all(voter.get("endpoints") for voter in voters), "leaders": len(leaders)}

    def do_endpoints(self):
        printed = self.tool(
            "org.apache.kafka.tools.ClusterTool",
            "list-endpoints",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--include-fenced-brokers",
        )
        return sorted(set(re.findall(r"\b(?:un)?fenced\b", printed)))

    def do_brokers(self):
        printed = self.tool("org.apache.kafka.tools.BrokerApiVersionsCommand", "--bootstrap-server", "BOOTSTRAP")
        return sorted(map(int, re.findall(r"\(id: (\d+) ", printed)))

    def do_placement(self, topic):
        """Returns the leader and the replicas of partition 0."""
        found = re.search(r"Partition: 0\tLeader: (\S+)\tReplicas: (\S+)", self.topics("--describe", "--topic", topic))
        leader = int(found[1]) if found[1].isdigit() else None
        return {"leader": leader, "replicas": list(map(int, found[2].split(",")))}

    def reassign(self, *words):
        return self.tool(
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", "BOOTSTRAP", *words
        )

    def do_reassignments(self):
        return self.reassign("--list").strip()

    def do_reassign_generate(self, topic, brokers):
        """Returns the replicas that the tool proposes for each partition."""
        printed = self.reassign(
            "--generate",
            "--topics-to-move-json-file",
            self.file_with(topics=[{"topic": topic}]),
            "--broker-list",
            ",".join(map(str, brokers)),
        )
        proposed = json.loads(re.search(r"^Proposed .*\n(.*)", printed, re.M)[1])
        return [row["replicas"] for row in proposed["partitions"]]

    def do_reassign(self, action, topic, replicas, options=()):
        """Runs `execute`, `verify` or `cancel` for partition 0. Returns the sentences of the tool."""
        plan = self.file_with(partitions=[{"topic": topic, "partition": 0, "replicas": replicas}])
        return sentences(self.reassign(f"--{action}", "--reassignment-json-file", plan, *options), topic)

    def do_elect(self, kind, topic):
        """Requests an election for partition 0. Returns the sentences of the tool."""
        return sentences(
            self.tool(
                "org.apache.kafka.tools.LeaderElectionCommand",
                "--bootstrap-server",
                "BOOTSTRAP",
                "--election-type",
                kind,
                "--topic",
                topic,
                "--partition",
                0,
            ),
            topic,
        )

    def transactions(self, *words):
        """Runs `kafka-transactions`. Returns the rows of its table, each with the headings as keys."""
        printed = self.tool("org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", "BOOTSTRAP", *words)
        rows = [[cell.strip() for cell in line.split("\t")] for line in printed.splitlines() if "\t" in line]
        return [dict(zip(rows[0], row)) for row in rows[1:]]

    def do_transactions_list(self):
        return {row["TransactionalId"]: row["TransactionState"] for row in self.transactions("list")}

    def do_transactions_describe(self, id):
        return self.transactions("describe", "--transactional-id", id)[0]

    def do_transactions_producers(self, topic):
        return self.transactions("describe-producers", "--topic", topic, "--partition", 0)

    def do_transactions_hanging(self, topic):
        # With a timeout of 0, the tool asks the coordinator about every open transaction.
        return self.transactions("find-hanging", "--topic", topic, "--partition", 0, "--max-transaction-timeout", 0)

    def do_transactions_abort(self, topic, offset):
        return self.transactions("abort", "--topic", topic, "--partition", 0, "--start-offset", offset)

    def do_log_dirs(self, topic, broker):
        printed = self.tool(
            "org.apache.kafka.tools.LogDirsCommand",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--describe",
            "--topic-list",
            topic,
        )
        [found] = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
        dirs = found["brokers"][0]["logDirs"]
        return {"dirs": len(dirs), "has_size": sum(p["size"] for d in dirs for p in d["partitions"]) > 0}

    def do_perf(self, topic, count, size):
        printed = self.tool(
            "org.apache.kafka.tools.ProducerPerformance",
            "--topic",
            topic,
            "--num-records",
            count,
            "--record-size",
            size,
            "--throughput",
            -1,
            "--bootstrap-server",
            "BOOTSTRAP",
        )
        return {"sent": int(re.search(r"^(\d+) records sent, .*99th", printed, re.M)[1])}

    def do_produce(
        self, topic, count, seed, base, partitions, codec="none", profile="text", acks="all", idempotent=True
    ):
        lines = "".join(
            "%s\t%s\n" % tuple(part.decode() for part in record(seed, index, base, partitions, "text")[:2])
            for index in range(count)
        )
        self.tool(
            "org.apache.kafka.tools.ConsoleProducer",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--topic",
            topic,
            "--compression-codec",
            codec,
            "--reader-property",
            "parse.key=true",
            "--reader-property",
            "key.separator=\t",
            "--command-property",
            f"acks={acks}",
            "--command-property",
            f"enable.idempotence={'true' if idempotent else 'false'}",
            input=lines,
        )
        return {"acked": count}

    def consume(self, topic, partition, offset, count, wait_ms=20000, options=()):
        shown = [
            word for name in ("timestamp", "offset", "key") for word in ("--formatter-property", f"print.{name}=true")
        ]
        printed = self.tool(
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            "--bootstrap-server",
            "BOOTSTRAP",
            "--topic",
            topic,
            "--partition",
            partition,
            "--offset",
            offset,
            "--max-messages",
            count,
            "--timeout-ms",
            wait_ms,
            *shown,
            *options,
        )
        return [
            (kind, int(time_ms), int(at), key, value)
            for kind, time_ms, at, key, value in re.findall(
                r"^(\w+):(\d+)\tOffset:(\d+)\t([^\t\n]*)\t(.*)$", printed, re.M
            )
        ]

    def do_read(self, topic, partitions, dump=None):
        digests = Digests(partitions, dump)
        for partition in range(partitions):
            count = self.do_offset(topic, partition, "latest")
            for _, time_ms, at, key, value in self.consume(topic, partition, "earliest", count) if count > 0 else []:
                digests.add(partition, at, key.encode(), value.encode(), [], time_ms)
        return digests.result()

    def do_values(self, topic, isolation, last):
        """The tool cannot stop at a value, so it reads until no record has arrived for a while."""
        for wait_ms in (500, 2000, 10_000):
            found = self.consume(topic, 0, "earliest", -1, wait_ms, ["--isolation-level", isolation])
            if found and found[-1][-1] == last:
                break
        return [[at, value] for _, _, at, _, value in found]

    def do_fetch(self, topic, partition, offset):
        # For an offset out of range, the tool waits until its time-out. A record that exists gets the usual time.
        exists = self.do_offset(topic, partition, "earliest") <= offset < self.do_offset(topic, partition, "latest")
        found = self.consume(topic, partition, offset, 1) if exists else self.consume(topic, partition, offset, 1, 5000)
        if not found:
            return None
        kind, time_ms, at, _, _ = found[0]
        return {
            "offset": at,
            "time_type": {"CreateTime": "create", "LogAppendTime": "append"}[kind],
            "timestamp": time_ms,
        }


def sentences(printed, topic):
    """Returns the lines of a tool that report an outcome, without the name of the topic and the ids of brokers."""
    beginnings = ("Success", "Reassignment of", "There is no", "None of", "Valid replica", "Clearing", "The inter")
    lines = [line for line in printed.splitlines() if line.startswith(beginnings)]
    return [re.sub(r"brokers? [\d,]+", "BROKERS", line.replace(topic, "TOPIC")).strip() for line in lines]


class Refusal(Exception):
    """The output of a tool that failed."""


def kinds(installed):
    """Returns a function for each name. It returns the class, the command and the environment of the client, or raises
    Unavailable.
    """
    python = lambda module: (Client, [installed.python(), "-m", f"harness.hosts.{module}"], None)
    java = lambda kind: (
        kind,
        ["java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", installed.java(), "JavaClient"],
        None,
    )
    return {
        "confluent-kafka": lambda: python("confluent"),
        "kafka-python": lambda: python("kafka_python"),
        "aiokafka": lambda: python("aiokafka"),
        "kafka-clients": lambda: java(Client),
        "kafkajs": lambda: (
            Client,
            ["node", os.path.join(install.HOSTS, "kafkajs.js")],
            {"NODE_PATH": installed.node()},
        ),
        "kafka-go": lambda: (Client, [installed.go()], None),
        "kcat": lambda: (Client, ["python3", "-m", "harness.hosts.kcat", install.need("kcat")], None),
        "kafka-tools": lambda: java(Tools),
    }
