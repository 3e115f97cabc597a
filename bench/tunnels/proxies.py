"""Sets up pairs of HTTP proxies that do the same job, from namespace A to the servers in B.

Each pair authenticates both sides, applies a rule to every request, and logs it on both sides.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from loads import ANSWER, EVENTS, MODEL
from stage import ADDR, A, B, Stage, retry
from ways import WEB, certificate

POLICY = """default = "deny"

[[rule]]
from = "*"
to = "*"
services = ["web", "events", "model"]
methods = ["POST"]

[[rule]]
from = "*"
to = "*"
services = ["mcp"]
tools = ["add"]
"""


@dataclass
class Pair:
    # Its port in A, and what comes before a service's name in the path.
    port: int
    prefix: str
    pids: list[int]

    def processor_seconds(self) -> float:
        # This is how clock_getcpuclockid(3) makes a clock's ID on Linux.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)


def nginx_process(stage: Stage, where: str, name: str, http: str) -> int:
    config = f"""user root; daemon off; master_process off; pid {stage.dir}/{name}.pid;
        events {{ worker_connections 4096; }}
        http {{ keepalive_requests 10000000; client_max_body_size 0; {http} }}"""
    return stage.start(where, "nginx", "-e", "stderr", "-c", stage.file(name, config))


def origin(stage: Stage) -> None:
    """Starts a server that reads each whole request before it answers, which `mirror` forces."""
    http = f"""access_log off; client_body_buffer_size 2m; default_type application/json;
        server {{
            listen 127.0.0.1:{WEB};
            location / {{ mirror /discard; empty_gif; error_page 405 = @answer; }}
            location = /discard {{ return 204; }}
            location @answer {{ return 200 '{ANSWER}'; }}
        }}"""
    nginx_process(stage, B, "origin", http)


def homing(stage: Stage, program: str, *settings: str) -> Pair:
    port = stage.ports()
    flags = [
        word for it in (*settings, f"gateway.listen=127.0.0.1:{port}") for word in ("--set", it)
    ]
    a, b = (stage.daemon(name, program) for name in (A, B))
    a.start("--hostname", "a", "--listen", f"{ADDR[A]}:0", *flags)
    a.json("fleet", "create", "bench")
    a.json("fleet", "policy", "set", stage.file("policy.toml", POLICY))
    token = stage.file(f"token-{port}", a.run("fleet", "invite", "bench").stdout)
    token.chmod(0o600)
    b.start("--hostname", "b", "--listen", f"{ADDR[B]}:0", "--join", token, *flags)
    b.json("expose", WEB, "--name", "web", "--http")
    b.json("expose", EVENTS, "--name", "events", "--http")
    b.json("expose", MODEL, "--name", "model", "--http")
    b.json("mcp", "expose", "--url", f"http://127.0.0.1:{WEB}/mcp")
    return working(stage, Pair(port, "/@b/", [a.process.pid, b.process.pid]))


def haproxy(stage: Stage) -> Pair:
    port = stage.ports()
    cert = certificate(stage, port)
    tls = f"ssl crt {cert} ca-file {cert} verify required"
    common = """global
            maxconn 1500
            log stdout format raw local0
        defaults
            mode http
            log global
            option httplog
            option http-no-delay
            http-reuse always
            timeout connect 5s
            timeout client 60s
            timeout server 60s
        listen entry"""
    sections = {
        A: f"""bind 127.0.0.1:{port}
            server b {ADDR[B]}:{port} {tls}""",
        B: f"""bind {ADDR[B]}:{port} {tls}
            http-request deny unless METH_POST
            use_backend events if {{ path_beg /events }}
            use_backend model if {{ path_beg /model }}
            server web 127.0.0.1:{WEB}
        backend events
            server events 127.0.0.1:{EVENTS}
        backend model
            server model 127.0.0.1:{MODEL}""",
    }
    files = {it: stage.file(f"haproxy-{it}", f"{common}\n{sections[it]}\n") for it in (B, A)}
    pids = [stage.start(it, "haproxy", "-f", files[it]) for it in files]
    return working(stage, Pair(port, "/", pids))


def nginx(stage: Stage) -> Pair:
    port = stage.ports()
    cert = certificate(stage, port)
    kept = "keepalive 512; keepalive_requests 10000000;"
    common = f"""proxy_http_version 1.1; proxy_set_header Connection "";
        proxy_buffering off; proxy_request_buffering off; client_body_buffer_size 128k;
        access_log {stage.dir}/access.log combined buffer=64k;"""
    far = f"""upstream web {{ server 127.0.0.1:{WEB}; {kept} }}
        upstream events {{ server 127.0.0.1:{EVENTS}; {kept} }}
        upstream model {{ server 127.0.0.1:{MODEL}; {kept} }}
        server {{
            listen {ADDR[B]}:{port} ssl; ssl_protocols TLSv1.3;
            ssl_certificate {cert}; ssl_certificate_key {cert}.key;
            ssl_client_certificate {cert}; ssl_verify_client on;
            location / {{ limit_except POST {{ deny all; }} proxy_pass http://web; }}
            location /events {{ limit_except POST {{ deny all; }} proxy_pass http://events; }}
            location /model {{ limit_except POST {{ deny all; }} proxy_pass http://model; }}
        }}"""
    near = f"""upstream b {{ server {ADDR[B]}:{port}; {kept} }}
        server {{
            listen 127.0.0.1:{port}; proxy_ssl_protocols TLSv1.3;
            proxy_ssl_certificate {cert}; proxy_ssl_certificate_key {cert}.key;
            location / {{ proxy_pass https://b; }}
        }}"""
    ends = {B: far, A: near}
    pids = [nginx_process(stage, it, f"nginx-{it}", common + ends[it]) for it in ends]
    return working(stage, Pair(port, "/", pids))


def working(stage: Stage, pair: Pair) -> Pair:
    """Waits until a request passes, and checks that the rule refuses another."""
    url = f"http://127.0.0.1:{pair.port}{pair.prefix}web/"
    retry(partial(stage.run, A, "curl", "-fsS", "-d", "{}", url))
    status = stage.run(A, "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", url)
    assert status == "403", f"GET {url} was answered with {status}"
    return pair


PEERS: dict[str, Callable[[Stage], Pair]] = {"haproxy": haproxy, "nginx": nginx}
