"""The network of a run: a bridge in the namespace of the clients, and a namespace for each node."""

import itertools
import os
import subprocess

CLIENTS_IP = "10.77.0.100"
UNSHARE = ["unshare", "--net", "--mount"]


def run(*words, script=None):
    """Runs a program of the system. Returns its output."""
    done = subprocess.run(list(map(str, words)), input=script, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"`{' '.join(map(str, words))}` ended with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def create_bridge():
    # Without a MAC address of its own, a bridge takes the lowest one of its ports, which changes when a node joins.
    run(
        "ip",
        "-batch",
        "-",
        script="link set lo up\nlink add name hub address 02:00:00:00:00:01 type bridge\n"
        f"address add {CLIENTS_IP}/24 dev hub\nlink set hub up\n",
    )


class Interface:
    """A network namespace with one address on the bridge. It is mounted in `directory`, and ends with that mount."""

    def __init__(self, number, directory):
        self.ip, path = f"10.77.0.{number}", os.path.join(directory, f"network-{number}")
        # The words before a command that runs in the namespace.
        self.enter = ["nsenter", f"--net={path}"]
        open(path, "w").close()
        run("unshare", f"--net={path}", "true")
        run(
            "ip",
            "-batch",
            "-",
            script=f"link add name port{number} type veth peer name eth0 netns {path}\nlink set port{number} master hub up\n",
        )
        run(
            *self.enter,
            "ip",
            "-batch",
            "-",
            script=f"link set lo up\naddress add {self.ip}/24 dev eth0\nlink set eth0 up\n",
        )

    def limit(self, megabits):
        """Limits the rate at which the node sends to all other nodes. The queue holds 40 ms, as that of a switch may."""
        run(
            *self.enter,
            "tc",
            "-batch",
            "-",
            script=f"""qdisc add dev eth0 root handle 1: htb default 2
            class add dev eth0 parent 1: classid 1:1 htb rate 10gbit burst 1m cburst 1m quantum 65536
            class add dev eth0 parent 1: classid 1:2 htb rate {megabits}mbit burst 128k cburst 128k quantum 65536
            qdisc add dev eth0 parent 1:2 bfifo limit {max(megabits * 5000, 100_000)}
            filter add dev eth0 parent 1: protocol ip u32 match ip dst {CLIENTS_IP} flowid 1:1\n""",
        )

    def unlimit(self):
        run(*self.enter, "tc", "qdisc", "del", "dev", "eth0", "root")

    def close_connections(self, port):
        """Resets the connections that a port has accepted."""
        run(*self.enter, "ss", "--kill", "--tcp", "state", "established", f"sport = :{port}")


class Firewall:
    """Rules that hold during a `with` block. They have a table of their own, so that two cuts can overlap."""

    numbers = itertools.count()

    def __init__(self):
        self.table, self.interfaces = f"cut{next(self.numbers)}", set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for interface in self.interfaces:
            run(*interface.enter, "nft", "delete", "table", "ip", self.table)

    def block(self, node, sources, port=None, resets=False, side="dport"):
        """Drops the TCP packets that a node gets from these addresses, or only those for one port. With `resets`, the
        sender gets a reset, as from some firewalls. With the `side` "sport", the port is the sender's.
        """
        match = f"ip saddr {{ {', '.join(sources)} }} {f'tcp {side} {port}' if port else 'meta l4proto tcp'}"
        rule = f"{match} {'reject with tcp reset' if resets else 'drop'}"
        script = f"table ip {self.table} {{\nchain arriving {{\ntype filter hook input priority 0;\n{rule}\n}}\n}}\n"
        run(*node.interface.enter, "nft", "-f", "-", script=script)
        self.interfaces.add(node.interface)

    def separate(self, some, others, resets=False):
        for nodes, sources in ((some, others), (others, some)):
            for node in nodes:
                self.block(node, [source.ip for source in sources], resets=resets)
