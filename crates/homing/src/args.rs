//! The command tree, used for parsing, shell completion and `homing schema`.
//!
//! Each command's arguments are defined next to its code in [`crate::commands`]. Every `--help`
//! ends with examples, which a test parses.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{EnumValueParser, TypedValueParser, ValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use homing_api::{ApiError, Code};

use crate::commands::timeout::Scope;
use crate::commands::{
    a2a, attest, audit, card, completions, config, content, daemon, dht, dns, drain, expose, fetch,
    find, forward, gossip, info, key, lab, listen, mcp, name, netcheck, ping, publish, record,
    recv, reference, registry, relay, resolve, restart, run, send, service, status, streams, tools,
    topic, trust, up, url, wait,
};
use crate::output::Format;

/// Give every agent a permanent address derived from its key
#[derive(Debug, Parser)]
#[command(name = "homing", version = env!("HOMING_BUILD"))]
#[command(disable_help_subcommand = true, term_width = 0)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// What `--timeout` limits in this command.
    #[arg(skip)]
    pub(crate) timeout_scope: Scope,
}

/// Options accepted by every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Output format
    #[arg(long, short, global = true, default_value = "auto", value_name = "FORMAT", value_parser = output_format())]
    output: OutputTarget,
    /// Short for --output json
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// The agent's directory; each agent needs its own [default: $HOMING_HOME or ~/.homing]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) home: Option<PathBuf>,
    /// The agent's key file [default: the last one used, or identity.json in its directory]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// Give up after this long: 500ms, 10s, 5m, 2h (exit 6)
    #[arg(long, global = true, value_name = "DURATION", value_parser = homing_types::time::parse_duration)]
    pub(crate) timeout: Option<Duration>,
    /// When to use colour; auto respects NO_COLOR and TERM=dumb
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN")]
    pub(crate) color: Color,
}

/// The value of `--output`: a format or, for the commands that support them, a file or TOML.
#[derive(Clone, Debug)]
pub(crate) enum OutputTarget {
    Format(Format),
    File(PathBuf),
    Toml,
}

fn output_format() -> ValueParser {
    EnumValueParser::<Format>::new().map(OutputTarget::Format).into()
}

impl Global {
    pub(crate) fn format(&self) -> Format {
        match self.output {
            OutputTarget::Format(Format::Jsonl) => Format::Jsonl,
            _ if self.json => Format::Json,
            OutputTarget::Format(format) => format,
            OutputTarget::File(_) | OutputTarget::Toml => Format::Auto,
        }
    }

    /// Fails if `--json` is combined with a format that is not JSON.
    pub(crate) fn check_format(&self) -> Result<(), ApiError> {
        let other = match self.output {
            _ if !self.json => return Ok(()),
            OutputTarget::Format(Format::Table) => "table",
            OutputTarget::Format(Format::Name) => "name",
            OutputTarget::Toml => "toml",
            OutputTarget::Format(_) | OutputTarget::File(_) => return Ok(()),
        };
        Err(ApiError::new(Code::Usage, format!("--json cannot be used with --output {other}"))
            .hint("keep one of them; --json is short for --output json"))
    }
}

