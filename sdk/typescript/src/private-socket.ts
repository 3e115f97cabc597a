// Unix sockets that only the daemon's user can connect to.

import { once } from "node:events";
import { lchownSync, lstatSync, mkdtempSync, readdirSync, rmdirSync, rmSync, statSync } from "node:fs";
import type { Server } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { connectUnix, type Daemon } from "./daemon.js";
import { hasCode } from "./error.js";
import { ABANDONED_MS_MIN } from "./limits.js";

// `.js` with six characters and `/s` is as long as `homing.sock`, so it fits wherever that does.
const PREFIX = ".js";
const FOLDER = /^\.js\w{6}$/;
const NAME = "s";

/** Makes a server listen until it closes, and returns its path. */
export async function listenPrivately(server: Server, daemon: Daemon): Promise<string> {
  const folder = createFolder(dirname(daemon.socketPath));
  const path = join(folder, NAME);
  try {
    await once(server.listen(path), "listening");
    const owner = statSync(daemon.socketPath, { throwIfNoEntry: false });
    // Root may use the daemon of another user.
    if (owner && owner.uid !== 0 && process.geteuid?.() === 0) {
      for (const each of [path, folder]) lchownSync(each, owner.uid, owner.gid);
    }
  } catch (error) {
    server.close();
    remove(path);
    throw error;
  }
  server.once("close", () => remove(path));
  removeAbandoned(dirname(folder), daemon).catch(() => {});
  return path;
}

/** Prefers the daemon's folder, because a unit or a container has temporary files of its own. */
function createFolder(parent: string): string {
  try {
    return mkdtempSync(join(parent, PREFIX));
  } catch {
    return mkdtempSync(join(tmpdir(), PREFIX));
  }
}

/** Removes the sockets of programs that ended without closing them. */
async function removeAbandoned(parent: string, daemon: Daemon): Promise<void> {
  const { services } = await daemon.call("services");
  for (const entry of readdirSync(parent, { withFileTypes: true })) {
    if (!entry.isDirectory() || !FOLDER.test(entry.name)) continue;
    const path = join(parent, entry.name, NAME);
    // On macOS, a busy server refuses connections too.
    if (services.some(({ target }) => target?.path === path)) continue;
    try {
      const found = lstatSync(path);
      if (found.isSocket() && Date.now() - found.mtimeMs > ABANDONED_MS_MIN)
        (await connectUnix(path)).destroy();
    } catch (error) {
      if (hasCode(error, "ECONNREFUSED")) remove(path);
    }
  }
}

function remove(path: string): void {
  try {
    rmSync(path, { force: true });
    rmdirSync(dirname(path));
  } catch {
    // A temporary home goes with its daemon.
  }
}
