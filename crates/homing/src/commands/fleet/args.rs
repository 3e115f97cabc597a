//! The arguments of `homing fleet`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use homing_base::{Name, RelayRef, Service};

use crate::options::whole_seconds;

/// Let many agents join with one token and share one access policy
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = help_text!("fleet"))]
pub(crate) struct FleetArgs {
    /// The fleet's name or ID [default: the only fleet]
    #[arg(long, global = true, value_name = "FLEET")]
    pub(super) fleet: Option<String>,
    /// The directory with fleet keys [default: fleets in the agent's directory]
    #[arg(long, global = true, value_name = "DIR")]
    pub(super) keys: Option<PathBuf>,
    #[command(subcommand)]
    pub(super) command: FleetCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum FleetCommand {
    /// Create a fleet and its key, and join it with the admin tag
    #[command(after_help = help_text!("fleet-create"))]
    Create(CreateArgs),
    /// Print a token that lets agents join without approval
    #[command(after_help = help_text!("fleet-invite"))]
    Invite(Box<InviteArgs>),
    /// Join a fleet, starting this agent if necessary
    #[command(after_help = help_text!("fleet-join"))]
    Join {
        /// The token, a file that contains it, or - for standard input
        token: String,
        /// Drop this agent from member lists soon after it stops
        #[arg(long)]
        ephemeral: bool,
    },
    /// Leave a fleet
    #[command(after_help = help_text!("fleet-leave"))]
    Leave(Selection),
    /// List this agent's fleets
    #[command(alias = "ls", after_help = help_text!("fleet-list"))]
    List,
    /// Show a fleet's ID, invitations, delegates and removals
    #[command(alias = "invitations", after_help = help_text!("fleet-show"))]
    Show(Selection),
    /// List members with their tags, location and version
    #[command(alias = "status", after_help = help_text!("fleet-members"))]
    Members {
        #[command(flatten)]
        selection: Selection,
        /// Require this tag; may be repeated
        #[arg(long, value_name = "TAG", value_delimiter = ',')]
        tag: Vec<String>,
        /// Print again after every change, until interrupted
        #[arg(long, short)]
        watch: bool,
    },
    /// Show, change or test the access policy
    #[command(subcommand, arg_required_else_help = true)]
    Policy(PolicyCommand),
    /// Remove members and close their streams
    #[command(alias = "rm", after_help = help_text!("fleet-remove"))]
    Remove {
        /// Names, addresses or node IDs
        #[arg(required = true, value_name = "AGENT")]
        agents: Vec<String>,
        #[command(flatten)]
        _yes: YesFlag,
    },
    /// Revoke an invitation or a delegate, and remove everyone it admitted
    #[command(after_help = help_text!("fleet-revoke"))]
    Revoke {
        /// An invitation's ID, token or token file, or a delegate's name
        invitation: String,
        #[command(flatten)]
        _yes: YesFlag,
    },
    /// Create a revocable key that can manage members and set the policy
    #[command(after_help = help_text!("fleet-delegate"))]
    Delegate {
        /// A name for the delegate
        name: Name,
        /// The file to create [default: NAME.key]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Replace the fleet key; members, invitations and delegates stay valid
    #[command(after_help = help_text!("fleet-rotate"))]
    Rotate(Selection),
    /// Print the fleet's signed changes, for import on another machine
    #[command(after_help = help_text!("fleet-export"))]
    Export(Selection),
    /// Publish exported changes, or install a delegate key
    #[command(alias = "apply", after_help = help_text!("fleet-import"))]
    Import {
        /// The file, or - for standard input
        file: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Print the policy as TOML
    #[command(after_help = help_text!("fleet-policy-show"))]
    Show(Selection),
    /// Edit the policy in $VISUAL or $EDITOR, then sign and publish it
    #[command(after_help = help_text!("fleet-policy-edit"))]
    Edit(Selection),
    /// Sign and publish the policy in a file
    #[command(after_help = help_text!("fleet-policy-set"))]
    Set {
        /// The file, or - for standard input
        file: PathBuf,
    },
    /// Check a policy for errors, unknown tags and unreachable rules
    #[command(after_help = help_text!("fleet-policy-check"))]
    Check {
        /// The file, or - for standard input [default: the current policy]
        file: Option<PathBuf>,
    },
    /// Explain whether one member may use a service of another (exit 5 if not)
    #[command(after_help = help_text!("fleet-policy-test"))]
    Test {
        /// The caller: a member, or tag:TAG
        from: String,
        /// The member being called, or tag:TAG
        to: String,
        /// The service or port
        service: Service,
        /// Test this file instead of the current policy
        #[arg(long, value_name = "FILE", alias = "file")]
        policy: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The fleet's name or ID [default: the only fleet]
    #[arg(value_name = "FLEET")]
    selected: Option<String>,
}

// Scripts pass `--yes` by analogy with `trust revoke`.
#[derive(Debug, Args)]
pub(super) struct YesFlag {
    #[arg(long = "yes", short = 'y', hide = true)]
    _yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// The fleet's name: up to 63 lowercase letters, digits and hyphens
    pub(super) name: Name,
    /// The initial policy [default: all members can reach each other]
    #[arg(long, value_name = "FILE")]
    pub(super) policy: Option<PathBuf>,
    /// Keep this agent out of the fleet
    #[arg(long)]
    pub(super) no_join: bool,
}

#[derive(Debug, Args)]
pub(super) struct InviteArgs {
    #[command(flatten)]
    selection: Selection,
    /// Give new members this tag; may be repeated
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub(super) tag: Vec<String>,
    /// How long the invitation and its memberships last [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub(super) expires: Option<Duration>,
    /// Reserve this name, or a pattern such as 'db-*', and allow no other
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Drop new members from member lists soon after they stop
    #[arg(long)]
    pub(super) ephemeral: bool,
    /// Admit at most this many agents [default: no limit]
    #[arg(long, value_name = "N", alias = "max-uses")]
    pub(super) uses: Option<u32>,
    /// The member that counts the uses; it must be online for agents to join [default: this agent]
    #[arg(long, value_name = "AGENT", requires = "uses")]
    pub(super) counter: Option<String>,
    /// Let members use only these services, whatever the policy allows
    #[arg(long, value_name = "SERVICES", value_delimiter = ',')]
    pub(super) may_use: Option<Vec<Service>>,
    /// Let members offer only these services, whatever the policy allows
    #[arg(long, value_name = "SERVICES", value_delimiter = ',')]
    pub(super) may_offer: Option<Vec<Service>>,
    /// How long a membership lasts between renewals [default: 24h, or --expires with --uses]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub(super) lifetime: Option<Duration>,
    /// A relay for new members; may be repeated [default: this agent's]
    #[arg(long, value_name = "URL")]
    pub(super) relay: Vec<RelayRef>,
    /// A member to join through; may be repeated [default: this agent, if there is no relay]
    #[arg(long, value_name = "TICKET")]
    pub(super) peer: Vec<String>,
}

impl FleetCommand {
    /// Returns the fleet that was given as a positional argument.
    pub(super) fn fleet(&self) -> Option<String> {
        match self {
            Self::Invite(args) => args.selection.selected.clone(),
            Self::Leave(selection)
            | Self::Show(selection)
            | Self::Members { selection, .. }
            | Self::Rotate(selection)
            | Self::Export(selection)
            | Self::Policy(PolicyCommand::Show(selection) | PolicyCommand::Edit(selection)) => {
                selection.selected.clone()
            }
            _ => None,
        }
    }
}
