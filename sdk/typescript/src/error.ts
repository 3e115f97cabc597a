// The SDK's error, and the repetition of attempts that fail for a while.

import { setTimeout as sleep } from "node:timers/promises";
import { RETRY_MS_MAX, RETRY_MS_MIN } from "./limits.js";
import type { ApiError, Code } from "./models.gen.js";
import { codes } from "./operations.gen.js";

/** A failure with the command line's codes. Its message includes the cause and the next step. */
export class HomingError extends Error {
  override readonly name = "HomingError";
  readonly code: Code;
  readonly why: string | undefined;
  readonly hint: string | undefined;
  /** Whether the same request may succeed later without intervention. */
  readonly retryable: boolean;
  readonly retryAfterMs: number | undefined;
  /** The exit code that the command line uses for it. */
  readonly exit: number;

  constructor(error: Omit<ApiError, "schema">) {
    super(error.message + (error.why ? `: ${error.why}` : "") + (error.hint ? ` (hint: ${error.hint})` : ""));
    this.code = error.code;
    this.why = error.why ?? undefined;
    this.hint = error.hint ?? undefined;
    this.retryable = error.retryable;
    this.retryAfterMs = error.retry_after_ms ?? undefined;
    this.exit = error.exit;
  }
}

/** Creates an error that the SDK detected itself. */
export function failure(
  code: keyof typeof codes,
  message: string,
  { cause, hint }: { cause?: unknown; hint?: string } = {},
): HomingError {
  const why = cause instanceof Error ? cause.message : cause?.toString();
  return new HomingError({ ...codes[code], code, message, why, hint });
}

/** Reads the error in a response of the daemon, or in a line that the program printed. */
export function parseError(text: string): HomingError | undefined {
  try {
    const error: ApiError = JSON.parse(text);
    return error.schema === "homing.error/v1" ? new HomingError(error) : undefined;
  } catch {
    return undefined;
  }
}

/** Tells whether an error has one of these codes, which may be Homing's or the system's. */
export function hasCode(error: unknown, ...wanted: Code[]): boolean {
  return error instanceof Error && "code" in error && wanted.includes(String(error.code));
}

/** Refuses the options that are left over, since JavaScript has no compiler to find a misspelt one. */
export function refuseOptions(others: object): void {
  const [name] = Object.keys(others);
  if (name) throw failure("usage", `unknown option \`${name}\``, { hint: "the SDK's README lists them" });
}

/** Repeats `attempt` while it fails with a transient error. */
export async function retry<T>(
  attempt: () => Promise<T>,
  isTransient: (error: unknown, elapsedMs: number) => boolean,
  signal?: AbortSignal,
): Promise<T> {
  const started = performance.now();
  for (let delay = RETRY_MS_MIN; ; delay = Math.min(2 * delay, RETRY_MS_MAX)) {
    signal?.throwIfAborted();
    try {
      return await attempt();
    } catch (error) {
      if (!isTransient(error, performance.now() - started)) throw error;
    }
    await sleep(delay, undefined, { signal }).catch(() => signal?.throwIfAborted());
  }
}

/** Calls `action` when a signal aborts, or at once if it has. The result cancels that. */
export function onAbort(signal: AbortSignal | undefined, action: () => void): () => void {
  if (signal?.aborted) action();
  signal?.addEventListener("abort", action, { once: true });
  return () => signal?.removeEventListener("abort", action);
}
