// The object through which a program acts as an agent.

import { setMaxListeners } from "node:events";
import type { Server } from "node:http";
import { resolve } from "node:path";
import type { Daemon } from "./daemon.js";
import { refuseOptions } from "./error.js";
import { createFetch, type Fetch } from "./fetch.js";
import { Gateway } from "./gateway.js";
import { checkLimits } from "./grants.js";
import type { Handler } from "./handler.js";
import { eventText, type Message, newMessages } from "./messages.js";
import type { ApproveRequest, Event, Info, PeerSummary, Published, Sent } from "./models.gen.js";
import type { Feeds, Operations } from "./operations.gen.js";
import { type ServeOptions, type Service, serve } from "./serve.js";
import { callWithPath } from "./sidecar.js";
import { accept, dial, type Stream } from "./stream.js";
import { type Select, type Subscription, subscribe } from "./subscription.js";

export interface CallOptions<Name extends keyof Operations> {
  signal?: AbortSignal;
  /** Receives the progress of a long operation, such as `fetch_content`. */
  onProgress?: (progress: Operations[Name] extends { progress: infer Progress } ? Progress : never) => void;
}

export interface DialOptions {
  /** Cancels the attempt, but not an open stream. */
  signal?: AbortSignal;
  timeout_ms?: number;
}

export interface FollowOptions {
  /** Ends the subscription. */
  signal?: AbortSignal;
}

export interface SendOptions {
  signal?: AbortSignal;
  /** How long the daemon tries to deliver the message; by default 7 days. */
  lifetime_ms?: number;
}

/** A name, an address, a node ID or `tag:TAG`, or an object such as `message.from`. */
export type Recipient = string | { node_id: string };

/** An input may be left out if all of its properties may. */
type Arguments<Input, Options> =
  Record<never, never> extends Input ? [input?: Input, options?: Options] : [input: Input, options?: Options];

/** Acts as the agent of one daemon, also after that daemon restarts. */
export class Client {
  /** This agent, at the time of connecting. */
  readonly self: PeerSummary;
  /** The standard `fetch`, which also reaches `http://SERVICE.PEER.agent.internal/`. It needs no `this`. */
  readonly fetch: Fetch;
  readonly #daemon: Daemon;
  readonly #lifetime = new AbortController();
  readonly #services = new Set<Promise<void>>();

  constructor(daemon: Daemon, { name, address, node_id }: Info) {
    this.self = { name, address, node_id };
    this.fetch = createFetch(new Gateway(daemon));
    this.#daemon = daemon;
    setMaxListeners(0, this.#lifetime.signal);
  }

  /** Runs an operation of the local API. The input holds its parameters and the properties of its body. */
  async api<Name extends keyof Operations>(
    operation: Name,
    ...[input, options]: Arguments<Operations[Name]["input"], CallOptions<Name>>
  ): Promise<Operations[Name]["result"]> {
    const { signal, onProgress, ...others } = options ?? {};
    refuseOptions(others);
    if (input && (operation === "approve" || operation === "handshake")) {
      checkLimits(input as ApproveRequest);
    }
    return callWithPath(this.#daemon, operation, input, signal, onProgress);
  }

  /** Subscribes to an operation that lasts. Before the event `reconnected`, others may have been lost. */
  follow<Name extends keyof Feeds>(
    operation: Name,
    ...[input, options]: Arguments<Feeds[Name]["input"], FollowOptions>
  ): Subscription<Feeds[Name]["event"] | { name: "reconnected"; data: null }> {
    return this.#subscribe(operation, { ...input, ...options }, ({ name, text }) => ({
      name,
      data: JSON.parse(text),
    }));
  }

  /** Offers a handler, or a server of `node:http` that is not yet listening, as an HTTP service. */
  async serve(name: string, handler: Handler | Server, options: ServeOptions = {}): Promise<Service> {
    const service = await serve(this.#daemon, this.#lifetime.signal, name, handler, options);
    const closed = service.closed.finally(() => this.#services.delete(closed));
    this.#services.add(closed);
    return { ...service, closed };
  }

  /** Opens a stream to a service. The peer is a name, an address, a node ID or `tag:TAG`. */
  dial(peer: string, service: string | number, { signal, ...options }: DialOptions = {}): Promise<Stream> {
    return dial(this.#daemon, { ...options, peer, service }, signal);
  }

  /** Offers a service of raw bytes, and yields its streams. A caller waits at most 10 s for the loop. */
  listen(service: string, options: FollowOptions & { group?: string } = {}): Subscription<Stream> {
    return this.#subscribe("listen", { ...options, service }, ({ name, text }) =>
      name === "stream" ? accept(this.#daemon, JSON.parse(text).id) : undefined,
    );
  }

  /** Sends a string as text, and any other value as JSON. It resolves once the message is on the local disk. */
  send(peer: string, body: unknown, options?: { signal?: AbortSignal; lifetime_ms?: number }): Promise<Sent>;
  /** Also takes an object as the peer, such as `message.from`. */
  send(peer: Recipient, body: unknown, options?: SendOptions): Promise<Sent>;
  send(peer: Recipient, body: unknown, options: SendOptions = {}): Promise<Sent> {
    return this.#send(peer, typeof body === "string" ? { text: body } : { json: body }, options);
  }

  /** Sends a file, which must stay unchanged until it is delivered. The path may be relative. */
  async sendFile(peer: Recipient, path: string, options: SendOptions = {}): Promise<Sent> {
    return this.#send(peer, { file: resolve(path) }, options);
  }

  /** Sends an event to the topic's subscribers. Like `send`, it takes a string or any other value. */
  async publish(topic: string, body: unknown, options: { signal?: AbortSignal } = {}): Promise<Published> {
    return this.api("publish", { topic, text: eventText(body) }, options);
  }

  /** Yields the unacknowledged messages and then new ones, or else the events of a `topic`. */
  inbox(options: FollowOptions & { from?: string; topic?: string } = {}): Subscription<Message> {
    const operation = options.topic === undefined ? "follow_inbox" : "follow_topic";
    return this.#subscribe(operation, options, newMessages(this.#daemon));
  }

  /** Yields the daemon's events. One of the kind `lagged` reports that some were missed. */
  events(options: FollowOptions = {}): Subscription<Event> {
    return this.#subscribe("events", options, ({ name, text }): Event => {
      if (name !== "reconnected") return JSON.parse(text);
      return {
        schema: "homing.event/v1",
        at: new Date().toISOString(),
        kind: "lagged",
        message: "the daemon restarted",
      };
    });
  }

  /** Ends the client's subscriptions and services. Open streams and the daemon continue. */
  async close(): Promise<void> {
    this.#lifetime.abort();
    await Promise.allSettled(this.#services);
  }

  #send(to: Recipient, body: object, { signal, ...options }: SendOptions): Promise<Sent> {
    const peer = typeof to === "string" ? to : to?.node_id;
    return this.api("send_message", { ...options, ...body, peer }, { signal });
  }

  #subscribe<T, Input extends FollowOptions>(
    operation: keyof Feeds,
    { signal, ...input }: Input,
    select: Select<T>,
  ): Subscription<T> {
    return subscribe(this.#daemon, operation, input, [this.#lifetime.signal, signal], select);
  }
}
