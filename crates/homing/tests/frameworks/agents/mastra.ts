// Two agents as in Mastra's quickstart, with the scripted model.

import { Agent } from "@mastra/core/agent";
import { Mastra } from "@mastra/core/mastra";

function agent(id: string): Agent {
  return new Agent({
    id,
    name: id,
    instructions: `You are <${id} ${process.env.RELEASE}>.`,
    model: { id: "local/scripted", url: process.env.OPENAI_BASE_URL },
  });
}

export const mastra = new Mastra({ agents: { flights: agent("flights"), hotels: agent("hotels") } });
