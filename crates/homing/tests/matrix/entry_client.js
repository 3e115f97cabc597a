// The official TypeScript clients on one entry; entry_client.py describes the input and output.

const assert = require("node:assert");
const readline = require("node:readline");

const [year, command, ...args] = process.argv.slice(2);
const isOld = year === "2025";
const load = (old, path) => require(`@modelcontextprotocol/${isOld ? `sdk/client/${old}.js` : path}`);
const { Client } = load("index", "client");
const { StdioClientTransport: Stdio } = load("stdio", "client/stdio");
const { StreamableHTTPClientTransport: Http } = load("streamableHttp", "client");

async function report(work) {
  const began = performance.now();
  const facts = await work();
  console.log(JSON.stringify({ ms: performance.now() - began, ...facts }));
}

async function main() {
  const client = new Client({ name: "entry", version: "1" }, { versionNegotiation: { mode: "auto" } });
  await report(async () => {
    await client.connect(args.length ? new Stdio({ command, args }) : new Http(new URL(command)));
    assert(isOld || client.getNegotiatedProtocolVersion().startsWith(year));
    return { tools: (await client.listTools()).tools.map((tool) => tool.name) };
  });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const progress = [];
    const options = { onprogress: ({ message }) => progress.push(message) };
    const rest = isOld ? [undefined, options] : [options];
    await report(async () => ({ progress, ...(await client.callTool(JSON.parse(line), ...rest)) }));
  }
  await client.close();
}

main();
