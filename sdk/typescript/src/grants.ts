// Refuses a grant that would allow more than it seems to.

import type { Daemon } from "./daemon.js";
import { failure, hasCode } from "./error.js";
import type { ApproveRequest } from "./models.gen.js";

export async function checkLimits(
  daemon: Daemon,
  { limits }: ApproveRequest,
  signal?: AbortSignal,
): Promise<void> {
  if (!limits?.length) return;
  for (const { service, tools, methods, paths } of limits) {
    if ([tools, methods, paths].some((list) => list?.length === 0)) {
      const hint = "leave out the service to deny it, or the list to allow all";
      throw failure("usage", `an empty list in the limits of ${service} would allow everything`, { hint });
    }
  }
  // Limits came with the call log, and a daemon from before would ignore them.
  await daemon.call("calls", { limit: 1 }, signal).catch((error) => {
    if (!hasCode(error, "usage")) throw error;
    throw failure("version_incompatible", "the daemon is too old for limits", { hint: "homing restart" });
  });
}
