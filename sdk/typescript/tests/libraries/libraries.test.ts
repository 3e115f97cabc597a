// The libraries in the README, each by name and by tag, with nothing but `me.fetch`.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { SendMessageRequest } from "@a2a-js/sdk";
import { ClientFactory, DefaultAgentCardResolver, JsonRpcTransportFactory } from "@a2a-js/sdk/client";
import { createMCPClient } from "@ai-sdk/mcp";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import Anthropic from "@anthropic-ai/sdk";
import { MCPClient } from "@mastra/mcp";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { streamText } from "ai";
import OpenAI from "openai";
import { eventually, Mesh, startFleet } from "../mesh.js";
import * as servers from "./servers.js";

const { planner, one, two } = await startFleet(new Mesh());
const { fetch } = planner.me;
for (const { me } of [one, two]) {
  const answer = `at ${me.self.name}`;
  await me.serve("mcp", servers.mcp(answer), { protocol: "mcp" });
  await me.serve("a2a", servers.agent(answer, `http://a2a.${me.self.name}.agent.internal/`));
  await me.serve("model", servers.model(answer));
}
await eventually(async () => {
  const { services } = await planner.me.api("fleet_services");
  assert.equal(services.find(({ service }) => service === "model")?.replicas.length, 2);
});

const question = {
  model: "any",
  max_tokens: 9,
  stream: true as const,
  messages: [{ role: "user" as const, content: "where?" }],
};

const libraries: Record<string, (host: string) => Promise<unknown>> = {
  async "@modelcontextprotocol/sdk"(host) {
    const client = new Client({ name: "planner", version: "1" });
    await client.connect(new StreamableHTTPClientTransport(new URL(`http://mcp.${host}/`), { fetch }));
    return client.callTool({ name: "where" }).finally(() => client.close());
  },
  async "@ai-sdk/mcp"(host) {
    const client = await createMCPClient({ transport: { type: "http", url: `http://mcp.${host}/`, fetch } });
    const result = await (await client.tools()).where?.execute({}, {} as never);
    await client.close();
    return result;
  },
  async "@mastra/mcp"(host) {
    const client = new MCPClient({ servers: { worker: { url: new URL(`http://mcp.${host}/`), fetch } } });
    const result = await (await client.listTools()).worker_where?.execute?.({}, {} as never);
    await client.disconnect();
    return result;
  },
  async openai(host) {
    const client = new OpenAI({ baseURL: `http://model.${host}/v1`, apiKey: "none", maxRetries: 0, fetch });
    let answer = "";
    for await (const chunk of await client.chat.completions.create(question))
      answer += chunk.choices[0]?.delta.content;
    return answer;
  },
  async "@anthropic-ai/sdk"(host) {
    const client = new Anthropic({ baseURL: `http://model.${host}`, apiKey: "none", maxRetries: 0, fetch });
    let answer = "";
    for await (const event of await client.messages.create(question)) {
      if (event.type === "content_block_delta" && event.delta.type === "text_delta")
        answer += event.delta.text;
    }
    return answer;
  },
  async ai(host) {
    const provider = createOpenAICompatible({ name: "worker", baseURL: `http://model.${host}/v1`, fetch });
    return streamText({ model: provider("any"), prompt: "where?", maxRetries: 0 }).text;
  },
  async "@a2a-js/sdk"(host) {
    const factory = new ClientFactory({
      transports: [new JsonRpcTransportFactory({ fetchImpl: fetch })],
      cardResolver: new DefaultAgentCardResolver({ fetchImpl: fetch }),
    });
    const client = await factory.createFromUrl(`http://a2a.${host}/`);
    const message = { messageId: randomUUID(), role: "ROLE_USER", parts: [{ text: "where?" }] };
    return client.sendMessage(SendMessageRequest.fromJSON({ message }));
  },
};

for (const [name, ask] of Object.entries(libraries)) {
  test(`${name} works by name`, async () => {
    assert.match(JSON.stringify(await ask("one.agent.internal")), /"at one"/);
  });
  test(`${name} works by tag`, async () => {
    for (let round = 0; round < 4; round++) {
      assert.match(JSON.stringify(await ask("worker.tag.agent.internal")), /"at (one|two)"/);
    }
  });
}

test("an idle MCP session does not delay a close, and goes on at the successor", async () => {
  const options = { protocol: "mcp", drain_ms: 600_000 };
  const first = servers.mcp("first");
  let isListening = false;
  const service = await one.me.serve(
    "tools",
    (request, caller) => {
      isListening ||= request.method === "GET";
      return first(request, caller);
    },
    options,
  );
  const client = new Client({ name: "planner", version: "1" });
  await client.connect(new StreamableHTTPClientTransport(new URL("agent://one/tools"), { fetch }));
  try {
    await eventually(() => assert(isListening));
    await service.close();
    await one.me.serve("tools", servers.mcp("second"), options);
    assert.match(JSON.stringify(await client.callTool({ name: "where" })), /second/);
  } finally {
    await client.close();
  }
});
