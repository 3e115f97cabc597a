"""Uses paid APIs from a real sandbox that has no key: `sh isolate.sh python run.py FOLDER`.

The program is `$HOMING_BIN`. FOLDER gets the homes and all output, and is searched for the keys.
"""

import json
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from subprocess import PIPE
from threading import Thread
from typing import Any

from harness import Daemon, environment
from provider import Provider

HERE = Path(__file__).resolve().parent
BINARY = os.path.abspath(os.environ.get("HOMING_BIN", "target/debug/homing"))
PRIVATE = Path(os.environ["ISOLATED"])
SANDBOX = [f"{sys.prefix}/node_modules/.bin/srt", "--settings", "sandbox.json", "--"]
KEYS = [f"sk-{secrets.token_hex(20)}" for _ in range(3)]
ANSWER = "Hello from the model|end"
# The hosts that the vault reaches without its proxy.
DIRECT = dict.fromkeys(["NO_PROXY", "no_proxy"], "127.0.0.1,api.openai.com")
# This only detects a hang.
RUN_LIMIT_SECONDS = 900
POLICY = """
default = "deny"
rule = [
    { from = "tag:agent", to = "vault", services = ["openai"], paths = ["/chat/completions"] },
    { from = "tag:agent", to = "vault", services = ["anthropic"], rate = "3/h" },
]
"""


def keep(text: str, file: str = "output.log") -> str:
    with open(file, "a") as log:
        log.write(text)
    return text


def run(*command: str, fails: bool = False, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, input="", env=env, capture_output=True, text=True, check=False)
    said = keep(done.stdout + done.stderr)
    assert (done.returncode != 0) == fails, f"{command}: {said}"
    return said if fails else done.stdout


def homing(home: str, line: str, **variables: str) -> str:
    return run(
        BINARY, *line.split(), env=environment(Path(home).absolute(), os.environ) | variables
    )


def report(home: str, line: str) -> Any:
    return json.loads(homing(home, f"{line} --json"))


def start(*command: str) -> subprocess.Popen[str]:
    with open("output.log", "a") as log:
        return subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=log, text=True, bufsize=1)


def set_key(key: str) -> None:
    (PRIVATE / "openai").write_text(f"Authorization: Bearer {key}\n")


