// A fleet of nine real members with replicas, tools, traffic and a few things wrong.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { fileURLToPath } from "node:url";
import { REGISTRY } from "./crowd.js";
import { eventually } from "./mesh.js";

export const POLICY = `default = "deny"

# Operators reach everything.
[[rule]]
from = "tag:admin"
to = "*"
services = ["*", "console"]

[[rule]]
from = "tag:worker"
to = "tag:search"
services = ["mcp"]

[[rule]]
from = "tag:worker"
to = "tag:notes"
services = ["mcp"]
tools = ["read_note", "add_note"]

[[rule]]
from = "tag:search"
to = "tag:db"
services = ["5432"]

# Workers read the plans, and cannot change them.
[[rule]]
from = "tag:worker"
to = "tag:admin"
services = ["plans"]
methods = ["GET"]
rate = "10/s"
`;

/** A draft that misspells a service and drops a tool. */
export const MISTAKEN = POLICY.replace('["plans"]', '["plnas"]').replace(', "add_note"', "");

const SIZES = { worker: 4, search: 2, notes: 1, db: 1 };
const TOOLS = {
  search: ["find_papers=Searches titles and abstracts", "cite=Formats a citation as a <cite> element"],
  notes: [
    `read_note=Returns a note${", and has a description as long as those of real servers".repeat(3)}`,
    "add_note=Stores a note",
    "delete_all=Deletes every note",
  ],
};
const TOOL_SERVER = fileURLToPath(new URL("tool-server.js", import.meta.url));

/** Returns the members by name. The admin is `planner`, and its registry can take a crowd. */
export async function buildFleet(mesh) {
  const server = http.createServer((_, response) => response.end("x".repeat(20_000)));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const planner = await mesh.agent("planner", REGISTRY);
  await planner.run("fleet", "create", "research", "--policy", mesh.file("policy.toml", POLICY));
  await planner.run("expose", `http://127.0.0.1:${server.address().port}`, "--name", "plans");
  const members = { planner };
  for (const [tag, size] of Object.entries(SIZES)) {
    const lifetime = tag === "db" ? ["--expires", "5d"] : [];
    const { token } = await planner.json("fleet", "invite", "research", "--tag", tag, ...lifetime);
    for (let number = 1; number <= size; number++) {
      const member = await mesh.agent(`${tag}-${number}`);
      members[member.name] = member;
      const expose = ["mcp", "expose", "--interchangeable", "--"];
      if (TOOLS[tag]) await member.run(...expose, process.execPath, TOOL_SERVER, ...TOOLS[tag]);
      if (tag === "notes") await member.publishCard("Notes", "Keeps the team's notes.");
      // Nothing listens on the database's socket.
      if (tag === "db") await member.run("expose", `unix:${mesh.dir}/down.sock`, "--name", "5432", "--tcp");
      await member.run("fleet", "join", mesh.file(`${tag}.token`, token));
    }
  }
  await makeCalls(members);
  await members["worker-4"].stop();
  const impostor = await mesh.agent("db-1", { HOMING_HOME: `${mesh.dir}/impostor` });
  await impostor.ask(planner, "--reason", "backup");
  return members;
}

/** Makes calls of which seven are denied, and only two of those at the admin. */
async function makeCalls(members) {
  const request = async (from, to, path, options) => {
    await eventually(() => members[from].run("wait", "online", `${to}.research`));
    const response = await fetch(`${members[from].info.gateway.url}/@${to}.research/${path}`, options);
    return { headers: response.headers, text: await response.text() };
  };
  const session = async (from, to, ...tools) => {
    const headers = { "content-type": "application/json", accept: "application/json, text/event-stream" };
    const post = (message) =>
      request(from, to, "mcp/", {
        method: "POST",
        headers,
        body: JSON.stringify({ jsonrpc: "2.0", ...message }),
      });
    const params = {
      protocolVersion: "2025-06-18",
      capabilities: {},
      clientInfo: { name: from, version: "1" },
    };
    const opened = await post({ id: 0, method: "initialize", params });
    headers["mcp-session-id"] = opened.headers.get("mcp-session-id") ?? assert.fail(opened.text);
    await post({ method: "notifications/initialized" });
    for (const [index, name] of tools.entries()) {
      await post({ id: index + 1, method: "tools/call", params: { name, arguments: {} } });
    }
    await request(from, to, "mcp/", { method: "DELETE", headers });
  };
  await session("worker-1", "search-1", "find_papers");
  await session("worker-2", "search-2", "find_papers", "find_papers", "cite");
  await session("worker-3", "search-1", "find_papers", "cite");
  await session("worker-1", "notes-1", "read_note", "delete_all", "delete_all");
  await session("worker-2", "notes-1", "add_note", "read_note", "delete_all");
  await request("search-1", "notes-1", "mcp/");
  for (const from of ["search-1", "search-2", "worker-1"]) await request(from, "db-1", "5432/");
  for (const from of ["worker-2", "worker-3"]) {
    for (const method of ["GET", "DELETE"]) await request(from, "planner", "plans/", { method });
  }
}
