"""The programs that run inside the namespaces: a server, a client and a slow link."""

import collections
import contextlib
import fcntl
import json
import os
import random
import select
import socket
import statistics
import struct
import sys
import threading
import time
from collections.abc import Callable

SINK, ECHO = 5001, 5002
CHUNK = 256 * 1024
TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
TUNSETOFFLOAD, IFF_VNET_HDR = 0x400454D0, 0x4000
TCP_AND_UDP_OFFLOAD = 0x67


def count(conn: socket.socket) -> None:
    """Counts bytes up to the first that is not zero, and answers with their number."""
    total, view = 0, bytearray(CHUNK)
    while read := conn.recv_into(view):
        total += read
        if view[read - 1]:
            break
    conn.sendall(total.to_bytes(8, "big"))


def echo(conn: socket.socket) -> None:
    while said := conn.recv(64):
        conn.sendall(said)


def listen(listener: socket.socket, answer: Callable[[socket.socket], None]) -> None:
    while True:
        with listener.accept()[0] as conn:
            conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                answer(conn)
            except OSError:
                continue


def serve() -> None:
    for port, answer in (SINK, count), (ECHO, echo):
        listener = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        for _ in range(8):
            threading.Thread(target=listen, args=(listener, answer)).start()


def connect(host: str, port: int) -> socket.socket:
    conn = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    conn.connect((host, port))
    return conn


def busy_seconds() -> float:
    """Returns the time that the machine's processors have spent working."""
    with open("/proc/stat") as stat:
        user, nice, system, _, _, irq, softirq = map(int, stat.readline().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def transfer(host: str, port: int, seconds: float) -> dict[str, float]:
    with connect(host, port) as conn:
        block, sent, began, busy = bytes(CHUNK), 1, time.monotonic(), busy_seconds()
        while time.monotonic() - began < seconds:
            conn.sendall(block)
            sent += CHUNK
        conn.sendall(b"\x01")
        arrived = int.from_bytes(conn.recv(8, socket.MSG_WAITALL), "big")
    assert arrived == sent, f"{arrived} of {sent} bytes arrived"
    return {
        "Mbit/s": sent * 8 / (time.monotonic() - began) / 1e6,
        "CPU-s/GB": (busy_seconds() - busy) / sent * 1e9,
    }


def ping(conn: socket.socket) -> socket.socket:
    conn.sendall(bytes(64))
    assert conn.recv(64, socket.MSG_WAITALL) == bytes(64)
    return conn


def median_us(action: Callable[[], object], times: int, pause: float = 0) -> float:
    """Repeats an action for at most a second, and returns its median duration."""
    durations, end = [], time.perf_counter() + 1
    while len(durations) < times and (began := time.perf_counter()) < end:
        result = action()
        durations.append((time.perf_counter() - began) * 1e6)
        del result  # Closing a connection is not timed.
        if pause:
            time.sleep(pause)
    return statistics.median(durations)


def measure(host: str, port: int, seconds: float) -> None:
    """Measures a tunnel that leads from `port` to the sink, and from the next one to the echo."""
    figures = transfer(host, port, seconds)
    with connect(host, port + 1) as conn:
        figures["round trip µs"] = median_us(lambda: ping(conn), 1000)
    figures["first echo µs"] = median_us(lambda: ping(connect(host, port + 1)), 50, 0.003)
    print(json.dumps(figures))


def link(delay: float, loss: float) -> None:
    """Joins the new devices `near` and `far`, with this delay and loss in each direction."""
    ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
    for end, name in zip(ends, (b"near", b"far")):  # noqa: B905
        fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH22x", name, IFF_TUN_NO_PI | IFF_VNET_HDR))
        # Batches keep this program from being the bottleneck, but loss must hit single packets.
        # Linux before 6.2 cannot batch UDP, and then TCP gets no advantage either.
        if not loss:
            with contextlib.suppress(OSError):
                fcntl.ioctl(end, TUNSETOFFLOAD, TCP_AND_UDP_OFFLOAD)
    queue: collections.deque[tuple[float, int, bytes]] = collections.deque()
    dice = random.Random(1)
    while True:
        wait = max(0, queue[0][0] - time.monotonic()) if queue else None
        try:
            for end in select.select(ends, [], [], wait)[0]:
                packet = os.read(end, 66000)
                if dice.random() >= loss:
                    queue.append((time.monotonic() + delay, sum(ends) - end, packet))
            while queue and queue[0][0] <= time.monotonic():
                os.write(*queue.popleft()[1:])
        except OSError:
            time.sleep(0.01)  # A device is not up yet.


if __name__ == "__main__":
    role, *args = sys.argv[1:]
    if role == "serve":
        serve()
    elif role == "link":
        link(float(args[0]), float(args[1]))
    else:
        measure(args[0], int(args[1]), float(args[2]))
