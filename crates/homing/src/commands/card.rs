//! The arguments of `homing card`.
//!
//! The commands are implemented in [`mod@write`] (init, lint, publish) and [`view`] (show, get).

mod claims;
mod files;
mod view;
mod write;

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use homing_registry::cards::guard::AllowedNetwork;
use homing_registry::cards::target::{Target, TargetError};
use homing_registry::cards::{Fetcher, FetcherConfig};

pub(super) use claims::{
    local_fetcher, warn_about_unserved, warn_if_advertised, withdraw_if_advertised,
};
pub(super) use files::{hex, read, read_text, read_up_to, save, write_error};
pub(super) use write::warn_about_local_urls;

use super::Outcome;
use crate::session::Session;

/// Create, publish and inspect A2A agent cards
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("card"))]
pub(crate) enum CardCommand {
    /// Create a card template for this agent
    #[command(after_help = help_text!("card-init"))]
    Init(InitArgs),
    /// Check a card for errors and compatibility problems
    #[command(after_help = help_text!("card-lint"))]
    Lint {
        /// The card, or - for standard input
        file: PathBuf,
    },
    /// Show a card and who signed it
    #[command(after_help = help_text!("card-show"))]
    Show(ShowArgs),
    /// Sign a card and publish it in this agent's record
    #[command(after_help = help_text!("card-publish"))]
    Publish(PublishArgs),
    /// Download an agent's card exactly as published
    #[command(after_help = help_text!("card-get"))]
    Get {
        /// A peer's name, address or node ID, or tag:TAG
        peer: String,
        /// Write the card to this file [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
        #[command(flatten)]
        fetch: FetchArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The file to create
    #[arg(default_value = "agent-card.json")]
    file: PathBuf,
    /// The agent's display name [default: its name or address]
    #[arg(long)]
    title: Option<String>,
    /// A short description of the agent
    #[arg(long)]
    description: Option<String>,
    /// The URL of its A2A interface [default: `http://a2a.NAME.agent.internal/`]
    #[arg(long)]
    url: Option<String>,
    /// Overwrite an existing file
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// A peer's name, address or node ID; a file (with a slash or .json); or a URL
    what: String,
    /// Print only the card's JSON
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    fetch: FetchArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PublishArgs {
    /// The card to publish, or - for standard input
    #[arg(required_unless_present = "withdraw")]
    file: Option<PathBuf>,
    /// The URL at which you will serve the card [default: this agent serves it to its peers]
    #[arg(long, value_parser = location)]
    url: Option<String>,
    /// Publish the card without signing it
    #[arg(long)]
    unsigned: bool,
    /// Withdraw the published card
    #[arg(long, conflicts_with_all = ["file", "url", "unsigned"])]
    withdraw: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FetchArgs {
    /// Allow fetching from this private network; may be repeated
    #[arg(long, value_name = "NETWORK", value_parser = AllowedNetwork::from_str)]
    allow_private: Vec<AllowedNetwork>,
    /// Allow fetching over plain HTTP
    #[arg(long)]
    allow_http: bool,
}

pub(crate) async fn run(session: &Session, command: CardCommand) -> Outcome {
    match command {
        CardCommand::Init(args) => write::init(session, &args).await,
        CardCommand::Lint { file } => write::lint_file(session, &file),
        CardCommand::Show(args) => view::show(session, &args).await,
        CardCommand::Publish(args) => write::publish(session, args).await,
        CardCommand::Get { peer, to, fetch } => {
            view::get(session, &peer, to.as_deref(), &fetch).await
        }
    }
}

/// Parses the place where a card is served: a web URL that may be fetched, or a path in the tunnel.
pub(super) fn location(text: &str) -> Result<String, TargetError> {
    if !text.starts_with('/') {
        Target::parse(text, true)?;
    }
    Ok(text.to_owned())
}

impl FetchArgs {
    fn fetcher(&self) -> Fetcher {
        Fetcher::new(FetcherConfig {
            allow_private: self.allow_private.clone(),
            allow_http: self.allow_http,
            ..FetcherConfig::default()
        })
    }
}
