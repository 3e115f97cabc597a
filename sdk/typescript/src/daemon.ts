// Requests to the daemon's local API, each on a connection of its own.

import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { createConnection, type Socket } from "node:net";
import { text } from "node:stream/consumers";
import { failure, HomingError, hasCode, onAbort, parseError, retry } from "./error.js";
import { stringify } from "./json.js";
import { BUSY_MS_MAX, REFUSED_MS_MAX, SOCKET_PATH_BYTES_MAX } from "./limits.js";
import { type Operations, routes } from "./operations.gen.js";

type Route = readonly [method: string, path: string, query?: readonly string[]];

/** A server-sent event, whose data is still text. */
export interface RawEvent {
  name: string;
  text: string;
}

/** A response. After an upgrade, `head` has the bytes that were read with it. */
export interface Exchange {
  response: IncomingMessage;
  socket: Socket;
  head?: Buffer;
}

export class Daemon {
  readonly #progress = { connectedAt: 0 };

  constructor(readonly socketPath: string) {}

  /** Runs an operation to its result. */
  async call<Name extends keyof Operations>(
    operation: Name,
    input: object = {},
    signal?: AbortSignal,
    onProgress?: (progress: never) => void,
  ): Promise<Operations[Name]["result"]> {
    const { response } = await this.open(operation, input, signal);
    const type = response.headers["content-type"] ?? "";
    if (!type.startsWith("text/event-stream")) {
      const body = await text(response).catch((error) => fail(error, signal));
      return type.startsWith("text/plain") ? body : JSON.parse(body);
    }
    for await (const event of readEvents(response)) {
      if (event.name === "done") return JSON.parse(event.text);
      if (event.name === "error") throw new HomingError(JSON.parse(event.text));
      if (event.name === "progress") onProgress?.(JSON.parse(event.text) as never);
    }
    return fail("it closed the connection", signal);
  }

  /** Sends a request and checks its response. The signal also ends the body, but no upgraded connection. */
  async open(
    operation: keyof typeof routes,
    input: object,
    signal?: AbortSignal,
    headers = {},
  ): Promise<Exchange> {
    const { method, path, body } = encode(operation, input);
    const socket = await this.#connect(signal);
    const exchange = await new Promise<Exchange>((resolve, reject) => {
      const outgoing = request({
        method,
        path,
        headers: { host: "homing", "content-type": "application/json", ...headers },
        createConnection: () => socket,
      });
      outgoing.on("error", reject).on("response", (response) => resolve({ response, socket }));
      const detach = onAbort(signal, () => outgoing.destroy());
      socket.on("close", detach);
      outgoing.on("upgrade", (response, _, head) => {
        detach();
        resolve({ response, socket, head });
      });
      outgoing.end(body);
    }).catch((error) => fail(error, signal));
    const { response } = exchange;
    if (response.headers["homing-api"] !== "1") {
      socket.destroy();
      throw failure("version_incompatible", `${this.socketPath} does not speak version 1 of the local API`, {
        hint: "use the SDK of the daemon's release",
      });
    }
    if (Number(response.statusCode) < 400) return exchange;
    const problem = await text(response).catch((error) => fail(error, signal));
    socket.destroy();
    throw parseError(problem) ?? failure("internal", `the daemon answered ${response.statusCode}`);
  }

  async #connect(signal?: AbortSignal): Promise<Socket> {
    if (Buffer.byteLength(this.socketPath) > SOCKET_PATH_BYTES_MAX) {
      throw failure("config_invalid", `the path ${this.socketPath} exceeds ${SOCKET_PATH_BYTES_MAX} bytes`, {
        hint: "use a shorter home, or set HOMING_SOCKET",
      });
    }
    return connectUnix(this.socketPath, signal, this.#progress).catch((error) => fail(error, signal));
  }
}

/** Connects to a Unix socket, waiting while its backlog is full. */
export function connectUnix(
  path: string,
  signal?: AbortSignal,
  progress = { connectedAt: 0 },
): Promise<Socket> {
  const attempt = async () => {
    const socket = createConnection({ path, allowHalfOpen: true });
    await once(socket, "connect");
    progress.connectedAt = performance.now();
    return socket;
  };
  const isBusy = (error: unknown, ms: number) => {
    if (process.platform !== "darwin") return hasCode(error, "EAGAIN");
    // macOS reports a full backlog like a dead socket. Only the first lets others through meanwhile.
    return (
      hasCode(error, "ECONNREFUSED") &&
      Math.min(ms, performance.now() - progress.connectedAt) < REFUSED_MS_MAX
    );
  };
  return retry(attempt, (error, ms) => isBusy(error, ms) && ms < BUSY_MS_MAX, signal);
}

/** Yields a response's events until its connection ends, in whatever way. */
export async function* readEvents(response: IncomingMessage): AsyncGenerator<RawEvent> {
  let rest = "";
  let name = "";
  try {
    for await (const chunk of response.setEncoding("utf8") as AsyncIterable<string>) {
      const lines = chunk.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const line of lines) {
        if (line.startsWith("event:")) name = line.slice("event:".length).trim();
        if (line.startsWith("data:")) yield { name, text: line.slice("data:".length) };
      }
    }
  } catch {
    // The caller knows whether it expected more.
  }
}

/** Divides the input among the path, the query and the body. The daemon refuses what it does not know. */
function encode(operation: keyof typeof routes, input: object) {
  if (!Object.hasOwn(routes, operation)) {
    throw failure("usage", `unknown operation \`${operation}\``, { hint: "homing schema --openapi" });
  }
  const [method, template, inQuery]: Route = routes[operation];
  const values = new Map(Object.entries(input));
  const path = template.replace(/{(\w+)}/g, (_, name: string) => {
    const value = values.get(name) ?? "";
    if (value === "") throw failure("usage", `\`${operation}\` needs \`${name}\``);
    values.delete(name);
    return encodeURIComponent(value);
  });
  const query: string[] = [];
  for (const name of inQuery ?? [...values.keys()]) {
    const value = values.get(name);
    if (value != null) query.push(`${encodeURIComponent(name)}=${encodeURIComponent(value)}`);
    values.delete(name);
  }
  const body = inQuery && stringify(Object.fromEntries(values));
  return { method, path: query.length ? `${path}?${query.join("&")}` : path, body };
}

/** Explains a failure to exchange bytes with the daemon. */
function fail(cause: unknown, signal?: AbortSignal): never {
  signal?.throwIfAborted();
  if (hasCode(cause, "EACCES", "EPERM")) {
    const hint = "run as the user who started the daemon, or set HOMING_HOME";
    throw failure("permission_denied", "the daemon's socket belongs to another user", { cause, hint });
  }
  if (hasCode(cause, "EMFILE")) {
    const hint = "close some connections, or raise the limit with ulimit -n";
    throw failure("limit_reached", "this process has too many open files", { cause, hint });
  }
  if (hasCode(cause, "EAGAIN")) {
    throw failure("timeout", "the daemon accepts no connections", { cause, hint: "homing doctor" });
  }
  throw failure("daemon_not_running", "the daemon is not running", {
    cause,
    hint: "run `homing up`, or call start()",
  });
}
