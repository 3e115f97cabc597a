// Subscriptions, and programs from their start to their exit.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, readFileSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { connect, start } from "homing";
import { eventually, Mesh, next, startFleet } from "./mesh.js";

const mesh = new Mesh();
const { planner, one, two, token } = await startFleet(mesh);
const { me } = planner;
await one.me.api("expose", { name: "cat", target: { kind: "command", argv: ["cat"] } });

test("the text of any JSON message is what was sent", async () => {
  let seed = 1;
  const pick = <T>(choices: T[]) => {
    seed = (seed * 48_271) % 0x7fff_ffff;
    return choices[seed % choices.length] as T;
  };
  const word = () => pick(["json", '"json":', "\\", '\\"', "},", "[", "é\n\u2028", ""]);
  const value = (depth: number): unknown =>
    depth ? pick([[value(depth - 1), word()], { [word()]: value(depth - 1) }]) : pick([0, -1.5, false, []]);
  const inbox = one.me.inbox({ from: me.self.node_id });
  for (let round = 0; round < 40; round++) {
    const body = value(round % 5);
    await me.send("one", body);
    const message = await next(inbox);
    assert.equal(message.jsonText, JSON.stringify(body));
    await message.ack();
  }
  inbox.close();
});

test("a message that JSON would garble is refused", async () => {
  const binary = [new Uint8Array(2), Buffer.from("a"), new ArrayBuffer(1)];
  for (const body of [...binary, { deep: [new Map()] }, { loss: Number.NaN }, [-Infinity]]) {
    await assert.rejects(me.send("one", body), { code: "usage" });
    await assert.rejects(me.publish("values", body), { code: "usage" });
  }
  await assert.rejects(me.publish("values", undefined), { code: "usage" });
});

test("a file is sent by a relative path, and its sender gets an answer", async () => {
  const path = join(mesh.folder, "report.txt");
  writeFileSync(path, "figures");
  const [inbox, answers] = [one.me.inbox(), me.inbox()];
  await me.sendFile(one.me.self, relative(".", path));
  const message = await next(inbox);
  assert.equal(readFileSync(String(message.file?.path), "utf8"), "figures");
  await one.me.send(message.from, "thanks");
  const answer = await next(answers);
  assert.equal(answer.text, "thanks");
  for (const each of [message, answer]) await each.ack();
  for (const each of [inbox, answers]) each.close();
});

test("values arrive as they were published", async () => {
  const events = one.me.inbox({ topic: "values" });
  await events.ready;
  await eventually(async () => assert((await me.api("topics")).subscribers.length > 0));
  for (const body of ["", "[7]", "7 \t", null, false, 0, { body: ["é", {}] }]) {
    await me.publish("values", body);
    const event = await next(events);
    assert.deepEqual(event.text ?? event.json, body);
  }
  await me.publish("values", 2n ** 64n);
  assert.equal((await next(events)).jsonText, "18446744073709551616");
  // The other SDKs write the same.
  for (const text of ["[7] \t", "[7 \t"]) await me.api("publish", { topic: "values", text });
  assert.deepEqual([(await next(events)).json, (await next(events)).text], [[7], "[7 \t"]);
  events.close();
});

test("a subscription ends with its signal or its client, and reports a refusal", async () => {
  const other = await connect({ home: planner.home });
  const control = new AbortController();
  const inbox = me.inbox({ signal: control.signal });
  await inbox.ready;
  const waiting = [inbox, other.inbox(), me.events({ signal: AbortSignal.abort() })].map((each) =>
    each.next(),
  );
  control.abort();
  await other.close();
  for (const item of await Promise.all(waiting)) assert(item.done);
  await assert.rejects(me.listen("not a name").next(), { code: "usage" });
});

test("mistakes are refused by the compiler, and again when they run", async () => {
  const mistakes = [
    // @ts-expect-error
    () => me.api("pong"),
    // @ts-expect-error
    () => me.api("trust_show"),
    // @ts-expect-error
    () => me.api("status", { pear: "one" }),
    // @ts-expect-error
    () => me.dial("one", "cat", { resume: true }),
    // @ts-expect-error
    () => start({ home: planner.home, hostname: "other" }),
  ];
  for (const mistake of mistakes) await assert.rejects(mistake, { code: "usage" });
  await assert.rejects(connect({ home: mesh.folder }), { code: "daemon_not_running", message: /homing up/ });
  await assert.rejects(connect({ home: join(mesh.folder, "x".repeat(110)) }), { code: "config_invalid" });
  await assert.rejects(start({ home: planner.home, name: "not a name" }), { code: "usage" });
  assert.deepEqual((await start({ home: planner.home })).self, me.self);
});

test("a burst waits for a daemon that is paused", async () => {
  two.daemon.kill("SIGSTOP");
  const burst = Promise.all(Array.from({ length: 600 }, () => two.me.api("version")));
  try {
    await assert.rejects(two.me.api("info", {}, { signal: AbortSignal.timeout(50) }), {
      name: "TimeoutError",
    });
  } finally {
    two.daemon.kill("SIGCONT");
  }
  await burst;
});

test("a script starts its own agent, exits by itself and leaves nothing", async () => {
  await one.me.serve("web", () => new Response("hello"));
  const script = fileURLToPath(new URL("script.js", import.meta.url));
  const run = (more: object) =>
    promisify(execFile)(process.execPath, [script], { env: { ...process.env, TOKEN: token, ...more } });
  await assert.rejects(run({ HOMING_BIN: join(mesh.folder, "absent") }), /cannot run .*absent/);
  const unset = { HOMING_BIN: join(mesh.folder, "absent"), TOKEN: undefined };
  await assert.rejects(run(unset), /no fleet is joined/);
  const { stdout, stderr } = await run({ HOMING_GATEWAY_LISTEN: "127.0.0.1:0" });
  const { home, answers } = JSON.parse(stdout);
  assert.deepEqual([answers, stderr], [["hello", "bytes"], ""]);
  await eventually(() => assert(!existsSync(home)));
});

test("a crash breaks streams, while subscriptions go on and repeat no message", async () => {
  const inbox = two.me.inbox();
  const events = two.me.events();
  await events.ready;
  await me.send("two", "first");
  const first = await next(inbox);
  const stream = await eventually(() => two.me.dial("one", "cat"));
  await Promise.all([assert.rejects(text(stream), { code: "stream_broken" }), two.stop("SIGKILL")]);
  await two.start();
  await me.send("two", "second");
  assert.equal((await next(inbox)).text, "second");
  for await (const event of events) if (event.kind === "lagged") break;
  await two.stop();
  await Promise.all([first.ack(), two.start()]);
  assert.equal((await two.me.api("inbox")).messages.length, 1);
});

test("on macOS, a refusal means a full backlog unless it lasts", async () => {
  const { platform } = process;
  await two.stop("SIGKILL");
  symlinkSync(join(one.home, "homing.sock"), join(two.home, "alive"));
  Object.defineProperty(process, "platform", { value: "darwin" });
  try {
    await assert.rejects(two.me.api("version"), { code: "daemon_not_running", why: /ECONNREFUSED/ });
    const refused = two.me.api("version");
    await setImmediate();
    renameSync(join(two.home, "alive"), join(two.home, "homing.sock"));
    await refused;
  } finally {
    Object.defineProperty(process, "platform", { value: platform });
  }
});
