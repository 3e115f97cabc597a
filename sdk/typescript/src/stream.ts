// Byte streams to peers, over connections upgraded to `homing-stream`.

import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import type { Daemon, Exchange } from "./daemon.js";
import { failure, HomingError, hasCode } from "./error.js";
import type { PeerSummary } from "./models.gen.js";

type Callback = (error?: Error | null) => void;

const UPGRADE = { connection: "Upgrade", upgrade: "homing-stream" };

/** Bytes to and from a peer. `end()` ends one direction, and `destroy()` before it gives the peer an error. */
export class Stream extends Duplex {
  /** The ID for `stream_outcome`. */
  readonly id: number;
  /** The authenticated peer. */
  readonly peer: PeerSummary;
  readonly #daemon: Daemon;
  readonly #socket: Socket;

  constructor(daemon: Daemon, { response, socket, head }: Exchange) {
    // With `autoDestroy`, reading to the end with `for await` would also end the other direction.
    super({ autoDestroy: false });
    const header = (name: string) => response.headers[`homing-${name}`]?.toString();
    this.id = Number(header("stream-id"));
    this.peer = {
      name: header("peer-name") ?? null,
      address: header("peer-address") ?? "",
      node_id: header("peer") ?? "",
    };
    this.#daemon = daemon;
    this.#socket = socket;
    if (head?.length) this.push(head);
    socket.on("data", (chunk) => this.push(chunk) || socket.pause());
    socket.on("end", () => this.#settle());
    socket.on("error", (error) => this.#settle(error));
    const release = () => this.readableEnded && this.writableFinished && this.destroy();
    this.on("end", release).on("finish", release);
  }

  override _read(): void {
    this.#socket.resume();
  }

  override _write(chunk: Buffer, _: BufferEncoding, done: Callback): void {
    this.#socket.write(chunk, (error) => (error ? this.#settle(error).then(done) : done()));
  }

  override _final(done: Callback): void {
    // macOS refuses to shut a direction that the daemon has shut, so only reading reports failures.
    this.#socket.end(() => done());
  }

  override _destroy(error: Error | null, done: Callback): void {
    const close = () => {
      this.#socket.destroy();
      done(error);
    };
    // Closing first would look like a clean end to the peer.
    if (this.writableFinished && !error) close();
    else this.#daemon.call("abort_stream", { id: this.id }).then(close, close);
  }

  /** Ends the data, or fails and returns why. The socket's end does not show which, so the daemon is asked. */
  async #settle(socketError?: Error): Promise<Error | undefined> {
    const broken = (cause: unknown) => failure("stream_broken", "the stream broke", { cause });
    const error = await this.#daemon.call("stream_outcome", { id: this.id }).then((outcome) => {
      if (outcome.error) return new HomingError(outcome.error);
      return socketError || outcome.state === "broken" ? broken(socketError) : undefined;
    }, broken);
    if (error) this.destroy(error);
    else this.push(null);
    return error;
  }
}

/** Opens a stream to a peer. */
export async function dial(daemon: Daemon, input: object, signal?: AbortSignal): Promise<Stream> {
  const exchange = await daemon.open("connect", input, signal, UPGRADE);
  const stream = new Stream(daemon, exchange);
  const protocol = exchange.response.headers["homing-protocol"];
  if (protocol !== "sessions" && protocol !== "datagrams") return stream;
  stream.destroy();
  throw failure("usage", `the service speaks ${protocol}, which this SDK does not`, {
    hint: "reach it through `homing forward`",
  });
}

/** Accepts an incoming stream, unless its caller has given up or the daemon has stopped. */
export async function accept(daemon: Daemon, id: number): Promise<Stream | undefined> {
  try {
    return new Stream(daemon, await daemon.open("accept_stream", { id }, undefined, UPGRADE));
  } catch (error) {
    if (hasCode(error, "not_found", "stream_broken", "daemon_not_running")) return undefined;
    throw error;
  }
}
