// Runs a relay and real agents of `$HOMING_BIN` on loopback, until the tests of a file have ended.

import assert from "node:assert/strict";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { type Client, connect } from "homing";
import * as harness from "./harness.js";

const HANG_MS = 60_000;
const RELAY = '[relay]\nenabled = true\nlisten = "127.0.0.1:0"\nhostname = "127.0.0.1"\nquic_port = 0\n';

/** Repeats an attempt until it succeeds. The limit only detects a hang. */
export function eventually<T>(attempt: () => T | Promise<T>): Promise<T> {
  return harness.eventually(attempt, HANG_MS);
}

export async function next<T>(items: AsyncIterator<T>): Promise<T> {
  const item = await items.next();
  assert(!item.done, "the subscription has ended");
  return item.value;
}

export class Agent extends harness.Daemon {
  /** A client that stays the same across restarts, but not across a move. */
  me!: Client;

  async start(): Promise<Client> {
    await this.launch(HANG_MS);
    return connect({ home: this.home });
  }

  /** Restarts the agent in another directory and on other ports. */
  async move(): Promise<void> {
    await this.me.close();
    await this.stop();
    renameSync(this.home, `${this.home}m`);
    this.env.HOMING_HOME += "m";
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
    const agent = new Agent(mkdtempSync(`${this.folder}/`), ["daemon", "run", `--stop-with=${process.pid}`]);
    this.#agents.push(agent);
    writeFileSync(join(agent.home, "config.toml"), settings, { mode: 0o600 });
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
