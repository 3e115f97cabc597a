// The SDK's public names.

export type { CallOptions, Client, DialOptions, FollowOptions, Recipient, SendOptions } from "./client.js";
export { HomingError } from "./error.js";
export { type Caller, callerOf, type Handler } from "./handler.js";
export { type ConnectOptions, connect, type StartOptions, start } from "./launch.js";
export type { Message } from "./messages.js";
export type * as models from "./models.gen.js";
export type { Feeds, Operations } from "./operations.gen.js";
export type { ServeOptions, Service } from "./serve.js";
export type { Stream } from "./stream.js";
export type { Subscription } from "./subscription.js";
