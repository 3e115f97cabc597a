// Finds an agent's daemon, and starts it with `homing up`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { mkdtemp, rmdir } from "node:fs/promises";
import { homedir, tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { Client } from "./client.js";
import { Daemon } from "./daemon.js";
import { failure, hasCode, parseError, refuseOptions } from "./error.js";
import { findProgram, INSTALL_HINT } from "./program.js";

export interface ConnectOptions {
  /** The agent's directory; defaults to `$HOMING_HOME` or `~/.homing`. */
  home?: string;
  /** The daemon's socket; without `home`, it defaults to `$HOMING_SOCKET`. */
  socket?: string;
  signal?: AbortSignal;
}

/** Flags of `homing up`. */
export interface StartOptions extends ConnectOptions {
  name?: string;
  relays?: string[];
  peers?: string[];
  /** A fleet's token, or a file that contains it; defaults to `$HOMING_JOIN`. */
  join?: string;
  /** The agent's key file. */
  identity?: string;
  /** The address for QUIC, as `IP:PORT`. */
  listen?: string;
  /** Stops the daemon when this program ends. Without a home, the agent is a new, temporary one. */
  ephemeral?: boolean;
}

/** Returns a client for a running daemon. */
export async function connect({ home, socket, signal, ...others }: ConnectOptions = {}): Promise<Client> {
  refuseOptions(others);
  const daemon = new Daemon(locate(home, socket).HOMING_SOCKET);
  return new Client(daemon, await daemon.call("info", {}, signal));
}

/** Starts the daemon, or has the running one apply or refuse the options, and returns a client for it. */
export async function start({ home, socket, signal, ...options }: StartOptions = {}): Promise<Client> {
  const flags = flagsOf(options);
  warnOfUnsetToken(options);
  const isPlaced = home || socket || process.env.HOMING_HOME || process.env.HOMING_SOCKET;
  const temporary = options.ephemeral && !isPlaced ? await mkdtemp(join(tmpdir(), "homing-")) : undefined;
  const place = locate(temporary ?? home, socket);
  const daemon = new Daemon(place.HOMING_SOCKET);
  try {
    const running = await daemon.call("info", {}, signal).catch((error) => {
      if (!hasCode(error, "daemon_not_running")) throw error;
    });
    if (running && flags.length === 0) return new Client(daemon, running);
    // The socket may belong to another directory than the default one.
    if (running) place.HOMING_HOME = running.home;
    await up(temporary ? [...flags, "--temporary"] : flags, place, options.join, signal);
  } catch (error) {
    // This fails if a daemon has used the directory, and then the daemon deletes it.
    if (temporary) await rmdir(temporary).catch(() => {});
    throw error;
  }
  return connect({ socket: place.HOMING_SOCKET, signal });
}

/** `join: process.env.TOKEN` without that variable is usually a slip, but a member needs no token. */
function warnOfUnsetToken(options: StartOptions): void {
  const hasDefault = process.env.HOMING_JOIN || process.env.HOMING_JOIN_FILE;
  if ("join" in options && options.join === undefined && !hasDefault) {
    process.emitWarning("homing: `join` is undefined, so no fleet is joined; set the token, or omit `join`");
  }
}

function locate(home: string | undefined, socket: string | undefined) {
  const directory = absolute(home || process.env.HOMING_HOME || "~/.homing");
  const path = socket || (!home && process.env.HOMING_SOCKET) || join(directory, "homing.sock");
  return { HOMING_HOME: directory, HOMING_SOCKET: absolute(path) };
}

function absolute(path: string): string {
  return resolve(path.replace(/^~(?=\/|$)/, () => homedir()));
}

function flagsOf({
  name,
  relays,
  peers,
  join,
  identity,
  listen,
  ephemeral,
  ...others
}: StartOptions): string[] {
  refuseOptions(others);
  const values = {
    hostname: name,
    relay: relays,
    peer: peers,
    // Other users can read a command line, so a token goes to standard input.
    join: join === undefined || existsSync(join.replace(/^(@|file:)/, "")) ? join : "-",
    identity: identity && absolute(identity),
    listen,
  };
  const flags = Object.entries(values).flatMap(([flag, value]) =>
    [value ?? []].flat().map((each) => `--${flag}=${each}`),
  );
  return ephemeral ? [...flags, "--ephemeral", `--stop-with=${process.pid}`] : flags;
}

async function up(flags: string[], place: object, token = "", signal?: AbortSignal): Promise<void> {
  const program = findProgram();
  const child = spawn(program, ["--json", "up", "--no-restart", ...flags], {
    env: { ...process.env, ...place },
    stdio: [flags.includes("--join=-") ? "pipe" : "ignore", "ignore", "pipe"],
    signal,
  });
  // A program that stops reading says why.
  child.stdin?.on("error", () => {}).end(token);
  const ended = Promise.all([child.stderr ? text(child.stderr) : "", once(child, "exit")]);
  const [stderr] = await ended.catch((cause) => {
    signal?.throwIfAborted();
    throw failure("not_found", `cannot run \`${program}\``, { cause, hint: INSTALL_HINT });
  });
  if (child.exitCode === 0) return;
  const reported = stderr.split("\n").map(parseError).findLast(Boolean);
  throw reported ?? failure("internal", "`homing up` failed", { cause: stderr.trim() || child.signalCode });
}
