// Every limit of the SDK, with its reason.

/** The first and the longest pause between attempts. */
export const RETRY_MS_MIN = 20;
export const RETRY_MS_MAX = 500;
/** How long the daemon's backlog may stay full. */
export const BUSY_MS_MAX = 60_000;
/** How long a socket on macOS may refuse everyone before it counts as dead. */
export const REFUSED_MS_MAX = 2000;
/** How long the daemon may take to free the name of a service that just closed. */
export const RELEASE_MS_MAX = 500;
/** How long an acknowledgement waits for a daemon that restarts. */
export const RESTART_MS_MAX = 60_000;
/** The gateway closes idle connections after 30 s, so the client must do so earlier. */
export const IDLE_MS_MAX = 15_000;
/** How long requests may outlast their service, which is what `homing down` gives them. */
export const DRAIN_MS = 25_000;
/** How long the daemon gets to notice that a service is withdrawn. */
export const SETTLE_MS = 100;
/** A socket younger than this may belong to a server that is still starting. */
export const ABANDONED_MS_MIN = 60_000;
/** The daemon passes 64 KiB of headers, and adds its own. */
export const HEADER_BYTES_MAX = 128 * 1024;
/** The size of `sun_path`, minus the terminating NUL. */
export const SOCKET_PATH_BYTES_MAX = process.platform === "darwin" ? 103 : 107;
/** The limit in the Fetch standard. */
export const REDIRECTS_MAX = 20;
/** The inbox holds no more, so the daemon repeats no more. */
export const INBOX_MESSAGES_MAX = 8192;
