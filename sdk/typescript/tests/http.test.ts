// `fetch` and `serve`, through two daemons.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { readdirSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { callerOf, type Handler } from "homing";
import { eventually, Mesh, reach, startFleet } from "./mesh.js";

const WEB = "http://web.one.agent.internal";
const MIB = 1 << 20;
const mesh = new Mesh();
const { planner, one, two } = await startFleet(mesh);
const { fetch } = planner.me;
const read = async (...args: Parameters<typeof fetch>) => (await fetch(...args)).text();
const server = new EventEmitter();
let producedMib = 0;

const routes: Record<string, Handler> = {
  "/caller": (_, caller) => Response.json(caller),
  "/echo": (request) => new Response(request.body),
  "/form": async (request) => new Response((await request.formData()).get("file")),
  "/secret": (request) => new Response(request.headers.get("authorization")),
  "/name": ({ headers }) => new Response("hi", { headers: { name: `${headers.get("name")}é` } }),
  "/gzip": () => new Response(new Uint8Array(gzipSync("plain")), { headers: { "content-encoding": "gzip" } }),
  "/cookies": () =>
    new Response(null, {
      status: 204,
      headers: [
        ["set-cookie", "a=1"],
        ["set-cookie", "b=2"],
      ],
    }),
  "/refuse": () => new Response("no", { status: 401 }),
  "/cancel": async ({ body }) => new Response(await body?.cancel().then(() => "no"), { status: 413 }),
  "/throw": () => Promise.reject("as the test intends"),
  "/redirect": ({ url }) => {
    const query = new URL(url).searchParams;
    return new Response(null, {
      status: Number(query.get("status")),
      headers: { location: query.get("to") ?? "/redirect?status=302" },
    });
  },
  "/silent": async (request) => {
    server.emit("began");
    await once(request.signal, "abort");
    server.emit("cancelled");
    return new Response();
  },
  "/endless": () =>
    new Response(
      new ReadableStream({
        pull: (controller) => controller.enqueue(new Uint8Array(MIB).fill(++producedMib)),
        cancel: () => void server.emit("cancelled"),
      }),
    ),
  "/cut": () =>
    new Response(
      new ReadableStream({
        start: (body) => void server.once("cut", () => body.error("as the test intends")),
      }),
    ),
};
const web: Handler = async (request, caller) => {
  const { pathname, search } = new URL(request.url);
  return (
    routes[pathname]?.(request, caller) ??
    new Response(`${request.method} ${pathname}${search} ${await request.text()}`)
  );
};
for (const { me } of [one, two]) await me.serve("web", web);

test("every form of URL reaches the service", async () => {
  const { address, node_id } = one.me.self;
  const hosts = ["one", "one.lab", "worker.tag", `${node_id}.id`];
  const bases = hosts.flatMap((host) => [`http://web.${host}.agent.internal`, `agent://${host}/web`]);
  for (const base of [...bases, `agent://[${address}]/web`, "https://WEB.one.agent.internal."]) {
    await eventually(async () => assert.equal(await read(`${base}/a%2Fb?c=d#e`), "GET /a%2Fb?c=d ", base));
  }
  assert.equal(await read(new URL(WEB), { method: "DELETE", body: "é" }), "DELETE / é");
  assert.equal(await read(new Request(WEB, { method: "PUT", body: "x" })), "PUT / x");
  await assert.rejects(fetch("agent://tag:worker/web"), { code: "usage" });
  assert.match(await read("http://absent.one.agent.internal"), /no_such_service/);
});

test("a local A2A card leads back to its agent by any URL", async () => {
  const card = (url: string) => ({
    name: "Warehouse",
    supportedInterfaces: [{ url, protocolBinding: "JSONRPC", protocolVersion: "1.0" }],
  });
  const handler: Handler = ({ url }) =>
    url.endsWith("/card.json") ? Response.json(card("http://127.0.0.1:9000/rpc")) : new Response();
  const service = await one.me.serve("a2a", handler, { card_path: "/card.json" });
  for (const base of ["http://a2a.one.agent.internal", "https://a2a.one.agent.internal", "agent://one/a2a"]) {
    assert.deepEqual(JSON.parse(await read(`${base}/.well-known/agent-card.json`)), card(`${base}/rpc`));
  }
  await service.close();
});

