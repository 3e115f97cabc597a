// Received messages.

import type { Daemon } from "./daemon.js";
import { hasCode, retry } from "./error.js";
import { propertyText } from "./json.js";
import { INBOX_MESSAGES_MAX, RESTART_MS_MAX } from "./limits.js";
import type { InboxMessage } from "./models.gen.js";
import type { Select } from "./subscription.js";

/** A message, which stays in the inbox until it is acknowledged. */
export interface Message extends InboxMessage {
  /** The text of `json`, with every digit of its numbers. */
  jsonText: string | undefined;
  /** Removes the message from the inbox. It waits a minute for a daemon that is down. */
  ack(): Promise<void>;
}

/** Selects each message once, although the daemon repeats them after a restart. */
export function newMessages(daemon: Daemon): Select<Message> {
  const seen = new Set<string>();
  return ({ name, text }) => {
    if (name !== "message") return undefined;
    const message: InboxMessage = JSON.parse(text);
    const key = `${message.from.node_id}/${message.id}`;
    if (seen.has(key)) return undefined;
    seen.add(key);
    const [oldest = key] = seen;
    if (seen.size > 2 * INBOX_MESSAGES_MAX) seen.delete(oldest);
    const messages = [{ from: message.from.node_id, id: message.id }];
    const ack = async () => {
      await retry(
        () => daemon.call("acknowledge", { messages }),
        (error, ms) => hasCode(error, "daemon_not_running") && ms < RESTART_MS_MAX,
      );
    };
    return { ...message, jsonText: propertyText(text, "json"), ack };
  };
}
