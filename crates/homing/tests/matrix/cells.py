"""The cells of the matrix: which program calls which server, and how it gets there."""

from dataclasses import dataclass
from itertools import product

CALLS = ("plain", "progress", "question")
WITH_TASKS = (*CALLS, "task")
ROUTES = ("stdio", "path", "proxy")
FASTMCP = ("fastmcp-stdio", "fastmcp-http")
TYPESCRIPT = ("ts-stdio", "ts-http")
NAMED_WORKER = "worker-1"


@dataclass(frozen=True)
class Program:
    name: str
    script: str
    servers: tuple[str, ...]
    routes: tuple[str, ...]
    kinds: tuple[str, ...]
    # Such a program starts again for each call, which is too slow to repeat at every stop.
    is_command: bool = False


PROGRAMS = (
    Program("python-2025", "clients.py", FASTMCP, ROUTES, CALLS),
    Program("python-2026", "clients.py", FASTMCP, ROUTES, CALLS),
    Program("fastmcp", "clients.py", FASTMCP, ROUTES, WITH_TASKS),
    Program("typescript-2025", "clients.js", TYPESCRIPT, ROUTES, WITH_TASKS),
    Program("typescript-2026", "clients.js", FASTMCP, ROUTES, CALLS),
    Program("inspector", "clients.js", TYPESCRIPT, ROUTES, ("plain", "task"), is_command=True),
    Program("a2a-jsonrpc", "clients.py", ("a2a",), ("path", "proxy"), WITH_TASKS),
    Program("a2a-rest", "clients.py", ("a2a",), ("path", "proxy"), WITH_TASKS),
    Program("grpc", "clients.py", ("grpc",), ("proxy",), CALLS),
)


@dataclass(frozen=True)
class Cell:
    program: Program
    is_by_tag: bool
    route: str
    has_rule: bool
    server: str

    def __str__(self) -> str:
        target = "tag" if self.is_by_tag else "name"
        rule = "rule" if self.has_rule else "open"
        return f"{self.program.name}/{target}/{self.route}/{rule}/{self.server}"

    def address(self, homing: list[str], gateway: str) -> str | list[str]:
        """Returns the URL or the command that the program is configured with."""
        service = f"{self.server}-rule" if self.has_rule else self.server
        peer = "tag:worker" if self.is_by_tag else f"{NAMED_WORKER}.lab"
        if self.route == "stdio":
            return [*homing, "mcp", "connect", f"{peer}/{service}", "--retry"]
        if self.route == "path":
            return f"{gateway}/@{peer}/{service}/"
        host = "worker.tag" if self.is_by_tag else peer
        return f"http://{service}.{host}.agent.internal/"


CELLS = [
    Cell(program, *choice)
    for program in PROGRAMS
    for choice in product((False, True), program.routes, (False, True), program.servers)
]
