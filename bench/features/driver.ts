// The TypeScript driver of run.py. Its argument is the file to save.

import { writeFile } from "node:fs/promises";
import { createInterface } from "node:readline";

import { connect } from "../../sdk/typescript/dist/index.js";

const path = process.argv[2];
const me = await connect();

async function post(url: string, value: unknown): Promise<void> {
  const headers = { "content-type": "application/json" };
  const response = await me.fetch(url, { method: "POST", headers, body: JSON.stringify(value) });
  const body = await response.text();
  if (!response.ok) throw new Error(body);
}

const operations: Record<string, (text: string) => Promise<unknown>> = {
  message: (text) => me.send("worker", text),
  event: (text) => me.publish("news", text),
  http: (text) => post("http://web.worker.agent.internal/", text),
  a2a: (text) => {
    const message = { messageId: "1", role: "ROLE_USER", parts: [{ text }] };
    const request = { jsonrpc: "2.0", id: 1, method: "SendMessage", params: { message } };
    return post("http://a2a.worker.agent.internal/a2a", request);
  },
  tool: (text) => me.api("call_tool", { server: "worker", tool: "count", arguments: { text } }),
  save: async (text) => {
    await writeFile(path, `${process.hrtime.bigint()}${text}`);
    await me.api("publish_content", { name: "model", path });
  },
  find: () => me.api("find", { query: "letters" }),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [feature, size, count] = line.split(" ");
  const [text, began] = ["x".repeat(Number(size)), performance.now()];
  for (let done = 0; done < Number(count); done++) await operations[feature](text);
  console.log((performance.now() - began) / 1e3);
}
