"""Loopback ports for brokers. A port stays reserved while its broker is down, also against the other test processes.

A process reserves a block of ports by binding an abstract Unix socket with the block's name. Such a name belongs to the
network namespace, as a port does, and the kernel releases it when the process ends.
"""

import random
import socket
import threading

BLOCK_PORTS = 128


class PortPool:
    def __init__(self):
        self.lock = threading.Lock()
        self.reservations = []
        self.unused = range(0)

    def take(self, count=1):
        """Returns the first of `count` free ports in a row."""
        with self.lock:
            while True:
                if len(self.unused) < count:
                    self.reserve(-(-count // BLOCK_PORTS))
                ports = self.unused[:count]
                self.unused = self.unused[count:]
                if all(map(is_free, ports)):
                    return ports[0]

    def reserve(self, blocks):
        """Reserves blocks in a row. They lie below the range from which the kernel takes ports for connections.
        Otherwise a connection that is made while a broker is down could get the broker's port.
        """
        with open("/proc/sys/net/ipv4/ip_local_port_range") as given:
            end = int(given.read().split()[0]) // BLOCK_PORTS

        candidates = range(end // 2, end - blocks)
        for first in random.SystemRandom().sample(candidates, len(candidates)):
            if all(map(self.claim, range(first, first + blocks))):
                self.unused = range(first * BLOCK_PORTS, (first + blocks) * BLOCK_PORTS)
                return
        raise RuntimeError("running tests have reserved all ports")

    def claim(self, block):
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0ouzel-ci-ports-{block}")
        except OSError:
            reservation.close()
            return False
        self.reservations.append(reservation)
        return True


def is_free(port):
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


free_ports = PortPool().take
