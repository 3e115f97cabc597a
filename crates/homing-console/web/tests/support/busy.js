// Makes a fleet look busy without running its members. The console is a client of its daemon's socket, so
// a proxy takes the socket's place and changes some of the answers.

import assert from "node:assert/strict";
import { once } from "node:events";
import { renameSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { eventually } from "./mesh.js";

/** Passes the API's answers for the paths in `edits` through those functions. Returns the undoing. */
export async function editAnswers(agent, edits) {
  const [front, socketPath] = ["homing.sock", "real.sock"].map((name) => join(agent.env.HOMING_HOME, name));
  const proxy = http.createServer((request, response) => {
    const { method, url: path, headers } = request;
    const onward = http.request({ socketPath, method, path, headers, agent: false }, async (answer) => {
      const edit = answer.statusCode === 200 && edits[path.split("?")[0]];
      if (!edit) return answer.pipe(response.writeHead(answer.statusCode, answer.headers));
      const { "content-length": _, ...rest } = answer.headers;
      response.writeHead(200, rest).end(JSON.stringify(edit(await json(answer))));
    });
    request.pipe(onward).on("error", () => response.destroy());
  });
  renameSync(front, socketPath);
  await once(proxy.listen(front).unref(), "listening");
  return () => {
    proxy.close().closeAllConnections();
    renameSync(socketPath, front);
  };
}

/** Returns an edge of the map. `denied` calls are blamed on the policy's default. */
export function edge(from, to, service, served, denied = 0) {
  const rule = denied ? "research default" : null;
  return { from, to, service, served, denied, failed: 0, total_bytes: served * 20_000, rule };
}

/** The tags of caller and host, the service, the hosts of each caller, and the calls to each. */
const FLOWS = [
  ["crawler", "gpu", "infer", 12, 90],
  ["crawler", "search", "mcp", 2, 400],
  ["crawler", "cache", "redis", 2, 2_000],
  ["gpu", "cache", "redis", 1, 150],
  ["gpu", "admin", "plans", 1, 3],
  ["edge", "gpu", "infer", 3, 12],
  ["search", "db", "5432", 1, 30_000],
  ["admin", "edge", "sensors", 30, 60],
];
/** The tags of caller and host, the service, and the number of callers that are denied. */
const DENIALS = [
  ["crawler", "db", "5432", 23],
  ["crawler", "notes", "mcp", 14],
  ["edge", "cache", "redis", 2],
  ["gpu", "admin", "plans", 1],
];

function traffic(members) {
  const tagged = (tag) => members.filter(({ tags }) => tags.includes(tag));
  const served = FLOWS.flatMap(([from, to, service, spread, calls]) => {
    const hosts = tagged(to);
    return tagged(from).flatMap((caller, n) =>
      Array.from({ length: spread }, (_, k) =>
        edge(caller, hosts[(n * spread + k) % hosts.length], service, calls + (((n + k) * 37) % calls)),
      ),
    );
  });
  const denied = DENIALS.flatMap(([from, to, service, callers]) =>
    tagged(from)
      .slice(0, callers)
      .map((caller, n) => edge(caller, tagged(to)[0], service, 0, 1 + ((n * 7) % 40))),
  );
  // The database is down.
  const outcome = (one) => (one.service === "5432" ? { ...one, served: 0, failed: one.served } : one);
  return [...denied, ...served.map(outcome)];
}

/** Shows nearly all members that `enlist` has added as online, with an hour of calls between them. */
export async function animate(admin) {
  const { members } = await admin.json("api", "GET", "/v1/fleets/members");
  // The list of agents learns of new members later than the fleet's own list.
  await eventually(async () => {
    const { total } = await admin.json("api", "GET", "/v1/agents?fleet=research&limit=1");
    assert.equal(total, members.length - 1);
  });
  const woken = members.filter(({ name }) => /-\d{3}$/.test(name) && !name.endsWith("077"));
  const ids = new Set(woken.map(({ node_id }) => node_id));
  const running = members.filter(({ node_id, online }) => online || ids.has(node_id));
  const wake = (agents, fields) => agents.map((one) => (ids.has(one.node_id) ? { ...one, ...fields } : one));
  const { software } = members.find(({ is_self }) => is_self);
  const online = { online: true, software, last_seen: new Date().toISOString() };
  const edges = traffic(running);
  const tools = edges
    .filter(({ service }) => service === "mcp")
    .map((one) => ({ ...one, tool: one.denied ? "add_note" : "find_papers" }));
  await editAnswers(admin, {
    "/v1/fleets/members": (list) => ({ ...list, members: wake(list.members, online) }),
    "/v1/agents": (list) => ({ ...list, agents: wake(list.agents, online) }),
    "/v1/fleets/services": (list) => ({
      ...list,
      services: list.services.map((one) => ({ ...one, replicas: wake(one.replicas, { health: "ready" }) })),
    }),
    "/v1/calls/map": (map) => ({
      ...map,
      edges: [...map.edges, ...edges],
      tools: [...(map.tools ?? []), ...tools],
      answered: running.length,
      missing: map.missing.filter(({ agent }) => !ids.has(agent.node_id)),
    }),
  });
}
