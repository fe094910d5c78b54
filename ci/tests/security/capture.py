"""A capture of all TCP packets in this network namespace."""

import collections
import contextlib
import socket
import struct
import threading

# Constants of Linux that Python lacks.
ETH_P_ALL, SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS = 3, 33, 263, 6
ETHERNET_BYTES, IPV4, TCP = 14, b"\x08\x00", 6
BUFFER_BYTES, PACKET_BYTES_MAX = 256 << 20, 1 << 17


class Capture:
    """The packets of a `with` block. `dropped` is the number of those that the kernel had no room for."""

    def __init__(self):
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        self.socket.settimeout(0.1)
        # (addresses, source port, destination port) -> sequence number -> payload. A bridge shows a packet twice.
        self.flows, self.dropped = collections.defaultdict(dict), None
        self.ending, self.thread = threading.Event(), threading.Thread(target=self.receive, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.thread.join()
        self.socket.setblocking(False)
        with self.socket, contextlib.suppress(BlockingIOError):
            self.dropped = struct.unpack("II", self.socket.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))[1]
            while True:
                self.add(self.socket.recv(PACKET_BYTES_MAX))

    def receive(self):
        while not self.ending.is_set():
            with contextlib.suppress(TimeoutError):
                self.add(self.socket.recv(PACKET_BYTES_MAX))

    def add(self, frame):
        packet = frame[ETHERNET_BYTES:]
        if frame[12:ETHERNET_BYTES] != IPV4 or packet[9] != TCP:
            return
        segment = packet[4 * (packet[0] & 15) :]
        source, destination, sequence = struct.unpack_from(">HHI", segment)
        if payload := segment[4 * (segment[12] >> 4) :]:
            self.flows[packet[12:20], source, destination][sequence] = payload

    def ports_with(self, wanted=b""):
        """Returns the listeners' ports of the connections that have carried these bytes, also across packets."""
        return {min(ports) for (_, *ports), payloads in self.flows.items() if wanted in b"".join(payloads.values())}
