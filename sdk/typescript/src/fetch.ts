// `fetch` for agents' URLs. The runtimes' own has no common way to use a proxy, and gives up on a
// call that is silent for five minutes.

import type { IncomingMessage } from "node:http";
import { PassThrough, pipeline, type Transform } from "node:stream";
import { createBrotliDecompress, createUnzip } from "node:zlib";
import { failure } from "./error.js";
import { explain, type Gateway, type Outgoing } from "./gateway.js";
import { REDIRECTS_MAX } from "./limits.js";
import { bodyOf, headersOf } from "./web.js";

const REDIRECTS = [301, 302, 303, 307, 308];
const WITHOUT_BODY = [204, 205, 304];
const CREDENTIALS = ["authorization", "proxy-authorization", "cookie"];
const DECODERS = new Map<string, () => Transform>([
  ["gzip", createUnzip],
  ["deflate", createUnzip],
  ["br", createBrotliDecompress],
]);

export type Fetch = (input: string | URL | Request, init?: RequestInit) => Promise<Response>;

export function createFetch(gateway: Gateway): Fetch {
  // It is read now, because a program may replace the global with the result.
  const outside = globalThis.fetch;
  return async (input, init) => {
    const given = input instanceof Request ? input : undefined;
    let written = given?.url ?? String(input);
    let url = agentUrl(written);
    if (!url) return outside(input, init);
    const request = new Request(given ?? url.href, { duplex: "half", ...init, signal: null });
    const isStreamed = Symbol.asyncIterator in Object(init?.body);
    const outgoing: Outgoing = {
      method: request.method,
      headers: new Headers(request.headers),
      body: isStreamed || !request.body ? request.body : new Uint8Array(await request.arrayBuffer()),
      signal: init?.signal ?? given?.signal,
    };
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const incoming = await gateway.send(url, withBase(outgoing, new URL(written)));
      // A request's signal follows its source only while the request is referenced.
      incoming.once("close", () => given);
      const status = Number(incoming.statusCode);
      const { location } = incoming.headers;
      if (!REDIRECTS.includes(status) || location === undefined || request.redirect === "manual") {
        const facts = { url: { value: url.href }, redirected: { value: redirects > 0 } };
        return Object.defineProperties(responseOf(incoming, url, outgoing), facts);
      }
      incoming.destroy();
      // A header has one character for each byte, and browsers read this one as UTF-8.
      const next: URL = new URL(Buffer.from(location, "latin1").toString(), url);
      if (request.redirect === "error" || !/^(https?|agent):$/.test(next.protocol)) {
        throw new TypeError(`${url.host} answered with a redirect that is not allowed`);
      }
      redirect(outgoing, status, next.origin === url.origin);
      written = next.href;
      url = agentUrl(written);
      if (!url) return Object.defineProperty(await outside(next, outgoing), "redirected", { value: true });
    }
    throw new TypeError(`${url.host} redirected more than ${REDIRECTS_MAX} times`);
  };
}

/** Returns the URL as the gateway takes it, or `undefined` if it is not an agent's. */
function agentUrl(text: string): URL | undefined {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (/^agent:/i.test(text)) {
    const [, first, ...rest] = url?.pathname.split("/") ?? [];
    const service = url?.port || first || "http";
    if (!url?.hostname || !/^[\w-]+$/.test(service)) {
      const hint = "write agent://PEER/SERVICE/path, and a tag as TAG.tag";
      throw failure("usage", "the agent: URL is malformed", { hint });
    }
    const peer = url.hostname
      .replace(/^\[(.*)\]$/, "$1.address")
      .replaceAll(":", "-")
      .replace(/\.agent\.internal$/, "");
    const path = url.port ? url.pathname : `/${rest.join("/")}`;
    return new URL(`http://${service}.${peer}.agent.internal${path}${url.search}`);
  }
  if (!url || !/^https?:$/.test(url.protocol) || !/\.agent\.internal\.?$|^\[fd\w\w:/.test(url.hostname))
    return undefined;
  // The tunnel is encrypted and authenticated, so https means the same.
  url.protocol = "http:";
  url.hash = "";
  return url;
}

/** Tells the serving daemon how the URL was written, so that an A2A card leads back to the agent. */
function withBase(outgoing: Outgoing, { protocol, host, port, pathname }: URL): Outgoing {
  if (outgoing.method !== "GET" || protocol === "http:") return outgoing;
  const service = protocol === "agent:" && !port ? `/${pathname.split("/")[1] || "http"}` : "";
  const headers = new Headers(outgoing.headers);
  headers.set("homing-base", `${protocol}//${host}${service}`);
  return { ...outgoing, headers };
}

/** Changes a request as the Fetch standard demands after a redirect. */
function redirect(outgoing: Outgoing, status: number, isSameOrigin: boolean): void {
  const { method, headers } = outgoing;
  if (status === 303 ? method !== "HEAD" : status < 303 && method === "POST") {
    outgoing.method = "GET";
    outgoing.body = null;
    for (const name of [...headers.keys()]) if (name.startsWith("content-")) headers.delete(name);
  }
  if (outgoing.body instanceof ReadableStream)
    throw new TypeError("a streamed body cannot follow a redirect");
  if (!isSameOrigin) for (const name of CREDENTIALS) headers.delete(name);
}

function responseOf(incoming: IncomingMessage, url: URL, { method, signal }: Outgoing): Response {
  const head = {
    status: Number(incoming.statusCode),
    statusText: incoming.statusMessage,
    headers: headersOf(incoming),
  };
  if (method === "HEAD" || WITHOUT_BODY.includes(head.status)) {
    incoming.resume();
    return new Response(null, head);
  }
  const decoder = DECODERS.get(incoming.headers["content-encoding"]?.toLowerCase() ?? "");
  // Reading ahead frees the connection of a short body that nobody reads, so that the program can exit.
  const source = pipeline(incoming, decoder?.() ?? new PassThrough(), () => {});
  head.headers = afterDecoding(head.headers);
  return new Response(
    bodyOf(source, { explain: (error) => (signal?.aborted ? signal.reason : explain(error, url)) }),
    head,
  );
}

/** Returns the headers of a fetched response without those that described its compressed body. */
export function afterDecoding(fetched: Headers): Headers {
  if (!DECODERS.has(fetched.get("content-encoding")?.toLowerCase() ?? "")) return fetched;
  const headers = new Headers(fetched);
  headers.delete("content-encoding");
  headers.delete("content-length");
  return headers;
}
