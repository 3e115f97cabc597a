// Closes a server without failing a request.

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { SETTLE_MS } from "./limits.js";

/** Watches a server's connections. The result closes it, once its service has been withdrawn. */
export function prepareDrain(server: Server, limitMs: number): () => Promise<void> {
  const sockets = new Set<Socket>();
  const endless = new Set<ServerResponse>();
  server.on("connection", (socket: Socket) => sockets.add(socket.on("close", () => sockets.delete(socket))));
  server.on("request", (request, response) => {
    if (isSubscription(request)) endless.add(response.on("close", () => endless.delete(response)));
  });
  return async () => {
    const deadline = performance.now() + limitMs;
    // Only the daemon knows that no request is on its way, so it must close each connection itself.
    do {
      await sleep(SETTLE_MS);
      for (const response of endless) response.destroy();
    } while (sockets.size > 0 && performance.now() < deadline);
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => server.close(resolve));
  };
}

/** MCP's streams of notifications never finish by themselves. The caller's gateway opens them again. */
function isSubscription({ method, headers }: IncomingMessage): boolean {
  const isMcp = "mcp-protocol-version" in headers || "mcp-session-id" in headers;
  // With `Last-Event-ID`, it may be the rest of a call.
  return method === "GET"
    ? isMcp && !headers["last-event-id"]
    : headers["mcp-method"] === "subscriptions/listen";
}
