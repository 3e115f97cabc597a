// Offers an HTTP server to peers for as long as this program holds it.

import type { Server } from "node:http";
import type { Daemon } from "./daemon.js";
import { prepareDrain } from "./drain.js";
import { failure } from "./error.js";
import { type Handler, serverFor } from "./handler.js";
import { DRAIN_MS } from "./limits.js";
import type { Feeds } from "./operations.gen.js";
import { listenPrivately } from "./private-socket.js";
import { subscribe } from "./subscription.js";

/** The options of `expose_held`, and a signal that closes the service. */
export interface ServeOptions extends Omit<Feeds["expose_held"]["input"], "name" | "target" | "mode"> {
  signal?: AbortSignal;
}

/** A service, which is offered again after the daemon restarts. */
export interface Service {
  /** Resolves when the service has ended. Rejects if it is lost, as when its name is taken in a restart. */
  readonly closed: Promise<void>;
  /** Withdraws the service, and gives running requests `drain_ms` to finish. */
  close(): Promise<void>;
}

export async function serve(
  daemon: Daemon,
  lifetime: AbortSignal,
  name: string,
  handler: Handler | Server,
  { signal, drain_ms = DRAIN_MS, ...options }: ServeOptions,
): Promise<Service> {
  const server = typeof handler === "function" ? serverFor(handler) : handler;
  if (server?.listening !== false) {
    const hint = "pass a function, or createServer(app) without calling listen()";
    throw failure("usage", "serve needs a handler, or a server that is not listening", { hint });
  }
  const drain = prepareDrain(server, drain_ms);
  const target = { kind: "unix", path: await listenPrivately(server, daemon) };
  const input = { ...options, name, mode: "http", target, drain_ms };
  const hold = subscribe(daemon, "expose_held", input, [lifetime, signal], () => undefined);
  server.once("close", hold.close);
  // The hold has no items, so this waits for its end.
  const closed = hold
    .next()
    .then(() => {})
    .finally(drain);
  await hold.ready.catch((error) => closed.then(() => Promise.reject(error)));
  return {
    closed,
    close() {
      hold.close();
      return closed;
    },
  };
}
