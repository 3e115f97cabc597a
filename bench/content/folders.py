#!/usr/bin/env python3
"""Measures folders in a fleet on one machine.

    bench/content/folders.py --homing PROGRAM speed [--rounds 3]   # beside rsync over ssh, then sync
    bench/content/folders.py --homing PROGRAM crowd                # twenty readers at once
    bench/content/folders.py --homing PROGRAM trainer --model DIR  # killed eleven times

`speed` needs `rsync`, `ssh` and `sshd`. Requires Linux. The script removes everything it creates.
"""

import argparse
import contextlib
import os
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import Daemon
from run import daemon_in, free_port, make

QUIET = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


class Fleet:
    """A relay, an administrator, and members that have never been linked."""

    def __init__(self, program: str, scratch: Path, cleanup: contextlib.ExitStack) -> None:
        self.program = program
        self.scratch = scratch
        self.cleanup = cleanup
        self.admin = self.new_home()
        self.admin.start("--hostname", "laptop", "--relay", self.new_home().start_relay())
        self.admin.until("fleet", "create", "research")

    def new_home(self) -> Daemon:
        return self.cleanup.enter_context(daemon_in(self.program, str(self.scratch)))

    def member(self, name: str, tag: str, key: Path | None = None) -> Daemon:
        token = self.scratch / f"{tag}.token"
        if not token.exists():
            token.write_text(self.admin.json("fleet", "invite", "research", "--tag", tag)["token"])
        daemon = self.new_home()
        if key:
            shutil.copy(key, daemon.home)
        daemon.start("--hostname", name, "--join", token)
        return daemon


def served_bytes(daemon: Daemon) -> int:
    lines = daemon.run("metrics").stdout.splitlines()
    return next(int(it.split()[1]) for it in lines if it.startswith("homing_content_served_bytes"))


