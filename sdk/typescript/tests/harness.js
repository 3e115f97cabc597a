// Starts the daemons of the SDK's tests and of the console's, from `$HOMING_BIN` and on loopback.
// It is JavaScript, because the console's tests run without a compiler.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** The variables of every daemon and command. */
const VARIABLES = {
  HOMING_LISTEN: "127.0.0.1:0",
  HOMING_GATEWAY_LISTEN: "127.0.0.1:0",
  HOMING_MULTICAST_DNS: "false",
  NO_PROXY: "127.0.0.1",
  no_proxy: "127.0.0.1",
};
/** The time after which a test counts as hung. It is not a claim about speed. */
export const PATIENCE_MS = 120_000;
const BINARY = process.env.HOMING_BIN ?? "homing";

// A daemon that the SDK starts inherits this process's variables.
for (const name of Object.keys(process.env)) {
  if (name.startsWith("HOMING_") && name !== "HOMING_BIN") delete process.env[name];
}
Object.assign(process.env, VARIABLES);

/**
 * Repeats an attempt until it stops throwing. The pause grows, because many attempts start a process.
 * @template T
 * @param {() => T | Promise<T>} attempt
 * @returns {Promise<T>}
 */
export async function eventually(attempt, limitMs = PATIENCE_MS) {
  const started = performance.now();
  for (let pause = 20; ; pause = Math.min(2 * pause, 100)) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() - started > limitMs) throw error;
      await sleep(pause);
    }
  }
}

/** A home and its daemon. */
export class Daemon {
  /** @type {import("node:child_process").ChildProcess | undefined} */
  #process;
  /** @type {Promise<unknown> | undefined} */
  #exited;

  /**
   * @param {string} home
   * @param {string[]} args The command that is the daemon.
   * @param {Record<string, string>} env
   */
  constructor(home, args, env = {}) {
    this.args = args;
    this.env = { PATH: process.env.PATH, ...VARIABLES, HOMING_HOME: home, ...env };
    mkdirSync(this.home, { recursive: true, mode: 0o700 });
  }

  get home() {
    return this.env.HOMING_HOME;
  }

  get daemon() {
    return this.#process ?? assert.fail("the daemon has not been started");
  }

  /** Starts the daemon, and returns its `info` once it is online. */
  launch(limitMs = PATIENCE_MS) {
    this.#process = this.spawn(...this.args);
    this.#exited = once(this.daemon, "exit");
    return eventually(async () => {
      assert.equal(this.daemon.exitCode, null, readFileSync(join(this.home, "stderr.log"), "utf8"));
      const info = await this.json("info");
      assert(info.online && info.record && info.ticket, "the agent is not online");
      return info;
    }, limitMs);
  }

  /** @param {NodeJS.Signals} signal */
  async stop(signal = "SIGTERM") {
    this.daemon.kill(signal);
    await this.#exited;
  }

  /** @param {string[]} args */
  spawn(...args) {
    const stderr = openSync(join(this.home, "stderr.log"), "a");
    const child = spawn(BINARY, args, { env: this.env, stdio: ["ignore", "ignore", stderr] });
    closeSync(stderr);
    return child;
  }

  /** @param {string[]} args */
  async run(...args) {
    const running = promisify(execFile)(BINARY, args, { env: this.env, timeout: PATIENCE_MS });
    running.child.stdin?.end();
    return (await running).stdout;
  }

  /** @param {string[]} args */
  async json(...args) {
    return JSON.parse(await this.run("--json", ...args));
  }
}
