// Runs the cases that all SDKs share; see sdk/conformance/README.md.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { inspect } from "node:util";
import type { Client, Message, Stream, Subscription } from "homing";
import { eventually, Mesh, next, reach } from "./mesh.js";

type Values = Record<string, unknown>;
type Handle = Record<string, (args: Values) => unknown>;

interface Step {
  agent?: string;
  on?: string;
  call: string;
  args?: unknown;
  expect?: unknown;
  error?: string;
  eventually?: boolean;
  save?: string;
}

interface Suite {
  agents: string[];
  trust: Array<[string, string]>;
  files: Record<string, string>;
  cases: Array<{ name: string; steps: Step[] }>;
}

/** Parses JSON, with long integers as `bigint`. */
function parse(json: string): unknown {
  return JSON.parse(json, (_, value, { source = "" }) => (/^\d{16,}$/.test(source) ? BigInt(source) : value));
}

function substitute(value: unknown, saved: Values): unknown {
  if (typeof value === "string" && value.startsWith("$")) {
    return value
      .slice(1)
      .split(".")
      .reduce<unknown>((found, key) => (found as Values)[key], saved);
  }
  if (Array.isArray(value)) return value.map((each) => substitute(each, saved));
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, substitute(each, saved)]));
}

function matches(pattern: unknown, value: unknown): boolean {
  if (Array.isArray(pattern)) {
    // The daemon leaves out some empty lists.
    const items = (value ?? []) as unknown[];
    return pattern.length
      ? pattern.every((each) => items.some((item) => matches(each, item)))
      : !items.length;
  }
  if (typeof pattern === "object" && pattern !== null) {
    return (
      value != null && Object.entries(pattern).every(([key, each]) => matches(each, (value as Values)[key]))
    );
  }
  const isPart = typeof pattern === "string" && pattern.startsWith("~");
  return isPart ? typeof value === "string" && value.includes(pattern.slice(1)) : pattern === (value ?? null);
}

const handles: Handle[] = [];

function keep(handle: Handle): Handle {
  handles.push(handle);
  return handle;
}

function streamHandle(me: Client, stream: Stream): Handle {
  // Reading reports the error.
  stream.on("error", () => {});
  return keep({
    write: (args) => new Promise((done) => stream.write(args.text, done)),
    close_write: () => once(stream.end(), "finish"),
    read: async () => ({ text: await text(stream) }),
    stream_outcome: () => me.api("stream_outcome", { id: stream.id }),
    abort_stream: () => once(stream.destroy(), "close"),
    close: () => stream.destroy(),
  });
}

async function feedHandle<T>(items: Subscription<T>, convert = (item: T): unknown => item): Promise<Handle> {
  await items.ready;
  const take = async (): Promise<unknown> => convert(await next(items)) ?? take();
  return keep({ next: take, accept_stream: take, close: items.close });
}

async function call(me: Client, operation: string, args: Values): Promise<unknown> {
  const exact = (message: Message) => ({ ...message, json: message.jsonText && parse(message.jsonText) });
  switch (operation) {
    case "connect":
      return streamHandle(me, await me.dial(String(args.peer), String(args.service)));
    case "listen":
      return feedHandle(me.listen(String(args.service)), (stream) => streamHandle(me, stream));
    case "events":
      return feedHandle(me.events());
    case "follow_inbox":
    case "follow_topic":
      return feedHandle(me.inbox(args), exact);
    case "expose_held":
    case "follow_calls":
    case "open_tool_client":
      return feedHandle(me.follow(operation, args), ({ name, data }) =>
        name === "ready" ? undefined : data,
      );
    case "metrics":
      return { text: await me.api("metrics") };
    default:
      return me.api(operation as "info", args as never);
  }
}

async function run(step: Step, saved: Values): Promise<void> {
  const args = substitute(step.args ?? {}, saved) as Values;
  const act = async () => {
    if (!step.on) return call(client(step.agent), step.call, args);
    return ((saved[step.on] as Handle)[step.call] ?? assert.fail("unknown call"))(args);
  };
  if (step.error) return assert.rejects(act, { name: "HomingError", code: step.error });
  const result = await act();
  if (step.expect) assert(matches(substitute(step.expect, saved), result), inspect(result, { depth: 6 }));
  if (step.save) saved[step.save] = result;
}

const suite = parse(readFileSync(process.env.CASES ?? "../conformance/cases.json", "utf8")) as Suite;
const mesh = new Mesh();
const agents = await Promise.all(suite.agents.map((name) => mesh.add(name)));
const client = (name?: string) => agents.find(({ me }) => me.self.name === name)?.me ?? assert.fail(name);
const pairs = suite.trust.flatMap((pair) => [pair, pair.toReversed()]);
for (const [from, to] of pairs)
  await eventually(() => client(from).api("handshake", { peer: client(to).self.node_id }));
for (const [from, to] of pairs) await reach(client(from), client(to));

const folders = { source: join(mesh.folder, "source"), absent: join(mesh.folder, "absent") };
const files: Record<string, string> = {};
mkdirSync(folders.source);
for (const [name, content] of Object.entries(suite.files)) {
  files[name] = join(folders.source, name);
  writeFileSync(files[name], content);
}
const variables: Values = { files, folders };
for (const name of suite.agents) variables[name] = await client(name).api("info");

for (const { name, steps } of suite.cases) {
  test(name, async () => {
    const saved = { ...variables };
    try {
      for (const step of steps) {
        await (step.eventually ? eventually(() => run(step, saved)) : run(step, saved)).catch((error) =>
          assert.fail(`${inspect(step, { depth: 6 })}: ${error}`),
        );
      }
    } finally {
      for (const handle of handles.splice(0)) handle.close?.({});
    }
  });
}
