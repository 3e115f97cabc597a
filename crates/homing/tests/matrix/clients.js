// Makes the calls of the Node programs; clients.py describes its input and output.

const assert = require("node:assert");
const { execFile } = require("node:child_process");
const fs = require("node:fs");
const readline = require("node:readline");
const { inspect, promisify } = require("node:util");
const { hasRun, recordBegun, released } = require("./marks.js");

const INFO = { name: "matrix", version: "1" };
const INSPECTOR = `${process.env.NODE_PATH}/.bin/mcp-inspector`;
const capabilities = { elicitation: { form: {} } };
// The test has its own limit, which only detects a hang.
const timeout = 3_600_000;

const command = ([program, ...args]) => ({ command: program, args });
const options = (call) => ({ timeout, onprogress: () => recordBegun(call) });

async function answer({ params }) {
  recordBegun(params.message);
  await released(params.message);
  return { action: "accept", content: { value: params.message } };
}

async function connect(client, address, Stdio, Http) {
  const transport = Array.isArray(address) ? new Stdio(command(address)) : new Http(new URL(address));
  client.onerror = (error) => console.error(new Date(), address, error);
  await client.connect(transport, { timeout });
  await client.listTools(undefined, { timeout });
}

async function typescript2025(address) {
  const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
  const { StdioClientTransport } = require("@modelcontextprotocol/sdk/client/stdio.js");
  const { StreamableHTTPClientTransport } = require("@modelcontextprotocol/sdk/client/streamableHttp.js");
  const { ElicitRequestSchema } = require("@modelcontextprotocol/sdk/types.js");
  const client = new Client(INFO, { capabilities });
  client.setRequestHandler(ElicitRequestSchema, answer);
  await connect(client, address, StdioClientTransport, StreamableHTTPClientTransport);
  return async (name, call) => {
    const request = { name, arguments: { call } };
    if (name !== "task") return client.callTool(request, undefined, options(call));
    for await (const event of client.experimental.tasks.callToolStream(request, undefined, { timeout })) {
      if (event.type === "taskCreated") recordBegun(call);
      if (event.type === "error") throw event.error;
      if (event.type === "result") return event.result;
    }
  };
}

async function typescript2026(address) {
  const { Client, StreamableHTTPClientTransport } = require("@modelcontextprotocol/client");
  const { StdioClientTransport } = require("@modelcontextprotocol/client/stdio");
  // This keeps a subscription open, which must not hold up a stop.
  const listChanged = { tools: { onChanged() {} } };
  const client = new Client(INFO, { capabilities, listChanged, versionNegotiation: { mode: "auto" } });
  client.setRequestHandler("elicitation/create", answer);
  await connect(client, address, StdioClientTransport, StreamableHTTPClientTransport);
  assert.equal(client.getNegotiatedProtocolVersion(), "2026-07-28");
  return (name, call) => client.callTool({ name, arguments: { call } }, options(call));
}

function inspector(address) {
  const server = Array.isArray(address) ? command(address) : { type: "streamable-http", url: address };
  const work = { ...server, connectionTimeout: timeout, requestTimeout: timeout };
  return async (name, call) => {
    const config = `inspector-${call}.json`;
    fs.writeFileSync(config, JSON.stringify({ mcpServers: { work } }));
    const args = ["--cli", "--config", config, "--server", "work", "--stored-auth-only", "--quiet"];
    args.push("--method", "tools/call", "--tool-name", name, "--tool-arg", `call=${call}`);
    // It prints only the result, so only the server knows that a task has begun.
    const watch = setInterval(() => hasRun(call) && recordBegun(call), 500);
    try {
      return JSON.parse((await promisify(execFile)(INSPECTOR, args)).stdout);
    } catch (error) {
      throw new Error(error.stderr || error.message);
    } finally {
      clearInterval(watch);
    }
  };
}

const PROGRAMS = { "typescript-2025": typescript2025, "typescript-2026": typescript2026, inspector };
const clients = new Map();

readline.createInterface({ input: process.stdin }).on("line", async (line) => {
  const { cell, program, address, kind, call } = JSON.parse(line);
  if (!clients.has(cell)) clients.set(cell, PROGRAMS[program](address));
  let result;
  try {
    const callTool = await clients.get(cell);
    result = (await callTool(kind, call)).content[0].text;
  } catch (error) {
    result = error.cause ? `${error}: ${inspect(error.cause)}` : String(error);
  }
  console.log(JSON.stringify({ call, result }));
});
