// Runs one replica's servers on the TypeScript SDK, with the tasks of MCP 2025-11-25.
// Prints their ports as a line of JSON.

const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");
const { InMemoryTaskStore } = require("@modelcontextprotocol/sdk/experimental/tasks");
const { McpServer } = require("@modelcontextprotocol/sdk/server/mcp.js");
const { StdioServerTransport } = require("@modelcontextprotocol/sdk/server/stdio.js");
const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
const { z } = require("zod");
const { recordRun, released } = require("./marks.js");

const HOUR_MS = 3_600_000;
const TOOL = { inputSchema: { call: z.string() } };
const FORM = { type: "object", properties: { value: { type: "string" } } };
const sessions = new Map();

const result = (text) => ({ content: [{ type: "text", text }] });

function createServer() {
  const capabilities = { logging: {}, tasks: { requests: { tools: { call: {} } } } };
  const server = new McpServer(
    { name: "work", version: "1" },
    { capabilities, taskStore: new InMemoryTaskStore() },
  );
  const tool = (name, run) =>
    server.registerTool(name, TOOL, async ({ call }, extra) => {
      recordRun(call);
      return result(await run(call, extra));
    });
  tool("plain", (call) => call);
  tool("secret", (call) => call);
  tool("progress", async (call, extra) => {
    const params = { progressToken: extra._meta.progressToken, progress: 1 };
    await extra.sendNotification({ method: "notifications/progress", params });
    await released(call);
    return call;
  });
  tool("question", async (call, extra) => {
    const ask = (options) =>
      server.server.elicitInput({ message: call, requestedSchema: FORM }, { ...options, timeout: HOUR_MS });
    // Over HTTP, the first question is part of the call's response, and the second takes the GET stream.
    const first = await ask({ relatedRequestId: extra.requestId });
    const second = await ask({});
    return first.content.value === call ? second.content.value : "the answer to another question";
  });
  server.experimental.tasks.registerToolTask("task", TOOL, {
    async createTask({ call }, { taskStore }) {
      recordRun(call);
      const task = await taskStore.createTask({ ttl: HOUR_MS, pollInterval: 3000 });
      released(call)
        .then(() => taskStore.storeTaskResult(task.taskId, "completed", result(call)))
        .catch(console.error);
      return { task };
    },
    getTask: (_, { taskId, taskStore }) => taskStore.getTask(taskId),
    getTaskResult: (_, { taskId, taskStore }) => taskStore.getTaskResult(taskId),
  });
  // A tool rule refuses these, so a client must not be led to depend on them.
  server.registerResource("notes", "work://notes", {}, () => ({ contents: [] }));
  server.registerPrompt("greeting", {}, () => ({ messages: [] }));
  return server;
}

async function openSession() {
  const transport = new StreamableHTTPServerTransport({
    sessionIdGenerator: randomUUID,
    onsessioninitialized: (id) => sessions.set(id, transport),
    onsessionclosed: (id) => sessions.delete(id),
  });
  await createServer().connect(transport);
  return transport;
}

async function serveHttp(request, response) {
  const id = request.headers["mcp-session-id"];
  const transport = id ? sessions.get(id) : await openSession();
  if (transport) await transport.handleRequest(request, response);
  else response.writeHead(404).end();
}

/** Serves a connection from `stdio.py`. */
function serveStdio(socket) {
  socket.on("error", console.error);
  return createServer().connect(new StdioServerTransport(socket, socket));
}

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

async function main() {
  const ports = {
    "ts-http": await listen(http.createServer({ keepAliveTimeout: HOUR_MS }, serveHttp)),
    "ts-stdio": await listen(net.createServer(serveStdio)),
  };
  console.log(JSON.stringify(ports));
}

main();
