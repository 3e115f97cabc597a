"""Runs one replica's Python servers, and prints their ports as a line of JSON."""

import asyncio
import gc
import json
import os
import socket
import socketserver

import uvicorn

import server_a2a
import server_grpc
import server_mcp


class StdioSession(socketserver.BaseRequestHandler):
    """Serves a connection from `stdio.py` as the standard streams of a forked process."""

    def handle(self) -> None:
        os.dup2(self.request.fileno(), 0)
        os.dup2(self.request.fileno(), 1)
        server_mcp.server.run()


class StdioServer(socketserver.ForkingTCPServer):
    max_children = 128
    request_queue_size = 128


async def serve(stdio_port: int) -> None:
    grpc_server = server_grpc.server()
    ports = {"fastmcp-stdio": stdio_port, "grpc": grpc_server.add_insecure_port("127.0.0.1:0")}
    await grpc_server.start()
    applications = {"fastmcp-http": server_mcp.server.http_app(), "a2a": server_a2a.application()}
    running = []
    for name, application in applications.items():
        listener = socket.create_server(("127.0.0.1", 0))
        ports[name] = listener.getsockname()[1]
        config = uvicorn.Config(application, log_level="warning", timeout_keep_alive=600)
        running.append(uvicorn.Server(config).serve([listener]))
    print(json.dumps(ports), flush=True)
    await asyncio.gather(*running)


stdio = StdioServer(("127.0.0.1", 0), StdioSession)
# Otherwise, the collector of each forked process would copy all loaded modules.
gc.freeze()
if os.fork() == 0:
    stdio.serve_forever()
asyncio.run(serve(stdio.server_address[1]))
