"""The processes and the directory of a test."""

import collections
import contextlib
import os

from harness import brokers, command, hosts, install, nodes, vdisk, verdict, volumes


class Testbed(contextlib.ExitStack):
    """The owner of a test's brokers, clients and disks. It ends them in the reverse order of their starts."""

    # pytest must not collect this class.
    __test__ = False

    def __init__(self, options, directory):
        super().__init__()
        self.options = options
        self.directory = directory
        self.installed = install.Installed()
        self.names = collections.Counter()

    @property
    def binary(self):
        return command.ouzel(self.options.profile)

    def broker(self, shards=1, settings=None, kafka_settings=None):
        """Starts the broker that the command line selects. --shards overrides `shards`."""
        if self.options.bootstrap:
            return brokers.Running(self.options.bootstrap)
        if self.options.broker == "kafka":
            return self.start(brokers.Kafka(self.installed.jars(), self.mkdir("kafka"), settings=kafka_settings))
        if self.options.broker == "start":
            return self.start(brokers.Started(self.mkdir("broker")))

        shards = self.options.shards or shards
        if self.options.nodes > 1:
            return self.cluster(self.options.nodes, shards=shards, settings=settings)
        return self.ouzel(shards=shards, settings=settings)

    def ouzel(self, **arguments):
        """Starts an ouzel without peers. The arguments are those of `brokers.Ouzel`."""
        return self.start(brokers.Ouzel(self.binary, self.mkdir("broker"), **arguments))

    def cluster(self, count=3, **arguments):
        """Starts a cluster, and waits until all replicas are in sync. The arguments are those of `nodes.Cluster`."""
        return self.start(nodes.Cluster(self.binary, self.mkdir("cluster"), count, **arguments))

    def client(self, library, broker):
        """Starts the host program of a client library. It gets the address of one node, and must find the others."""
        kind, words, environment = hosts.kinds(self.installed)[library]()
        client = kind(library, words, self.mkdir(library), broker.bootstrap.rpartition(",")[2], environment)
        client.nodes = len(broker.nodes) if isinstance(broker, nodes.Cluster) else self.options.nodes
        return self.start(client)

    def disk(self, *flags):
        """Mounts a disk of `ouzel-vdisk`. Skips the test if the machine lacks a privilege for that."""
        if why := vdisk.missing():
            verdict.excuse(why)
        program = command.built("ouzel-vdisk", "ouzel-vdisk", self.options.profile)
        return self.enter_context(vdisk.Disk(program, self.mkdir("disk"), *flags))

    def volume(self, size_bytes, **arguments):
        """Mounts a `volumes.Volume`. Skips the test if the machine lacks a privilege or a feature for that."""
        try:
            return self.enter_context(volumes.Volume(self.mkdir("volume"), size_bytes, **arguments))
        except volumes.Unavailable as why:
            verdict.excuse(str(why))

    def example(self, package, name):
        """Returns the path of an example program of the workspace."""
        return command.built(package, name, self.options.profile, "example")

    def start(self, child):
        """Starts a process or a cluster, and kills it in the end."""
        self.callback(child.kill)
        child.start()
        return child

    def path(self, *parts):
        return os.path.join(self.directory, *parts)

    def mkdir(self, name):
        """Returns a new directory for data and logs."""
        self.names[name] += 1
        path = os.path.join(self.directory, f"{name}-{self.names[name]}")
        os.mkdir(path)
        return path