test("other URLs go to the runtime's fetch", async () => {
  const local = createServer((_, response) => response.setHeader("connection", "close").end("local"));
  await once(local.listen(0, "127.0.0.1").unref(), "listening");
  assert.equal(
    await read(`http://127.0.0.1:${(local.address() as AddressInfo).port}/.agent.internal`),
    "local",
  );
  await assert.rejects(one.me.serve("local", local), { code: "usage" });
  local.close();
});

test("a handler and a Node server learn who calls", async () => {
  const caller = JSON.parse(await read(`${WEB}/caller`, { headers: { "homing-peer-member": "other" } }));
  assert.deepEqual(caller, { ...planner.me.self, fleet: "lab", member: "planner.lab", tags: ["admin"] });
  const service = await one.me.serve(
    "node",
    createServer((request, response) => response.end(callerOf(request).member)),
  );
  assert.equal(await read("agent://one/node"), "planner.lab");
  await service.close();
});

test("a handler can pass on a compressed response that it has fetched", async (t) => {
  const outside = createServer((_, to) => to.setHeader("content-encoding", "gzip").end(gzipSync("plain")));
  await once(outside.listen(0, "127.0.0.1"), "listening");
  t.after(() => void outside.close());
  const handlers: Handler[] = [
    () => fetch(`${WEB}/gzip`),
    () => fetch(`${WEB}/gzip`).then((response) => new Response(response.body, response)),
    () => fetch(`http://127.0.0.1:${(outside.address() as AddressInfo).port}/`),
  ];
  for (const handler of handlers) {
    routes["/passed"] = handler;
    assert.equal(await read(`${WEB}/passed`), "plain");
  }
});

test("bodies and headers arrive as with the standard fetch", async () => {
  const body = new FormData();
  body.set("file", new Blob(["content"]));
  assert.equal(await read(`${WEB}/form`, { method: "POST", body }), "content");
  assert.equal(await read(`${WEB}/gzip`), "plain");
  assert.equal(await read(`${WEB}/endless`, { method: "HEAD" }), "");
  assert.deepEqual((await fetch(`${WEB}/cookies`)).headers.getSetCookie(), ["a=1", "b=2"]);
  for (const path of ["/refuse", "/cancel"]) {
    assert.equal(await read(WEB + path, { method: "POST", body: new Uint8Array(4 * MIB) }), "no");
  }
  assert.equal(
    (await read(`${WEB}/echo`, { method: "POST", body: new Uint8Array(4 * MIB) })).length,
    4 * MIB,
  );
});

test("a response streams while its request does", async () => {
  const { readable, writable } = new TransformStream();
  const writer = writable.getWriter();
  writer.write(Uint8Array.of(7));
  const reader = (await fetch(`${WEB}/echo`, { method: "POST", body: readable })).body?.getReader();
  assert.deepEqual((await reader?.read())?.value, Uint8Array.of(7));
  await writer.close();
  assert((await reader?.read())?.done);
});

test("headers keep their bytes ahead of a streamed body", async () => {
  const body = new Blob(["x"]).stream();
  const response = await fetch(`${WEB}/name`, { method: "POST", body, headers: { name: "José" } });
  assert.equal(response.headers.get("name"), "Joséé");
  assert.equal(await response.text(), "hi");
});

test("redirects are followed, and credentials stay with their agent", async () => {
  const post = { method: "POST", body: "x", headers: { authorization: "key" } };
  const via = (status: number, to: string) => `${WEB}/redirect?status=${status}&to=${to}`;
  assert.equal(await read(via(307, "/new"), post), "POST /new x");
  assert.equal(await read(via(303, "/new"), post), "GET /new ");
  assert.equal(await read(via(307, "/secret"), post), "key");
  assert.equal(await read(via(307, "http://web.two.agent.internal/secret"), post), "");
  assert.equal((await fetch(via(302, "/new"))).url, `${WEB}/new`);
  const utf8 = encodeURIComponent(Buffer.from("/café").toString("latin1"));
  assert.equal(await read(via(302, utf8)), "GET /caf%C3%A9 ");
  assert.equal((await fetch(via(302, "/new"), { redirect: "manual" })).status, 302);
  await assert.rejects(fetch(via(302, "/new"), { redirect: "error" }), TypeError);
  await assert.rejects(fetch(via(302, "data:,text")), TypeError);
  await assert.rejects(fetch(`${WEB}/redirect?status=302`), /more than 20/);
});

