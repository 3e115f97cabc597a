//! `mcp connect` without a peer: serves the [`Entry`] on standard input and output.

use std::path::PathBuf;

use clap::Args;
use homing_api::{ApiError, Code};
use homing_mcp_client::entry::{Capacity, Entry};

use super::{assistant, own_server};
use crate::commands::Outcome;
use crate::session::Session;

#[derive(Debug, Args)]
pub(super) struct EntryArgs {
    /// Without a peer: list the peers' tools by name, up to this many tools in all [default: only search them]
    #[arg(long, value_name = "COUNT", conflicts_with = "target")]
    max_tools: Option<usize>,
    /// Shorten those names to this many characters [default: 45]
    #[arg(long, value_name = "COUNT", requires = "max_tools", conflicts_with = "target")]
    max_name_length: Option<usize>,
    /// Begin all names of one server alike, so that one rule of the assistant covers them
    #[arg(long, requires = "max_tools", conflicts_with = "target")]
    same_prefix: bool,
    /// Do not list the servers that were imported from the assistant with this file
    #[arg(long, value_name = "FILE", requires = "max_tools", conflicts_with = "target")]
    assistant_file: Option<PathBuf>,
}

pub(super) async fn run(session: &Session, args: &EntryArgs) -> Outcome {
    refuse_timeout(session)?;
    let capacity =
        args.max_tools.map(|tools| Capacity::new(tools, args.max_name_length, args.same_prefix));
    let own = args.assistant_file.as_deref().map_or_default(assistant::entries);
    own_server::run(Entry::new(session.client()?.clone(), capacity.transpose()?, own)).await
}

/// Fails for `--timeout`, which limits the outages of one server.
pub(super) fn refuse_timeout(session: &Session) -> Result<(), ApiError> {
    if session.timeout.is_none() {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, "--timeout needs a peer here")
        .hint("omit it, and set the timeout for calls in the MCP client"))
}
