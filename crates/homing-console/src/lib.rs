//! The web console: server-rendered pages over the local API.
//!
//! ```text
//! browser ─► port (link, cookie) ─┐           ┌─► screens ─► ui, drawings
//!                                 ├─► routes ─┤      ▼
//! peer ───► tunnel (scope) ───────┘           └─► actions ─► backend ─► local API, or a peer's console
//! ```
//! Pages work without JavaScript. The modules in `web/assets` add live updates, virtual scrolling
//! and proof verification. See `docs/guides/console.md`.

mod actions;
mod assets;
mod backend;
mod console;
mod diff;
mod drawings;
mod guard;
mod limits;
mod port;
mod routes;
mod screens;
mod server;
mod session;
mod ui;
mod visit;

pub use console::Console;
pub use server::Connection;
pub use session::Role;
