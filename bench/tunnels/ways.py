"""Sets up each tunnel from namespace A to the servers in namespace B."""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ends import ECHO, SINK
from harness import Daemon
from stage import ADDR, FIREWALLS, A, B, Stage, retry

WEB = 5003


@dataclass
class Way:
    host: str
    # Leads to the sink. The next two ports lead to the echo and to the web server.
    port: int
    # Prepares a file in B, and returns a function that copies it to A and returns the seconds.
    share: Callable[[Path], Callable[[], float]] | None = None


def targets(port: int) -> list[tuple[int, int]]:
    return list(enumerate((SINK, ECHO, WEB), port))


def agents(stage: Stage, program: str, *flags: str) -> tuple[Daemon, Daemon]:
    """Starts `agent-a` in A and `agent-b` in B, which trust each other."""
    a, b = (stage.daemon(name, program) for name in (A, B))
    ticket = b.start("--hostname", "agent-b", "--listen", f"{ADDR[B]}:0", *flags)["ticket"]
    a.start("--hostname", "agent-a", "--listen", f"{ADDR[A]}:0", "--peer", ticket, *flags)
    a.befriend(b)
    return a, b


def homing(stage: Stage, program: str, *settings: str) -> Way:
    port = stage.ports()
    settings += (f"gateway.listen=127.0.0.1:{port + 2}", "content.max_bytes=99000000000")
    flags = [word for setting in settings for word in ("--set", setting)]
    if stage.path in FIREWALLS:
        flags += ["--relay", stage.daemon(B, program).start_relay(ADDR[B], port + 1000)]
    a, b = agents(stage, program, *flags)
    b.json("expose", WEB, "--name", "web", "--http")
    for local, remote in targets(port)[:2]:
        b.json("expose", remote, "--name", f"port-{remote}", "--tcp")
        a.spawn("forward", local, f"agent-b:port-{remote}")

    def fetch(cid: str) -> float:
        began = time.monotonic()
        a.json("fetch", cid)
        seconds = time.monotonic() - began
        a.json("content", "rm", cid)
        return seconds

    return Way(
        "127.0.0.1", port, lambda file: partial(fetch, b.json("content", "add", file)["cid"])
    )


def ssh(stage: Stage, sshd: str) -> Way:
    port, key = stage.ports(), stage.dir / "ssh-key"
    stage.run(A, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    os.makedirs("/run/sshd", exist_ok=True)
    server = f"""HostKey {key}
        AuthorizedKeysFile {key}.pub
        StrictModes no
        PidFile none
        UsePAM yes
        Subsystem sftp internal-sftp"""
    client = f"""IdentityFile {key}
        Ciphers aes128-gcm@openssh.com
        StrictHostKeyChecking no
        UserKnownHostsFile /dev/null"""
    stage.start(B, sshd, "-D", "-e", "-f", stage.file("sshd", server))
    config = ["-F", stage.file("ssh", client)]
    retry(lambda: stage.run(A, "ssh", *config, ADDR[B], "true"))
    forwards = [f"-L{local}:127.0.0.1:{remote}" for local, remote in targets(port)]
    # With a terminal, both ends turn off Nagle's algorithm, which is ssh's best case.
    stage.start(A, "ssh", *config, "-tt", *forwards, ADDR[B], "sleep 86400")

    def scp(file: Path) -> float:
        began = time.monotonic()
        stage.run(A, "scp", *config, f"{ADDR[B]}:{file}", stage.dir / "copy")
        seconds = time.monotonic() - began
        (stage.dir / "copy").unlink()
        return seconds

    return Way("127.0.0.1", port, lambda file: partial(scp, file))


def certificate(stage: Stage, port: int) -> str:
    path = f"{stage.dir}/{port}.pem"
    key = ["-newkey", "ed25519", "-nodes", "-keyout", f"{path}.key"]
    stage.run(A, "openssl", "req", "-x509", *key, "-out", path, "-subj", "/CN=bench")
    return path


def haproxy(stage: Stage, program: str) -> Way:
    port = stage.ports()
    cert = certificate(stage, port)
    tls = "ssl ssl-min-ver TLSv1.3 ciphersuites TLS_AES_128_GCM_SHA256"
    for name in A, B:
        lines = ["global", "maxconn 500", "defaults", "mode tcp"]
        for local, remote in targets(port):
            near = [f"bind 127.0.0.1:{local}", f"server b {ADDR[B]}:{local} {tls} verify none"]
            far = [f"bind {ADDR[B]}:{local} {tls} crt {cert}", f"server b 127.0.0.1:{remote}"]
            lines += [f"listen port{local}", *(near if name == A else far)]
        stage.start(name, program, "-f", stage.file(f"haproxy-{name}", "\n".join([*lines, ""])))
    return Way("127.0.0.1", port)


def wireguard(stage: Stage, program: str) -> Way:
    port, inner = stage.ports(), {A: "10.214.0.1", B: "10.214.0.2"}
    keys = {name: stage.run(A, "wg", "genkey") for name in (A, B)}
    for name, peer in (A, B), (B, A):
        # Each end needs its own name, because the control sockets share a file system.
        device = f"wg{os.getpid()}{name[-1]}"
        stage.start(name, program, "-f", device)
        own = ["listen-port", port, "private-key", stage.file(device, keys[name])]
        other = ["peer", stage.run(A, "wg", "pubkey", stdin=keys[peer])]
        other += ["allowed-ips", inner[peer], "endpoint", f"{ADDR[peer]}:{port}"]
        retry(partial(stage.run, name, "wg", "set", device, *own, *other))
        stage.run(name, "ip", "addr", "add", f"{inner[name]}/24", "dev", device)
        stage.run(name, "ip", "link", "set", device, "up")
    return Way(inner[B], SINK)


def iroh(stage: Stage, program: str) -> Way:
    port = stage.ports()
    for local, remote in targets(port):
        place = stage.dir / f"iroh-{local}"
        stage.start(B, program, "host", f"{ADDR[B]}:0", f"127.0.0.1:{remote}", place)
        address = retry(partial(stage.run, A, "cat", place))
        stage.start(A, program, "open", f"{ADDR[A]}:0", f"127.0.0.1:{local}", address)
    return Way("127.0.0.1", port)


def web_server(stage: Stage) -> None:
    config = f"""daemon off; pid {stage.dir}/nginx.pid; events {{}}
        http {{
            access_log off; keepalive_requests 1000000;
            server {{ listen {WEB}; return 200 hello; }}
        }}"""
    stage.start(B, "nginx", "-e", "stderr", "-c", stage.file("nginx", config))
