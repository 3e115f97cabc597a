// Runs a function from `Request` to `Response` as an HTTP server.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { afterDecoding } from "./fetch.js";
import { HEADER_BYTES_MAX } from "./limits.js";
import type { PeerSummary } from "./models.gen.js";
import { bodyOf, headersOf, sendBody } from "./web.js";

/** The sender of a request. Unless `name` is your alias for it, that is only what it claims. */
export interface Caller extends PeerSummary {
  /** The fleet that it shares with this agent. */
  fleet: string | undefined;
  /** Its verified name in that fleet, such as `worker-3.research`. */
  member: string | undefined;
  tags: string[];
}

/** Answers a request, whose signal aborts if the caller goes away. */
export type Handler = (request: Request, caller: Caller) => Response | Promise<Response>;

/** Returns the sender of a request that came through `serve`. On any other port, it can be forged. */
export function callerOf({ headers }: Request | IncomingMessage): Caller {
  const header = (field: string) => {
    const name = `homing-peer-${field}`;
    return (headers instanceof Headers ? headers.get(name) : headers[name])?.toString() || undefined;
  };
  return {
    node_id: header("node-id") ?? "",
    address: header("address") ?? "",
    name: header("name") ?? null,
    fleet: header("fleet"),
    member: header("member"),
    tags: header("tags")?.split(",") ?? [],
  };
}

export function serverFor(handler: Handler): Server {
  // The only client is the daemon, which has its own limits and closes idle connections.
  const options = { requestTimeout: 0, keepAliveTimeout: 0, maxHeaderSize: HEADER_BYTES_MAX };
  return createServer(options, (incoming, outgoing) => {
    const gone = new AbortController();
    outgoing.on("close", () => outgoing.writableEnded || gone.abort());
    answer(handler, incoming, outgoing, gone.signal).catch((error) => {
      if (gone.signal.aborted) return;
      // The error may contain secrets, so the caller does not get it.
      console.error("homing: a request's handler failed:", error);
      if (outgoing.headersSent) outgoing.destroy();
      else outgoing.writeHead(500).end();
    });
  });
}

async function answer(
  handler: Handler,
  incoming: IncomingMessage,
  outgoing: ServerResponse,
  signal: AbortSignal,
) {
  const { method, url, headers } = incoming;
  const request = new Request(`http://${headers.host}${url}`, {
    method,
    headers: headersOf(incoming),
    body: method === "GET" || method === "HEAD" ? null : bodyOf(incoming, { keepsConnection: true }),
    duplex: "half",
    signal,
  });
  // A request's signal follows its source only while the request is referenced.
  outgoing.once("close", () => request);
  const response = await handler(request, callerOf(incoming));
  if (!(response?.headers instanceof Headers)) {
    throw new TypeError("it returned no Response; pass an Express app as createServer(app)");
  }
  // Only a fetched response has a URL. The global `fetch` decodes its body, but keeps the headers.
  const head = response.url ? afterDecoding(response.headers) : response.headers;
  outgoing.writeHead(response.status, [...head].flat());
  if (response.body && method !== "HEAD" && !signal.aborted) return sendBody(response.body, outgoing);
  outgoing.end();
  await response.body?.cancel();
}
