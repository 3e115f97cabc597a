// Single HTTP exchanges through the daemon's gateway, which resolves hosts and chooses replicas.

import { Agent, type IncomingMessage, request } from "node:http";
import { createConnection, type Socket } from "node:net";
import type { Daemon } from "./daemon.js";
import { failure, HomingError, hasCode, onAbort } from "./error.js";
import { HEADER_BYTES_MAX, IDLE_MS_MAX } from "./limits.js";
import { sendBody } from "./web.js";

const IDEMPOTENT = ["GET", "HEAD", "OPTIONS", "PUT", "DELETE"];

export interface Outgoing {
  method: string;
  headers: Headers;
  body: Uint8Array | ReadableStream<Uint8Array> | null;
  signal: AbortSignal | undefined;
}

export class Gateway {
  readonly #daemon: Daemon;
  // The timeout closes only idle connections, so a silent call may take as long as it likes.
  readonly #pool = new Agent({ keepAlive: true, timeout: IDLE_MS_MAX });
  #lookup: Promise<string | undefined> | undefined;

  constructor(daemon: Daemon) {
    this.#daemon = daemon;
    Object.assign(this.#pool, {
      createConnection: (_: unknown, done: (error: unknown, socket?: Socket) => void) => {
        this.#connect().then((socket) => done(null, socket), done);
      },
    });
  }

  /** Sends a request as to a proxy. The signal also ends the response's body. */
  send(url: URL, outgoing: Outgoing): Promise<IncomingMessage> {
    const { method, headers, body, signal } = outgoing;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const message = request({
        agent: this.#pool,
        method,
        path: url.origin + url.pathname + url.search,
        headers: { accept: "*/*", ...Object.fromEntries(headers), host: url.host },
        maxHeaderSize: HEADER_BYTES_MAX,
      });
      let mayRepeat = IDEMPOTENT.includes(method) && !(body instanceof ReadableStream);
      const stop = (reason: unknown) => {
        reject(reason);
        mayRepeat = false;
        message.destroy();
      };
      message.on(
        "close",
        onAbort(signal, () => stop(signal?.reason)),
      );
      message.on("response", (response) => {
        mayRepeat = false;
        resolve(response);
      });
      message.on("upgrade", (_, socket) => {
        socket.destroy();
        reject(new TypeError("fetch cannot switch protocols"));
      });
      message.on("error", (error) => {
        const wasStale = message.reusedSocket && hasCode(error, "ECONNRESET", "EPIPE");
        if (wasStale && mayRepeat) resolve(this.send(url, outgoing));
        else reject(explain(error, url));
      });
      // Node frames a body by itself only for some methods.
      if (body instanceof ReadableStream) {
        if (!headers.has("content-length")) message.setHeader("transfer-encoding", "chunked");
        sendBody(body, message).catch(stop);
      } else {
        if (body) message.setHeader("content-length", body.length).removeHeader("transfer-encoding");
        message.end(body ?? undefined);
      }
    });
  }

  /** Asks for the port each time: after a restart, another agent's gateway may have the old one. */
  async #connect(): Promise<Socket> {
    this.#lookup ??= this.#daemon
      .call("info")
      .then((info) => info.gateway?.url)
      .finally(() => {
        this.#lookup = undefined;
      });
    const url = await this.#lookup;
    if (!url) {
      const hint = "`homing doctor` says why; check the settings gateway.enabled and gateway.listen";
      throw failure("config_invalid", "fetch needs the daemon's gateway, which is off", { hint });
    }
    const { hostname, port } = new URL(url);
    return createConnection({
      host: hostname.replace(/[[\]]/g, ""),
      port: Number(port || 80),
      noDelay: true,
    });
  }
}

/** Explains the failure of a connection to the gateway. */
export function explain(cause: unknown, url: URL): HomingError {
  if (cause instanceof HomingError) return cause;
  if (hasCode(cause, "ECONNREFUSED")) {
    const hint = "the daemon must be running, and in a container it must share this program's network";
    return failure("daemon_not_running", "cannot reach the daemon's gateway", { cause, hint });
  }
  return failure("stream_broken", `the request to ${url.host} broke`, { cause });
}
