// Makes a path mean this process's file, also to a daemon that has other mounts.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { stat } from "node:fs/promises";
import { dirname } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { Daemon } from "./daemon.js";
import { failure, parseError } from "./error.js";
import { stringify } from "./json.js";
import { type Operations, routes } from "./operations.gen.js";
import { findProgram, INSTALL_HINT } from "./program.js";

const MOUNTS = "/proc/self/ns/mnt";
const PATH_PROPERTIES: Partial<Record<keyof Operations, string>> = {
  add_content: "path",
  publish_content: "path",
  fetch_content: "folder_to",
  send_message: "file",
};

/** Runs an operation, through `homing api` if that has to read or write its path for the daemon. */
export async function callWithPath<Name extends keyof Operations>(
  daemon: Daemon,
  operation: Name,
  input: object = {},
  signal?: AbortSignal,
  onProgress?: (progress: never) => void,
): Promise<Operations[Name]["result"]> {
  const direct = () => daemon.call(operation, input, signal, onProgress);
  const property = PATH_PROPERTIES[operation];
  const path: unknown = property && Reflect.get(input, property);
  if (typeof path !== "string") return direct();
  const isShared = await isSame(daemon, path, signal);
  // Below a shared directory, a volume or the right to write can still differ.
  if (isShared && (operation === "send_message" || (await isSame(daemon, MOUNTS, signal)))) return direct();
  const flags = ["-o", "jsonl", "api", routes[operation][1], "--data", stringify(input)];
  const env = { ...process.env, HOMING_HOME: dirname(daemon.socketPath), HOMING_SOCKET: daemon.socketPath };
  const child = spawn(findProgram(), flags, { env, signal }).on("error", () => {});
  try {
    await once(child, "spawn");
  } catch (cause) {
    signal?.throwIfAborted();
    if (isShared) return direct();
    const message = `the daemon can reach ${path} only through the \`homing\` program`;
    throw failure("usage", message, { cause, hint: INSTALL_HINT });
  }
  const ended = Promise.all([text(child.stderr), new Promise((resolve) => child.on("close", resolve))]);
  let last = "";
  try {
    for await (last of createInterface(child.stdout)) {
      const document = JSON.parse(last);
      if (document.schema.includes("_progress/")) onProgress?.(document as never);
    }
    const [stderr] = await ended;
    signal?.throwIfAborted();
    if (child.exitCode === 0) return JSON.parse(last);
    const reported = stderr.split("\n").map(parseError).findLast(Boolean);
    throw reported ?? failure("internal", "`homing api` failed", { cause: stderr.trim() });
  } finally {
    child.kill();
  }
}

async function isSame(daemon: Daemon, path: string, signal?: AbortSignal): Promise<boolean> {
  return (await daemon.call("identify_path", { path }, signal)).identity === (await identify(path));
}

async function identify(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(() => undefined);
  if (found) return [found.dev, found.ino].map((number) => BigInt.asUintN(64, number)).join(":");
  return path === dirname(path) ? "" : identify(dirname(path));
}
