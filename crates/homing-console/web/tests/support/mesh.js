// Real daemons on loopback, run from the binary in HOMING_BIN.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** The time after which a test counts as hung. It is not a claim about speed. */
export const PATIENCE_MS = 120_000;
const LOOPBACK = "127.0.0.1:0";
const BINARY = process.env.HOMING_BIN ?? assert.fail("set HOMING_BIN to the homing binary");

/** Repeats `attempt` until it stops throwing. */
export async function eventually(attempt) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(100);
    }
  }
}

class Agent {
  constructor(mesh, name, args, env) {
    Object.assign(this, { mesh, name, args });
    const home = join(mesh.dir, name);
    this.env = {
      PATH: process.env.PATH,
      HOMING_HOME: home,
      HOMING_LISTEN: LOOPBACK,
      HOMING_GATEWAY_LISTEN: LOOPBACK,
      ...env,
    };
  }

  async start() {
    this.daemon = this.spawn(...this.args);
    await eventually(async () => {
      this.info = await this.json("info");
      assert(this.info.online && this.info.record);
    });
    this.id = this.info.node_id;
    return this;
  }

  async stop() {
    this.daemon.kill();
    await once(this.daemon, "exit");
  }

  spawn(...args) {
    const child = spawn(BINARY, args, { env: this.env, stdio: "ignore" });
    this.mesh.children.push(child);
    return child;
  }

  async run(...args) {
    const running = promisify(execFile)(BINARY, args, { env: this.env, timeout: PATIENCE_MS });
    running.child.stdin.end();
    return (await running).stdout;
  }

  async json(...args) {
    return JSON.parse(await this.run("--json", ...args));
  }

  /** Asks `owner` for trust and waits until the request has arrived. */
  async ask(owner, ...flags) {
    await eventually(() => this.run("handshake", owner.id, ...flags));
    await eventually(async () => assert((await owner.run("pending", "--json")).includes(this.id)));
  }

  async befriend(owner, ...flags) {
    await this.ask(owner, ...flags);
    await owner.run("approve", this.id);
    await this.run("wait", "trusted", owner.id, "--timeout", "110s");
  }

  async publishCard(title, description) {
    const file = join(this.mesh.dir, `${this.name}.json`);
    await this.run("card", "init", file, "--title", title, "--description", description);
    await this.run("card", "publish", file);
  }
}

export class Mesh {
  dir = mkdtempSync(join(tmpdir(), "homing-"));
  children = [];

  static async start() {
    const mesh = new Mesh();
    process.on("exit", () => mesh.close());
    const args = ["relay", "serve", "--listen", LOOPBACK, "--quic-port", "0", "--hostname", "127.0.0.1"];
    mesh.relay = await new Agent(mesh, "relay", args, { HOMING_NAME: "relay" }).start();
    return mesh;
  }

  agent(name, env = {}) {
    const args = ["daemon", "run", "--hostname", name, "--relay", this.relay.info.serving_relay.relay];
    return new Agent(this, name, args, env).start();
  }

  /** Starts an agent that knows no other. */
  isolated(name, env = {}) {
    return new Agent(this, name, ["daemon", "run", "--hostname", name], env).start();
  }

  file(name, content, mode = 0o600) {
    writeFileSync(join(this.dir, name), content, { mode });
    return join(this.dir, name);
  }

  close() {
    for (const child of this.children) child.kill("SIGKILL");
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 10 });
  }
}
