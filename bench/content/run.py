#!/usr/bin/env python3
"""Compares `homing fetch` with a plain stream between two local daemons.

    bench/content/run.py --homing target/release/homing [--mib 1024] [--rounds 3]

Each round streams the file from memory, then fetches it into an empty store with verification and disk writes.
The script also checks that a killed fetch resumes and that a corrupted byte is detected.

Requires Linux and Python 3.15. The script removes everything it creates.
"""

import argparse
import hashlib
import json
import os
import socket
import statistics
import tempfile
import threading
import time

from harness import LOOPBACK, Daemon

CHUNK = 1 << 20


def daemon_in(program: str, scratch: str) -> Daemon:
    """Creates a home with room for large files."""
    daemon = Daemon(program, tempfile.mkdtemp(dir=scratch))
    daemon.env |= {**LOOPBACK, "HOMING_CONTENT_MAX_BYTES": "20000000000"}
    return daemon


def make(path: str, mib: int) -> None:
    """Writes a test file of numbered copies of one random MiB."""
    block = bytearray(os.urandom(CHUNK))
    with open(path, "wb") as file:
        for n in range(mib):
            block[:8] = n.to_bytes(8, "big")
            file.write(block)


def serve(path: str) -> int:
    """Sends the file to each client and returns the port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def loop() -> None:
        while True:
            conn, _ = listener.accept()
            with conn, open(path, "rb") as file:
                conn.sendfile(file)

    threading.Thread(target=loop, daemon=True).start()
    return listener.getsockname()[1]


def stream(port: int, size: int) -> float:
    """Returns the seconds needed to stream the file through the tunnel."""
    view, count, began = bytearray(CHUNK), 0, time.monotonic()
    with socket.create_connection(("127.0.0.1", port)) as conn:
        while n := conn.recv_into(view):
            count += n
    assert count == size, (count, size)
    return time.monotonic() - began


def digest(path: str) -> str:
    whole = hashlib.sha256()
    with open(path, "rb") as file:
        while piece := file.read(CHUNK):
            whole.update(piece)
    return whole.hexdigest()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def main() -> None:
    options = argparse.ArgumentParser()
    options.add_argument("--homing", required=True)
    options.add_argument("--mib", type=int, default=1024)
    options.add_argument("--rounds", type=int, default=3)
    options = options.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="hbc-") as scratch,
        daemon_in(options.homing, scratch) as holder,
        daemon_in(options.homing, scratch) as fetcher,
    ):
        path = os.path.join(scratch, "model.bin")
        make(path, options.mib)
        size, wanted = os.path.getsize(path), digest(path)
        ticket = holder.start("--hostname", "holder")["ticket"]
        fetcher.start("--hostname", "fetcher", "--peer", ticket)
        fetcher.befriend(holder)
        cid = holder.json("content", "add", path)["cid"]
        holder.json("expose", str(serve(path)), "--name", "bulk")
        port = free_port()
        fetcher.spawn("forward", port, "holder:bulk")
        time.sleep(2)
        bare, fetched = [], []
        for n in range(options.rounds):
            bare.append(size / stream(port, size) / 1e6)
            began = time.monotonic()
            done = fetcher.json("fetch", cid)
            fetched.append(size / (time.monotonic() - began) / 1e6)
            assert digest(done["path"]) == wanted, "the copy differs from the original"
            fetcher.json("content", "rm", cid)
            print(f"round {n + 1}: stream {bare[-1]:.0f} MB/s, fetch {fetched[-1]:.0f} MB/s", flush=True)
        print(f"{options.mib} MiB, medians of {options.rounds}: stream {statistics.median(bare):.0f} MB/s, "
              f"fetch {statistics.median(fetched):.0f} MB/s")
        ratios = [f / b for f, b in zip(fetched, bare)]
        print(f"fetch / stream: median {statistics.median(ratios):.2f}, all {' '.join(f'{r:.2f}' for r in ratios)}")

        part = fetcher.spawn("fetch", cid)
        time.sleep(size / statistics.median(fetched) / 1e6 / 2)
        fetcher.kill()
        part.wait()
        fetcher.start("--hostname", "fetcher")
        done = fetcher.until("fetch", cid)
        assert digest(done["path"]) == wanted, "the resumed copy differs from the original"
        print(f"killed half way and resumed: {done['fetched_bytes'] / size:.2f} of the file came after it")
        assert 0 < done["fetched_bytes"] < size, done

        fetcher.json("content", "rm", cid)
        held = os.path.join(holder.home, "content", cid)
        with open(held, "r+b") as file:
            file.seek(size // 2 + 5)
            byte = file.read(1)
            file.seek(size // 2 + 5)
            file.write(bytes([byte[0] ^ 4]))
        failed = fetcher.run("fetch", cid, "--json", "--timeout", "40s")
        assert failed.returncode, "a flipped byte was not noticed"
        health = [item["code"] for item in holder.json("status")["health"]]
        print(f"one byte flipped on the holder's disk: exit {failed.returncode}, "
              f"{json.loads(failed.stderr.splitlines()[-1])['code']}; the holder says {health}")
        assert "content_damaged" in health


if __name__ == "__main__":
    main()
