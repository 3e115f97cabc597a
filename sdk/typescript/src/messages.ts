// Received messages.

import type { Daemon } from "./daemon.js";
import { failure, hasCode, retry } from "./error.js";
import { propertyText, stringify } from "./json.js";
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

/** Ends the text of an event that is a JSON value (sdk/README.md). */
const JSON_MARK = " \t";

/** Returns the text of the event that carries a value. */
export function eventText(body: unknown): string {
  if (typeof body === "string" && !body.endsWith(JSON_MARK)) return body;
  const json = propertyText(stringify({ body }), "body");
  if (json === undefined) throw failure("usage", `JSON cannot hold a value of type ${typeof body}`);
  return json + JSON_MARK;
}

/** Gives an event that carries a value the properties of a JSON message. */
function withValue(message: Message): Message {
  const { text, ...rest } = message;
  if (message.kind !== "event" || !text?.endsWith(JSON_MARK)) return message;
  try {
    return { ...rest, json: JSON.parse(text), jsonText: text.trim() };
  } catch {
    return message;
  }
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
    return withValue({ ...message, jsonText: propertyText(text, "json"), ack });
  };
}