test("an abort reaches the handler, before the response and within it", async () => {
  await assert.rejects(fetch(WEB, { signal: AbortSignal.abort() }), { name: "AbortError" });
  for (const path of ["/silent", "/endless"]) {
    const control = new AbortController();
    const cancelled = once(server, "cancelled");
    const response = fetch(WEB + path, { signal: control.signal });
    await (path === "/silent" ? once(server, "began") : response);
    control.abort();
    await assert.rejects(async () => (await response).text(), { name: "AbortError" });
    await cancelled;
  }
});

test("a reader that pauses stops the handler, and no other call", async () => {
  producedMib = 0;
  const response = await fetch(`${WEB}/endless`);
  await eventually(async () => {
    const before = producedMib;
    for (let call = 0; call < 20; call++) await read(WEB);
    assert.equal(producedMib, before);
  });
  assert(producedMib < 128, `${producedMib} MiB are buffered`);
  await Promise.all([once(server, "cancelled"), response.body?.cancel()]);
});

test("a handler's failure is never a complete response", async () => {
  assert.equal((await fetch(`${WEB}/throw`)).status, 500);
  const response = await fetch(`${WEB}/cut`);
  server.emit("cut");
  await assert.rejects(response.text(), { code: "stream_broken" });
});

test("a burst to a tag is spread over its members", async () => {
  const call = async (_: unknown, n: number) => {
    const response = await fetch("agent://worker.tag/web", { method: "POST", body: `${n}` });
    assert.equal(await response.text(), `POST / ${n}`);
    return response.headers.get("homing-replica");
  };
  assert.equal(new Set(await Promise.all(Array.from({ length: 200 }, call))).size, 2);
});

test("closing a service finishes its requests, frees its name and leaves no file", async () => {
  const sockets = () => readdirSync(one.home).filter((name) => name.startsWith(".js"));
  const before = sockets();
  const slow = async () => {
    server.emit("began");
    await once(server, "finish");
    return new Response("finished");
  };
  const service = await one.me.serve("slow", slow, { drain_ms: 600_000 });
  await assert.rejects(one.me.serve("slow", web), { code: "already_exists" });
  const answer = read("agent://one/slow");
  await once(server, "began");
  const closed = service.close();
  const successor = await eventually(() => one.me.serve("slow", web, { drain_ms: 1 }));
  server.emit("finish");
  assert.equal(await answer, "finished");
  await closed;
  const cut = fetch("agent://one/slow/silent", { method: "POST" });
  await once(server, "began");
  await successor.close();
  assert.equal((await cut).status, 502);
  assert.deepEqual(sockets(), before);
});

test("the servers of a group replace each other without failing a call", async () => {
  const offer = () => one.me.serve("shared", web, { group: "all", drain_ms: 600_000 });
  let service = await offer();
  let replaced = 0;
  const replace = async () => {
    for (; replaced < 10; replaced++) {
      const successor = await offer();
      await service.close();
      service = successor;
    }
  };
  const call = async () => {
    while (replaced < 10) assert.equal(await read("agent://one/shared", { method: "POST" }), "POST / ");
  };
  await Promise.all([replace(), ...Array.from({ length: 6 }, call)]);
  await service.close();
});

test("fetch says that the gateway is off", async () => {
  const { me } = await mesh.add("closed", "gateway.enabled = false");
  await assert.rejects(me.fetch(WEB), { code: "config_invalid" });
});

test("calls work again after a restart on either side, and after a move", async () => {
  const works = () => eventually(async () => assert.equal(await read(WEB), "GET / "));
  await planner.stop();
  await assert.rejects(fetch(WEB), { code: "daemon_not_running" });
  await reach(await planner.start(), one.me);
  assert.equal(await read(WEB, { method: "POST" }), "POST / ");
  await one.stop("SIGKILL");
  await one.start();
  await works();
  await one.move();
  await one.me.serve("web", web);
  await works();
});
