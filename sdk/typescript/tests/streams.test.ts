// Raw streams. These tests also run under the socket rules of macOS.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { buffer, text } from "node:stream/consumers";
import { test } from "node:test";
import { eventually, Mesh, next, startFleet } from "./mesh.js";

const { planner, one } = await startFleet(new Mesh());
const { me } = planner;
await one.me.api("expose", { name: "cat", target: { kind: "command", argv: ["cat"] } });

test("a stream keeps every byte, in either order of ending", async () => {
  const data = randomBytes(2 << 20);
  assert(data.equals(await buffer((await me.dial("one", "cat")).end(data))));
  const listener = one.me.listen("greet");
  await listener.ready;
  for (let round = 0; round < 30; round++) {
    const pair = await Promise.all([me.dial("one", "greet"), next(listener)]);
    assert.deepEqual(pair[1].peer, me.self);
    if (round % 2) pair.reverse();
    const [first, second] = pair;
    first.end("hello");
    second.end(`${await text(second)} too`);
    assert.equal(await text(first), "hello too");
    await eventually(() => assert(first.closed && second.closed));
  }
  listener.close();
});

test("a service of sessions is refused", async () => {
  const listener = one.me.follow("listen", { service: "shell", protocol: "sessions" });
  await listener.ready;
  await assert.rejects(me.dial("one", "shell"), { code: "usage" });
  listener.close();
});
