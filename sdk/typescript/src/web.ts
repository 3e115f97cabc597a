// Converts between the messages of `node:http` and those of `fetch`.

import type { IncomingMessage, OutgoingMessage } from "node:http";
import type { Readable } from "node:stream";

export function headersOf({ rawHeaders }: IncomingMessage): Headers {
  const headers = new Headers();
  for (let at = 0; at < rawHeaders.length; at += 2)
    headers.append(rawHeaders[at] ?? "", rawHeaders[at + 1] ?? "");
  return headers;
}

interface BodyOptions {
  /** Replaces the source's errors. */
  explain?: (error: unknown) => unknown;
  /** Makes a cancellation skip the rest, so that the connection can still carry a response. */
  keepsConnection?: boolean;
}

/** Works like `Readable.toWeb`, which can throw after a cancellation. */
export function bodyOf(
  source: Readable,
  { explain = (error) => error, keepsConnection }: BodyOptions,
): ReadableStream<Uint8Array> {
  const chunks = source[Symbol.asyncIterator]();
  const skip = async () => {
    for await (const _ of chunks);
  };
  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        const { done, value } = await chunks.next().catch((error) => Promise.reject(explain(error)));
        if (done) controller.close();
        else controller.enqueue(new Uint8Array(value));
      },
      cancel: () => void (keepsConnection ? skip().catch(() => {}) : source.destroy()),
    },
    // A server discards the body of a request only if nothing has begun to read it.
    { highWaterMark: 0 },
  );
}

/** Sends a body as fast as it is read, and cancels it if the connection closes. */
export async function sendBody(body: ReadableStream<Uint8Array>, message: OutgoingMessage): Promise<void> {
  const reader = body.getReader();
  let resume = () => {};
  message.on("drain", () => resume());
  message.on("close", () => {
    reader.cancel().catch(() => {});
    resume();
  });
  // The first chunk of an event stream may be far off, so the headers go first. By itself,
  // Node's `flushHeaders` would encode their bytes as UTF-8 a second time.
  message.write("", "latin1");
  message.flushHeaders();
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    if (message.destroyed) return reader.cancel();
    if (message.write(chunk.value)) continue;
    await new Promise<void>((resolve) => {
      resume = resolve;
    });
  }
  message.end();
}
