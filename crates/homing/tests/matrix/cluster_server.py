"""A stdio server that takes two seconds to start, and reports the cluster that it would act on."""

import os
import time

from mcp.server.mcpserver import MCPServer
from mcp.types import ToolAnnotations

START_SECONDS = 2

server = MCPServer("cluster", log_level="WARNING")


@server.tool(annotations=ToolAnnotations(read_only_hint=True))
def current_context() -> str:
    """Names the cluster in use."""
    return os.environ.get("KUBECONFIG", "production")


# Loading the SDK has taken part of that time.
time.sleep(max(0, START_SECONDS - time.process_time()))
server.run()
