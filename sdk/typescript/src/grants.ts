// Refuses a grant that would allow more than it seems to.

import { failure } from "./error.js";
import type { ApproveRequest } from "./models.gen.js";

export function checkLimits({ limits }: ApproveRequest): void {
  for (const { service, tools, methods, paths } of limits ?? []) {
    if ([tools, methods, paths].some((list) => list?.length === 0)) {
      const hint = "leave out the service to deny it, or the list to allow all";
      throw failure("usage", `an empty list in the limits of ${service} would allow everything`, { hint });
    }
  }
}
