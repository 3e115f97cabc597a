// What a worker serves: the official MCP and A2A servers, and a stand-in for a model.

import { randomUUID } from "node:crypto";
import { AgentCard, Message } from "@a2a-js/sdk";
import * as a2a from "@a2a-js/sdk/server";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { WebStandardStreamableHTTPServerTransport as Transport } from "@modelcontextprotocol/sdk/server/webStandardStreamableHttp.js";
import type { Handler } from "homing";

/** Keeps sessions, so that a request at the wrong replica fails. */
export function mcp(answer: string): Handler {
  const sessions = new Map<string, Transport>();
  return async (request) => {
    const known = request.headers.get("mcp-session-id");
    if (known) return sessions.get(known)?.handleRequest(request) ?? new Response(null, { status: 404 });
    const id = randomUUID();
    const transport = new Transport({ sessionIdGenerator: () => id });
    sessions.set(id, transport);
    const server = new McpServer({ name: "worker", version: "1" });
    server.registerTool("where", {}, () => ({ content: [{ type: "text", text: answer }] }));
    await server.connect(transport);
    return transport.handleRequest(request);
  };
}

export function agent(answer: string, url: string): Handler {
  const card = {
    name: "worker",
    version: "1",
    capabilities: {},
    supportedInterfaces: [{ url, protocolBinding: "JSONRPC", protocolVersion: "1.0" }],
  };
  const executor: a2a.AgentExecutor = {
    async execute(_, bus) {
      const message = Message.fromJSON({
        messageId: randomUUID(),
        role: "ROLE_AGENT",
        parts: [{ text: answer }],
      });
      bus.publish(a2a.AgentEvent.message(message));
      bus.finished();
    },
    async cancelTask() {},
  };
  const handler = new a2a.DefaultRequestHandler(
    AgentCard.fromJSON(card),
    new a2a.InMemoryTaskStore(),
    executor,
  );
  const transport = new a2a.JsonRpcTransportHandler(handler);
  return async (request) => {
    if (request.method === "GET") return Response.json(card);
    return Response.json(await transport.handle(await request.text(), new a2a.ServerCallContext()));
  };
}

/** Streams the answer letter by letter, in Anthropic's format or in OpenAI's. */
export function model(answer: string): Handler {
  const type = "content_block_delta";
  const anthropic = (text: string) =>
    `event: ${type}\ndata: ${JSON.stringify({ type, index: 0, delta: { type: "text_delta", text } })}\n\n`;
  const openai = (content: string) =>
    `data: ${JSON.stringify({ choices: [{ index: 0, delta: { content }, finish_reason: content ? null : "stop" }] })}\n\n`;
  return async (request) => {
    await request.json();
    const events = [...answer, ""].map(request.url.endsWith("/v1/messages") ? anthropic : openai);
    const body = new ReadableStream({
      pull: (stream) =>
        events.length ? stream.enqueue(new TextEncoder().encode(events.shift())) : stream.close(),
    });
    return new Response(body, { headers: { "content-type": "text/event-stream" } });
  };
}
