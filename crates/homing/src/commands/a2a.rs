//! `homing a2a`: exposes and calls A2A agents through the mesh.
//!
//! ```text
//! a2a expose URL   card of URL ──► this agent's published card    its origin ──► service "a2a"
//! ```
//! The client is [`homing_mcp_client::a2a`]. Cards are created and signed in [`super::card`].

mod call;
mod expose;
mod transcript;

use clap::Subcommand;
use homing_mcp_client::a2a::SERVICE;

use super::Outcome;
use crate::session::Session;

/// Share an A2A agent with trusted peers, or call theirs
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("a2a"))]
pub(crate) enum A2aCommand {
    /// Expose an A2A agent and publish its card; persists across restarts
    #[command(after_help = help_text!("a2a-expose"))]
    Expose(Box<expose::ExposeArgs>),
    /// Send a message to a peer's agent and print the reply
    #[command(after_help = help_text!("a2a-call"))]
    Call(call::CallArgs),
}

pub(crate) async fn run(session: &Session, command: A2aCommand) -> Outcome {
    match command {
        A2aCommand::Expose(args) => expose::run(session, &args).await,
        A2aCommand::Call(args) => call::run(session, &args).await,
    }
}
