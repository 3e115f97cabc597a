// Real daemons on loopback, run from the binary in HOMING_BIN.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Daemon, eventually, PATIENCE_MS } from "../../../../../sdk/typescript/tests/harness.js";

export { eventually, PATIENCE_MS };

const LOOPBACK = "127.0.0.1:0";

assert(process.env.HOMING_BIN, "set HOMING_BIN to the homing binary");

class Agent extends Daemon {
  constructor(mesh, name, args, env) {
    super(join(mesh.dir, name), args, env);
    Object.assign(this, { mesh, name });
  }

  async start() {
    this.info = await this.launch();
    this.id = this.info.node_id;
    return this;
  }

  spawn(...args) {
    const child = super.spawn(...args);
    this.mesh.children.push(child);
    return child;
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
