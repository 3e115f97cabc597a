// A fleet of twelve real members with replicas, traffic and a few things wrong.

import { once } from "node:events";
import http from "node:http";
import { REGISTRY } from "./crowd.js";
import { eventually } from "./mesh.js";

const POLICY = `default = "deny"

# Operators reach everything.
[[rule]]
from = "tag:admin"
to = "*"
services = ["*", "console"]

[[rule]]
from = "tag:worker"
to = "tag:search"
services = ["search"]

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

/** The number of members with each tag, and the service that they offer. */
const ROLES = { worker: [6], search: [3, "search"], db: [2, "5432"] };

/** Returns the members by name. The admin is `planner`, and its registry can take a crowd. */
export async function buildFleet(mesh) {
  const server = http.createServer((_, response) => response.end("x".repeat(20_000)));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const planner = await mesh.agent("planner", REGISTRY);
  await planner.run("fleet", "create", "research", "--policy", mesh.file("policy.toml", POLICY));
  await planner.run("expose", `http://127.0.0.1:${server.address().port}`, "--name", "plans");
  const members = { planner };
  for (const [tag, [count, service]] of Object.entries(ROLES)) {
    const lifetime = tag === "db" ? ["--expires", "5d"] : [];
    const { token } = await planner.json("fleet", "invite", "research", "--tag", tag, ...lifetime);
    for (let number = 1; number <= count; number++) {
      const member = await mesh.agent(`${tag}-${number}`);
      members[member.name] = member;
      await member.run("fleet", "join", mesh.file(`${tag}.token`, token));
      // Nothing listens on the third replica's socket.
      const target = number === 3 ? `unix:${mesh.dir}/down.sock` : `127.0.0.1:${server.address().port}`;
      if (service) await member.run("expose", target, "--name", service);
    }
  }

  const call = async (from, to, service, method = "GET") => {
    const url = `${members[from].info.gateway.url}/@${to}.research/${service}/papers`;
    const response = await fetch(url, { method });
    await response.arrayBuffer();
    if (!response.ok && response.status !== 403) throw new Error(`${from} → ${to}: ${response.status}`);
  };
  for (let round = 0; round < 12; round++) {
    await eventually(() => call(`worker-${(round % 4) + 1}`, `search-${(round % 2) + 1}`, "search"));
  }
  await call("worker-1", "search-3", "search").catch(() => {});
  await eventually(() => call("search-1", "db-1", "5432"));
  await eventually(() => call("planner", "search-1", "search"));
  await eventually(() => call("worker-1", "db-1", "5432"));
  for (const from of ["worker-2", "worker-3", "worker-2"]) {
    for (const method of ["GET", "DELETE"]) await eventually(() => call(from, "planner", "plans", method));
  }
  await Promise.all([members["worker-5"].stop(), members["worker-6"].stop()]);
  await (await mesh.agent("db-1", { HOMING_HOME: `${mesh.dir}/impostor` })).ask(
    planner,
    "--reason",
    "backup",
  );
  return members;
}
