//! The commands. Each file holds the arguments, logic and output of one group.

pub(crate) mod a2a;
pub(crate) mod attest;
pub(crate) mod audit;
pub(crate) mod call_map;
pub(crate) mod calls;
pub(crate) mod card;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod daemon;
pub(crate) mod daemon_run;
pub(crate) mod delegation;
pub(crate) mod demo;
pub(crate) mod dht;
pub(crate) mod dns;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod explain;
pub(crate) mod expose;
mod expose_flags;
mod exposing;
pub(crate) mod fetch;
pub(crate) mod find;
pub(crate) mod fleet;
pub(crate) mod forward;
mod forward_flags;
pub(crate) mod gossip;
mod header_file;
pub(crate) mod info;
mod join_flags;
pub(crate) mod key;
pub(crate) mod lab;
pub(crate) mod last_start;
mod launch;
pub(crate) mod listen;
pub(crate) mod logs;
pub(crate) mod mcp;
pub(crate) mod name;
pub(crate) mod netcheck;
mod own_service;
mod owners;
pub(crate) mod ping;
mod plan;
mod preflight;
mod process;
mod program_path;
mod progress;
mod prompt;
mod public;
pub(crate) mod publish;
pub(crate) mod record;
pub(crate) mod recv;
pub(crate) mod reference;
pub(crate) mod registry;
pub(crate) mod relay;
pub(crate) mod replica;
pub(crate) mod resolve;
pub(crate) mod restart;
pub(crate) mod role;
pub(crate) mod run;
mod selection;
pub(crate) mod send;
pub(crate) mod service;
pub(crate) mod services;
pub(crate) mod share;
mod sidecar;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod streams;
pub(crate) mod support_bundle;
pub(crate) mod timeout;
pub(crate) mod tools;
pub(crate) mod topic;
mod trial;
pub(crate) mod trust;
pub(crate) mod up;
pub(crate) mod url;
pub(crate) mod wait;

use homing_api::{ApiError, Code};

use crate::args::Command;
use crate::output;
use crate::session::Session;

/// A command's exit code or error.
pub(crate) type Outcome = Result<u8, ApiError>;

pub(crate) const OK: u8 = 0;

/// Runs one command, and applies `--timeout` to its `scope`.
pub(crate) async fn run(session: &Session, command: Command, scope: timeout::Scope) -> Outcome {
    // The future holds the state of every command, which is too large to copy on the stack.
    scope.limit(session, Box::pin(dispatch(session, command))).await
}