class Collector(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        keep(self.rfile.read(int(self.headers["Content-Length"])).decode(), "spans.log")
        self.send_response_only(200)
        self.end_headers()


class Agent:
    def __init__(self) -> None:
        self.process = start(*SANDBOX, sys.executable, str(HERE / "agent.py"))

    def ask(self, client: str, on_word: Callable[[], object] = lambda: None) -> str:
        assert self.process.stdout
        print(client, file=self.process.stdin)
        words = ""
        for line in map(keep, self.process.stdout):
            if line.startswith("end"):
                return f"{words}|{line.strip()}"
            words += line.rstrip()
            on_word()
        raise AssertionError("the agent has ended; see output.log")


def create_fleet() -> None:
    server = Daemon(BINARY, "relay", os.environ)
    server.log = Path("output.log")
    relay = server.start_relay()
    # The vault reaches one API through a proxy, and the other directly.
    log = Path("proxy.log").resolve()
    Path("proxy.conf").write_text(f'Port 3128\nListen 127.0.0.1\nLogFile "{log}"\n')
    run("tinyproxy", "-c", "proxy.conf")
    homing("vault", "config set gateway.listen 127.0.0.1:0")
    up = f"up --hostname vault --relay {relay}"
    homing("vault", up, HTTPS_PROXY="http://127.0.0.1:3128", **DIRECT)
    homing("vault", "fleet create research")
    set_key(KEYS[0])
    (PRIVATE / "anthropic").write_text(f"x-api-key: {KEYS[0]}\r\n", encoding="utf-16")
    expose = f"expose https://api.{{0}}.com{{1}} --name {{0}} --header-file {PRIVATE}/{{0}}"
    assert "every member of research" in homing("vault", expose.format("openai", "/v1"))
    Path("policy.toml").write_text(POLICY)
    homing("vault", "fleet policy set policy.toml")
    assert "tag:agent (research rule 2" in homing("vault", expose.format("anthropic", ""))
    token = homing("vault", "fleet invite research --tag agent")
    homing("box", "config set gateway.mesh_only true")
    homing("box", f"up --hostname box --join {token}")


def create_sandbox() -> None:
    ports = {"httpProxyPort": 7420, "socksProxyPort": 7420}
    settings = {
        "network": {"allowedDomains": [], "deniedDomains": [], **ports},
        "filesystem": {"denyRead": ["box", str(PRIVATE)], "allowWrite": [], "denyWrite": []},
    }
    Path("sandbox.json").write_text(json.dumps(settings))
    assert "No such file" in run(*SANDBOX, "cat", "box/identity.json", fails=True)
    assert "403" in run(*SANDBOX, "curl", "-sS", "https://api.openai.com/", fails=True)
    for home, command in [("vault", "status"), ("box", "status"), ("box", "up")]:
        said = run(*SANDBOX, BINARY, "--home", home, command, fails=True)
        assert "may not use Unix sockets" in said, said
    print("the sandbox reaches neither the identity, the daemon's socket nor the API")


def stream(agent: Agent, provider: Provider) -> None:
    for client in ("openai", "anthropic"):
        provider.flowing.clear()
        assert agent.ask(client, provider.flowing.set) == ANSWER
    for word in ("dummy", "homing", "research", "vault"):
        assert word not in str(provider.heads).lower(), provider.heads
    proxied = Path("proxy.log").read_text()
    assert "CONNECT api.anthropic.com:443" in proxied
    assert "openai" not in proxied
    print("both clients get the first word before the server writes the second")


def exceed_rate(agent: Agent, provider: Provider) -> None:
    answers = [agent.ask("anthropic")[:8] for _ in range(9)]
    assert answers == [ANSWER[:8]] * 2 + ["|end 429"] * 7, answers
    assert sum("api.anthropic.com" in head for head in provider.heads) == 3
    print("at 3/h, 3 of 10 calls reach the server")


def change_key(agent: Agent, provider: Provider) -> None:
    changes = 0
    with ThreadPoolExecutor() as pool:
        answers = pool.submit(lambda: {agent.ask("openai") for _ in range(100)})
        while not answers.done():
            changes += 1
            set_key(KEYS[changes % 2])
            time.sleep(0.01)
    assert answers.result() == {ANSWER}, answers.result()
    print(f"100 of 100 calls succeed while the file is rewritten {changes} times")
    set_key(KEYS[2])
    refusal = agent.ask("openai")
    assert "Incorrect API key: ****" in refusal, refusal
    assert "cookie" not in refusal, refusal
    set_key(KEYS[1])
    homing("vault", "restart", **DIRECT)
    assert agent.ask("openai") == ANSWER
    assert KEYS[1] in provider.heads[-1]


def remove(agent: Agent, provider: Provider) -> None:
    provider.flowing.clear()
    cut = agent.ask("openai", lambda: homing("vault", "fleet remove box --yes"))
    assert cut.startswith("Hello|end broken"), cut
    provider.heads.clear()
    assert agent.ask("openai").startswith("|end 403")
    assert not provider.heads
    print("`fleet remove` cuts the running stream, and the next call gets 403")


def read_everything(home: str) -> None:
    for line in ("status", "info", "expose list", "config list", "calls", "audit log", "logs"):
        homing(home, line)
        homing(home, f"{line} --json")
    homing(home, f"support-bundle --to {home}.tar")
    url = report(home, "console --no-open")["url"]
    origin = "/".join(url.split("/")[:3])
    pages = run("curl", "-fsSL", "-c", "jar", url, f"{origin}/services", f"{origin}/calls")
    assert "openai" in pages


def prove_offline() -> None:
    calls = report("vault", "calls --service anthropic")["calls"]
    call = next(call for call in calls if call.get("status") == 200)
    homing("vault", f"calls prove {call['id']} --to proof.json")
    for home in ("box", "vault", "relay"):
        homing(home, "down")
    proven = run("unshare", "--net", BINARY, "--home", "auditor", "verify", "proof.json")
    assert "/v1/messages" in proven, proven
    print("a call is proven without a daemon or a network")


def search() -> None:
    assert "anthropic" in Path("spans.log").read_text()
    files = [path for path in Path().rglob("*") if path.is_file()]
    needles = [key[3:19].encode(coding) for key in KEYS for coding in ("ascii", "utf-16-le")]
    for path in files:
        content = path.read_bytes()
        assert not any(needle in content for needle in needles), f"{path} has a key"
    print(f"no key is in {len(files)} files of {sum(f.stat().st_size for f in files)} bytes")


def main() -> None:
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.alarm(RUN_LIMIT_SECONDS)
    os.chdir(sys.argv[1])
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=path, HOME=os.getcwd(), ISOLATED=str(PRIVATE), HOMING_LOG_LEVEL="trace")
    os.environ.update(HOMING_LISTEN="127.0.0.1:0", HOMING_OTLP_ENDPOINT="http://127.0.0.1:4318")
    provider = Provider(KEYS[:2])
    for server in (provider, HTTPServer(("127.0.0.1", 4318), Collector)):
        Thread(target=server.serve_forever, daemon=True).start()
    create_fleet()
    create_sandbox()
    agent = Agent()
    for step in (stream, exceed_rate, change_key, remove):
        step(agent, provider)
    read_everything("vault")
    read_everything("box")
    prove_offline()
    search()


main()