/// When to use colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    #[default]
    Auto,
    Always,
    Never,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    // START
    Up(up::UpArgs),
    /// Stop this agent's daemon
    #[command(after_help = help_text!("down"))]
    Down {
        #[command(flatten)]
        grace: drain::Grace,
    },
    Drain(drain::DrainArgs),
    Restart(restart::RestartArgs),
    Info(info::InfoArgs),
    Status(status::StatusArgs),
    #[command(subcommand)]
    Wait(wait::Condition),
    /// Diagnose common problems and suggest fixes
    #[command(after_help = help_text!("doctor"))]
    Doctor,
    Explain(crate::commands::explain::ExplainArgs),
    Logs(crate::commands::logs::LogsArgs),
    SupportBundle(crate::commands::support_bundle::BundleArgs),
    /// Demonstrate moving an agent, using only this machine
    #[command(after_help = help_text!("demo"))]
    Demo,
    #[command(subcommand)]
    Daemon(daemon::DaemonCommand),
    Service(service::ServiceArgs),
    // IDENTITY
    #[command(subcommand)]
    Key(key::KeyCommand),
    #[command(subcommand)]
    Name(name::NameCommand),
    // DISCOVERY
    Find(find::FindArgs),
    Resolve(resolve::ResolveArgs),
    Publish(publish::PublishArgs),
    #[command(subcommand)]
    Ref(reference::RefCommand),
    #[command(subcommand)]
    Dht(dht::DhtCommand),
    #[command(subcommand)]
    Gossip(gossip::GossipCommand),
    #[command(subcommand)]
    Card(card::CardCommand),
    #[command(subcommand)]
    Record(record::RecordCommand),
    Fetch(fetch::FetchArgs),
    #[command(subcommand)]
    Content(content::ContentCommand),
    // TRUST
    Share(crate::commands::share::ShareArgs),
    Borrow(crate::commands::share::BorrowArgs),
    Handshake(trust::HandshakeArgs),
    /// List requests awaiting your approval
    #[command(after_help = help_text!("pending"))]
    Pending,
    Approve(trust::ApproveArgs),
    Reject(trust::RejectArgs),
    #[command(subcommand)]
    Trust(trust::TrustCommand),
    Fleet(crate::commands::fleet::FleetArgs),
    #[command(hide = true)]
    Untrust(trust::RevokeArgs),
    // CONNECT
    Ping(ping::PingArgs),
    Connect(streams::ConnectArgs),
    Listen(listen::ListenArgs),
    Send(send::SendArgs),
    Outbox(send::OutboxArgs),
    Recv(recv::RecvArgs),
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    Expose(expose::ExposeArgs),
    Services(crate::commands::services::ServicesArgs),
    Forward(forward::ForwardArgs),
    Run(run::RunArgs),
    Url(url::UrlArgs),
    // AGENTS
    #[command(subcommand)]
    Mcp(mcp::McpCommand),
    #[command(subcommand, name = "a2a")]
    A2a(a2a::A2aCommand),
    // PROOF
    Attest(attest::AttestArgs),
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    Calls(crate::commands::calls::CallsArgs),
    Verify(audit::VerifyArgs),
    // NETWORK
    Netcheck(netcheck::NetcheckArgs),
    #[command(subcommand)]
    Relay(relay::RelayCommand),
    #[command(subcommand)]
    Registry(registry::RegistryCommand),
    #[command(subcommand)]
    Dns(dns::DnsCommand),
    Events(tools::EventsArgs),
    /// Print the daemon's metrics in Prometheus text format
    #[command(after_help = help_text!("metrics"))]
    Metrics,
    #[command(subcommand)]
    Lab(lab::LabCommand),
    // TOOLS
    Console(crate::commands::console::ConsoleArgs),
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Api(tools::ApiArgs),
    Schema(tools::SchemaArgs),
    Completions(completions::CompletionsArgs),
}

/// The commands of `homing --help`, in the order in which a new user needs them.
pub(crate) const MAIN_COMMANDS: &[&str] = &[
    "demo", "up", "fleet", "expose", "mcp", "share", "console", "relay", "status", "ping", "calls",
    "explain", "logs", "doctor", "down",
];

/// The subcommands that only `homing help --all` lists, because most users never need them.
pub(crate) const RARE_COMMANDS: &[(&str, &[&str])] = &[
    (
        "fleet",
        &[
            "trust-issuer",
            "issuers",
            "extend",
            "log",
            "rename",
            "retag",
            "readmit",
            "delegate",
            "rotate",
            "compact",
            "export",
            "import",
        ],
    ),
    ("key", &["protect", "issue", "confirm", "retire", "owner-secret", "check"]),
];

/// The groups of `homing help --all`, in order.
pub(crate) const GROUPS: &[(&str, &[&str])] = &[
    (
        "Start",
        &[
            "up", "down", "drain", "restart", "info", "status", "wait", "doctor", "demo", "daemon",
            "service",
        ],
    ),
    ("Trust", &["fleet", "share", "borrow", "handshake", "pending", "approve", "reject", "trust"]),
    ("Agents", &["mcp", "a2a"]),
    (
        "Connect",
        &[
            "ping", "connect", "listen", "expose", "services", "forward", "run", "url", "send",
            "outbox", "recv", "topic",
        ],
    ),
    ("Troubleshoot", &["explain", "logs", "support-bundle"]),
    ("Identity", &["key", "name"]),
    (
        "Discovery",
        &[
            "find", "resolve", "publish", "ref", "fetch", "content", "dht", "gossip", "card",
            "record",
        ],
    ),
    ("Proof", &["attest", "audit", "calls", "verify"]),
    ("Network", &["netcheck", "relay", "registry", "dns", "events", "metrics", "lab"]),
    ("Tools", &["console", "config", "api", "schema", "completions", "help"]),
];

impl Command {
    /// Returns whether the command acts as the running agent, so that `--identity` must match it.
    pub(crate) fn acts_as_daemon(&self) -> bool {
        use Command::{
            Completions, Config, Demo, Doctor, Key, Lab, Logs, Record, Restart, Schema,
            SupportBundle, Verify,
        };
        let offline = matches!(
            self,
            Completions(_)
                | Config(_)
                | Demo
                | Doctor
                | Key(_)
                | Lab(_)
                | Logs(_)
                | SupportBundle(_)
                | Record(_)
                | Restart(_)
                | Schema(_)
                | Verify(_)
        );
        !offline && !self.serves() && !matches!(self, Command::Attest(args) if args.signs())
    }

    /// Returns whether this command runs a node, which needs a multi-threaded runtime.
    pub(crate) fn serves(&self) -> bool {
        match self {
            Command::Daemon(daemon) => daemon.serves(),
            Command::Relay(_) | Command::Registry(_) => true,
            _ => false,
        }
    }
}
