// Runs a relay and real agents of `$HOMING_BIN` on loopback, until the tests of a file have ended.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, connect } from "homing";

const HANG_MS = 60_000;
const LOOPBACK = 'listen = "127.0.0.1:0"\ngateway.listen = "127.0.0.1:0"\n';
const RELAY = '[relay]\nenabled = true\nlisten = "127.0.0.1:0"\nhostname = "127.0.0.1"\nquic_port = 0\n';

for (const name of Object.keys(process.env)) {
  if (name.startsWith("HOMING_") && name !== "HOMING_BIN") delete process.env[name];
}
Object.assign(process.env, { NO_PROXY: "127.0.0.1", no_proxy: "127.0.0.1" });

/** Repeats an attempt until it succeeds. The limit only detects a hang. */
export async function eventually<T>(attempt: () => T | Promise<T>): Promise<T> {
  for (const started = performance.now(); ; await sleep(20)) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() - started > HANG_MS) throw error;
    }
  }
}

export async function next<T>(items: AsyncIterator<T>): Promise<T> {
  const item = await items.next();
  assert(!item.done, "the subscription has ended");
  return item.value;
}

export class Agent {
  /** A client that stays the same across restarts, but not across a move. */
  me!: Client;
  daemon!: ChildProcess;
  #exited: Promise<unknown> | undefined;

  constructor(public home: string) {}

  async start(): Promise<Client> {
    const log = join(this.home, "stderr.log");
    const stderr = openSync(log, "w");
    const args = ["daemon", "run", "--home", this.home, `--stop-with=${process.pid}`];
    this.daemon = spawn(process.env.HOMING_BIN ?? "homing", args, {
      env: process.env,
      stdio: ["ignore", "ignore", stderr],
    });
    closeSync(stderr);
    this.#exited = once(this.daemon, "exit");
    return eventually(async () => {
      assert.equal(this.daemon.exitCode, null, readFileSync(log, "utf8"));
      const client = await connect({ home: this.home });
      const { online, ticket } = await client.api("info");
      assert(online && ticket, "the agent is not online");
      return client;
    });
  }

  async stop(signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    this.daemon.kill(signal);
    await this.#exited;
  }

  /** Restarts the agent in another directory and on other ports. */
  async move(): Promise<void> {
    await this.me.close();
    await this.stop();
    renameSync(this.home, `${this.home}m`);
    this.home += "m";
    this.me = await this.start();
  }
}

export class Mesh {
  readonly folder = mkdtempSync(join(tmpdir(), "homing"));
  readonly #agents: Agent[] = [];
  readonly #relay = this.#launch(RELAY).then(({ me }) => me.api("info"));

  constructor() {
    after(async () => {
      await Promise.all(this.#agents.flatMap((agent) => [agent.me?.close(), agent.stop("SIGKILL")]));
      rmSync(this.folder, { recursive: true });
    });
  }

  async add(name: string, settings = ""): Promise<Agent> {
    return this.#launch(
      `name = "${name}"\nrelays = ["${(await this.#relay).serving_relay?.relay}"]\n${settings}`,
    );
  }

  async #launch(settings: string): Promise<Agent> {
    const agent = new Agent(mkdtempSync(`${this.folder}/`));
    this.#agents.push(agent);
    writeFileSync(join(agent.home, "config.toml"), LOOPBACK + settings, { mode: 0o600 });
    agent.me = await agent.start();
    return agent;
  }
}

export async function reach(from: Client, to: Client): Promise<void> {
  await eventually(() => from.api("ping", { peer: String(to.self.name) }));
}

/** Starts a fleet named `lab`, of a planner and of workers with the tag `worker`. */
export async function startFleet(mesh: Mesh) {
  const [planner, one, two] = await Promise.all([mesh.add("planner"), mesh.add("one"), mesh.add("two")]);
  await planner.me.api("create_fleet", { name: "lab" });
  const { token } = await planner.me.api("invite", { tags: ["worker"] });
  for (const { me } of [one, two]) {
    await eventually(() => me.api("join_fleet", { token }));
    await reach(planner.me, me);
  }
  return { planner, one, two, token };
}
