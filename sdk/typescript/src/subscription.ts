// Event streams that continue after the daemon restarts.

import { setTimeout as sleep } from "node:timers/promises";
import { type Daemon, type Exchange, type RawEvent, readEvents } from "./daemon.js";
import { HomingError, hasCode, onAbort, retry } from "./error.js";
import { RELEASE_MS_MAX, RETRY_MS_MIN } from "./limits.js";
import type { Feeds } from "./operations.gen.js";

/** Items for `for await`. The loop ends when the subscription or its client closes, or its signal aborts. */
export interface Subscription<T> extends AsyncIterableIterator<T> {
  /** Resolves once the daemon has registered the subscription. */
  readonly ready: Promise<void>;
  /** Ends the subscription, as does leaving the loop. */
  close(): void;
}

/** Turns an event into an item, or into `undefined` to skip it. */
export type Select<T> = (event: RawEvent) => T | undefined | Promise<T | undefined>;

/** Subscribes at once. Each later connection begins with an event named `reconnected`. */
export function subscribe<T>(
  daemon: Daemon,
  operation: keyof Feeds,
  input: object,
  signals: Array<AbortSignal | undefined>,
  select: Select<T>,
): Subscription<T> {
  const lifetime = new AbortController();
  const { signal } = lifetime;
  const close = () => lifetime.abort();
  for (const outer of signals) onAbort(signal, onAbort(outer, close));
  const open = () =>
    retry(
      () => daemon.open(operation, input, signal),
      (error, ms) => hasCode(error, "already_exists") && ms < RELEASE_MS_MAX,
      signal,
    );
  const first = open();
  const ready = first.then(() => {});
  // The loop reports this failure too, so nobody has to wait for `ready`.
  let refusal: unknown;
  ready.catch((error) => {
    if (!signal.aborted) refusal = error;
    close();
  });

  async function* events(exchange: Exchange): AsyncGenerator<RawEvent> {
    for (let current = exchange; ;) {
      yield* readEvents(current.response);
      await sleep(RETRY_MS_MIN, undefined, { signal });
      current = await retry(open, isTransient, signal);
      yield { name: "reconnected", text: "null" };
    }
  }

  async function* items(): AsyncGenerator<T> {
    try {
      for await (const event of events(await first)) {
        if (signal.aborted) return;
        const item = await select(event);
        if (item !== undefined) yield item;
      }
    } catch (error) {
      if (!signal.aborted || error === refusal) throw error;
    } finally {
      close();
    }
  }

  const iterator = items();
  const subscription: Subscription<T> = {
    ready,
    close,
    next: () => iterator.next(),
    return() {
      // A generator would first wait for its next item.
      close();
      return iterator.return(undefined);
    },
    [Symbol.asyncIterator]: () => subscription,
  };
  return subscription;
}

function isTransient(error: unknown): boolean {
  return error instanceof HomingError && !hasCode(error, "usage", "version_incompatible", "already_exists");
}
