// A stdio MCP server. Each argument is a tool, as NAME=DESCRIPTION.

import { createInterface } from "node:readline";

const tools = process.argv.slice(2).map((argument) => {
  const [name, ...description] = argument.split("=");
  return { name, description: description.join("="), inputSchema: { type: "object" } };
});
const serverInfo = { name: "tools", version: "1" };
const results = {
  initialize: { protocolVersion: "2025-06-18", capabilities: { tools: {} }, serverInfo },
  "tools/list": { tools },
  "tools/call": { content: [{ type: "text", text: "done" }] },
};

for await (const line of createInterface({ input: process.stdin })) {
  const { id, method } = JSON.parse(line);
  const result = results[method];
  const answer = result ? { result } : { error: { code: -32601, message: "unknown method" } };
  if (id !== undefined) console.log(JSON.stringify({ jsonrpc: "2.0", id, ...answer }));
}
