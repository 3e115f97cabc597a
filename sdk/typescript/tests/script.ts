// A program that must exit by itself, although it never closes its client.

import { text } from "node:stream/consumers";
import { start } from "homing";

const me = await start({ join: process.env.TOKEN, name: "script", listen: "127.0.0.1:0", ephemeral: true });
const response = await me.fetch("http://web.one.agent.internal/");
const answers = [await response.text(), await text((await me.dial("one", "cat")).end("bytes"))];
// Nothing reads this response.
await me.fetch("http://web.one.agent.internal/");
const events = me.events();
await events.ready;
await (await me.serve("brief", () => new Response())).close();
events.close();
console.log(JSON.stringify({ home: (await me.api("info")).home, answers }));