async fn dispatch(session: &Session, command: Command) -> Outcome {
    selection::check(session, &command).await?;
    match command {
        Command::Up(args) => up::run(session, &args).await,
        Command::Down { grace } => daemon::stop(session, grace).await,
        Command::Drain(args) => drain::run(session, &args).await,
        Command::Restart(args) => restart::run(session, args).await,
        Command::Info(args) => info::run(session, &args).await,
        Command::Status(args) => status::run(session, &args).await,
        Command::Wait(command) => wait::run(session, &command).await,
        Command::Doctor => doctor::run(session).await,
        Command::Explain(args) => explain::run(session, args).await,
        Command::Logs(args) => logs::run(session, &args).await,
        Command::SupportBundle(args) => support_bundle::run(session, &args).await,
        Command::Demo => demo::run(session).await,
        Command::Daemon(command) => daemon::run(session, command).await,
        Command::Service(args) => service::run(session, args).await,
        Command::Key(command) => key::run(session, command).await,
        Command::Name(command) => name::run(session, command).await,
        Command::Find(args) => find::run(session, &args).await,
        Command::Resolve(args) => resolve::run(session, &args).await,
        Command::Publish(args) => publish::run(session, args).await,
        Command::Ref(command) => reference::run(session, command).await,
        Command::Card(command) => card::run(session, command).await,
        Command::Record(command) => record::run(session, command).await,
        Command::Fetch(args) => fetch::run(session, &args).await,
        Command::Content(command) => content::run(session, command).await,
        Command::Dht(command) => dht::run(session, command).await,
        Command::Gossip(command) => gossip::run(session, command).await,
        Command::Share(args) => share::run(session, args).await,
        Command::Borrow(args) => share::borrow(session, &args).await,
        Command::Handshake(args) => trust::handshake(session, &args).await,
        Command::Pending => trust::pending(session).await,
        Command::Approve(args) => trust::approve(session, &args).await,
        Command::Reject(args) => trust::reject(session, &args).await,
        Command::Trust(command) => trust::run(session, command).await,
        Command::Fleet(args) => fleet::run(session, args).await,
        Command::Untrust(args) => trust::revoke(session, &args).await,
        Command::Ping(args) => ping::run(session, &args).await,
        Command::Connect(args) => streams::connect(session, &args).await,
        Command::Listen(args) => listen::listen(session, &args).await,
        Command::Send(args) => send::send(session, &args).await,
        Command::Outbox(args) => send::outbox(session, &args).await,
        Command::Recv(args) => recv::run(session, &args).await,
        Command::Topic(command) => topic::run(session, command).await,
        Command::Expose(args) => expose::run(session, args).await,
        Command::Services(args) => services::run(session, &args).await,
        Command::Forward(args) => forward::run(session, &args).await,
        Command::A2a(command) => a2a::run(session, command).await,
        Command::Mcp(command) => mcp::run(session, command).await,
        Command::Run(args) => run::run(session, &args).await,
        Command::Url(args) => url::run(session, &args).await,
        Command::Attest(args) => attest::run(session, args).await,
        Command::Audit(command) => audit::run(session, command).await,
        Command::Calls(args) => calls::run(session, args).await,
        Command::Verify(args) => audit::verify(session, &args).await,
        Command::Netcheck(args) => netcheck::run(session, &args).await,
        Command::Relay(command) => relay::run(session, command).await,
        Command::Registry(command) => registry::run(session, command).await,
        Command::Dns(command) => dns::run(session, command).await,
        Command::Events(args) => tools::events(session, &args).await,
        Command::Metrics => tools::metrics(session).await,
        Command::Lab(command) => lab::run(session, command).await,
        Command::Console(args) => console::run(session, args).await,
        Command::Config(command) => config::run(session, command).await,
        Command::Api(args) => tools::api(session, &args).await,
        Command::Schema(args) => tools::schema(session, &args),
        Command::Completions(args) => completions::run(&args),
    }
}

/// Returns whether the daemon takes `peer` for this agent, which is not among its own peers.
async fn is_this_agent(client: &homing_api::Client, peer: &str) -> Result<bool, ApiError> {
    /// Only a search for another agent takes this long.
    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);
    let me = client.info().await?.node_id;
    Ok(client.resolve(peer, PATIENCE).await.is_ok_and(|found| found.peer.node_id == me))
}

/// Warns about an unknown peer. This is not an error, because the peer may appear later.
pub(crate) async fn warn_if_unknown(session: &Session, peer: &str) {
    let Ok(client) = session.client() else { return };
    let Err(error) = client.status(Some(peer)).await else { return };
    if error.code == Code::NotFound && !is_this_agent(client, peer).await.unwrap_or(false) {
        let hint = as_service(client, peer).await.or(error.hint);
        let hint = hint.map_or_default(|hint| format!("; {hint}"));
        output::inform(&format!("warning: {peer} is not known here{hint}"));
    }
}

/// Says what to write, if a borrowed service was given in place of a peer.
async fn as_service(client: &homing_api::Client, name: &str) -> Option<String> {
    let borrowed = client.shares().await.ok()?.borrowed;
    let share = borrowed.into_iter().find(|it| it.service.as_str() == name)?;
    Some(format!("did you mean {}/{name}?", share.peer?.label()))
}