def peak_mb(daemon: Daemon) -> float:
    status = Path(f"/proc/{daemon.process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) * 1024 / 1e6


def is_same(expected: Path, found: Path) -> bool:
    return subprocess.run(["diff", "-rq", expected, found], check=False, **QUIET).returncode == 0


def seconds(work: Callable[[], object]) -> float:
    os.sync()
    began = time.monotonic()
    work()
    return time.monotonic() - began


@contextlib.contextmanager
def ssh_server(scratch: Path) -> Iterator[str]:
    """Runs sshd on loopback, and yields the command that connects to it."""
    key = scratch / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    port = free_port()
    options = [f"ListenAddress=127.0.0.1:{port}", f"AuthorizedKeysFile={key}.pub", "StrictModes=no"]
    program = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin") or "sshd"
    command = [program, "-D", "-f", "/dev/null", "-h", key, "-oPidFile=none"]
    server = subprocess.Popen([*command, *(f"-o{option}" for option in options)])
    time.sleep(1)
    try:
        unchecked = "-oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null -oLogLevel=error"
        yield f"ssh -F /dev/null -p {port} -i {key} {unchecked}"
    finally:
        server.kill()


def compare(fleet: Fleet, ssh: str, folder: Path, changed: Path, rounds: int) -> None:
    publisher = fleet.member(f"{folder.name}-publisher", "gpu")
    publishing = seconds(lambda: publisher.json("publish", "model", "--file", str(folder)))
    out = fleet.scratch / "out"
    fetch = ["fetch", f"{folder.name}-publisher/model", "-o", str(out)]
    times: list[tuple[float, float]] = []
    for number in range(rounds):
        copy = f"rsync -a -e '{ssh}' 127.0.0.1:{folder}/ {out} && sync"
        rsync = seconds(lambda copy=copy: subprocess.run(copy, shell=True, check=True))
        shutil.rmtree(out)
        reader = fleet.member(f"{folder.name}-reader-{number}", "worker")
        publisher.until("ping", f"{folder.name}-reader-{number}", "-c", "1")
        times.append((seconds(lambda reader=reader: reader.json(*fetch)), rsync))
        assert is_same(folder, out)
        print(f"  homing {times[-1][0]:.2f} s, rsync {rsync:.2f} s, {peak_mb(reader):.0f} MB")
        if number == rounds - 1:
            changed.write_bytes(os.urandom(changed.stat().st_size))
            publisher.json("publish", "model", "--file", str(folder))
            again = reader.json(*fetch)["fetched_bytes"]
            assert is_same(folder, out)
            print(f"  after a change to {changed.stat().st_size} bytes, {again} travelled")
        reader.kill()
        shutil.rmtree(reader.home)
        shutil.rmtree(out)
    ratio = statistics.median(ours / theirs for ours, theirs in times)
    print(f"{folder.name}: {ratio:.2f} of rsync's time; ", end="")
    print(f"published in {publishing:.1f} s, with {peak_mb(publisher):.0f} MB", flush=True)


def speed(fleet: Fleet, options: argparse.Namespace) -> None:
    large = fleet.scratch / "large"
    large.mkdir()
    for shard in range(4):
        make(str(large / f"shard-{shard}"), 512)
    (large / "state").write_bytes(os.urandom(1_000_000))
    small = fleet.scratch / "small"
    sizes = random.Random(1)
    for number in range(20_000):
        (small / str(number % 100)).mkdir(parents=True, exist_ok=True)
        (small / str(number % 100) / str(number)).write_bytes(os.urandom(sizes.randrange(8_192)))
    with ssh_server(fleet.scratch) as ssh:
        compare(fleet, ssh, small, small / "50" / "9950", options.rounds)
        compare(fleet, ssh, large, large / "state", options.rounds)


def crowd(fleet: Fleet, _: argparse.Namespace) -> None:
    folder = fleet.scratch / "model"
    folder.mkdir()
    make(str(folder / "weights"), 191)
    publisher = fleet.member("trainer", "gpu")
    size = (folder / "weights").stat().st_size
    publisher.json("publish", "model", "--file", str(folder))
    readers = [fleet.member(f"reader-{number}", "worker") for number in range(20)]
    began = time.monotonic()
    fetches = [it.spawn("fetch", "trainer.research/model", "-o", it.home / "out") for it in readers]
    failed = sum(fetch.wait() != 0 for fetch in fetches)
    took = time.monotonic() - began
    assert all(is_same(folder, Path(reader.home, "out")) for reader in readers), failed
    others = sum(served_bytes(reader) for reader in readers) / size
    print(f"20 readers in {took:.1f} s; the publisher sent {served_bytes(publisher) / size:.2f} ", end="")
    print(f"copies, and the readers {others:.2f}")


def trainer(fleet: Fleet, options: argparse.Namespace) -> None:
    stores = [fleet.member(f"store-{number}", "store") for number in range(2)]
    host = fleet.member("trainer", "gpu")
    key = Path(shutil.copy(Path(host.home, "identity.json"), fleet.scratch))
    delays = random.Random(1)

    def save(step: int) -> subprocess.Popen[bytes]:
        folder = fleet.scratch / f"step-{step}"
        folder.mkdir()
        for entry in Path(options.model).resolve().iterdir():
            (folder / entry.name).symlink_to(entry)
        make(str(folder / "optimizer"), 40)
        publish = ["publish", "model", "--file", str(folder), "--keepers", "tag:store", "--wait"]
        return host.spawn(*publish)

    while save(0).wait():
        shutil.rmtree(fleet.scratch / "step-0")
    kept = 0
    for step in range(1, 12):
        publishing = save(step)
        time.sleep(delays.uniform(0, 1.5))
        host.kill()
        is_acknowledged = publishing.wait() == 0
        began = time.monotonic()
        host = fleet.member("trainer", "gpu", key)
        out = Path(host.home, "out")
        host.json("fetch", "model", "-o", str(out))
        took = time.monotonic() - began
        # A version can be signed and kept just before its acknowledgement is lost.
        if is_acknowledged or is_same(fleet.scratch / f"step-{step}", out):
            kept = step
        assert is_same(fleet.scratch / f"step-{kept}", out)
        print(f"step {step}: acknowledged: {is_acknowledged}; resumed from {kept} in {took:.1f} s")
    print("the keepers use", [store.json("content", "list")["used_bytes"] for store in stores])


def main() -> None:
    modes = {"speed": speed, "crowd": crowd, "trainer": trainer}
    parser = argparse.ArgumentParser()
    parser.add_argument("mode", choices=modes)
    parser.add_argument("--homing", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--model", help="a folder, such as a Hugging Face snapshot")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hbf-") as scratch, contextlib.ExitStack() as cleanup:
        modes[options.mode](Fleet(options.homing, Path(scratch), cleanup), options)


if __name__ == "__main__":
    main()
