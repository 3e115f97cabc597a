//! The arguments of `homing fleet`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use homing_types::{Name, RelayRef, Service};

use crate::commands::plan::PlanFlags;
use crate::options::whole_seconds;

/// Let many agents join with one token and share one access policy
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = help_text!("fleet"))]
pub(crate) struct FleetArgs {
    /// The fleet's name or ID [default: the only fleet]
    #[arg(long, global = true, value_name = "FLEET")]
    pub(super) fleet: Option<String>,
    /// The directory with fleet keys [default: fleets/ in the agent's home]
    #[arg(long, global = true, value_name = "DIR")]
    pub(super) keys: Option<PathBuf>,
    /// Only sign and store a change; contact neither the fleet's relays nor the daemon
    #[arg(long, global = true)]
    pub(super) offline: bool,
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
    /// Let workloads join with the OIDC tokens of Kubernetes, GitHub Actions, GCP or another issuer
    #[command(after_help = help_text!("fleet-trust-issuer"))]
    TrustIssuer(Box<IssuerArgs>),
    /// List the rules for OIDC tokens, with their join codes
    #[command(after_help = help_text!("fleet-issuers"))]
    Issuers(Selection),
    /// Make an invitation last longer, without touching its members
    #[command(after_help = help_text!("fleet-extend"))]
    #[command(group(ArgGroup::new("period").args(["window", "expires"]).required(true)))]
    Extend {
        /// An invitation's ID, label, token or token file
        invitation: String,
        #[command(flatten)]
        period: PeriodArgs,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Close an invitation to new members, and keep those it has
    #[command(after_help = help_text!("fleet-close"))]
    Close {
        /// An invitation's ID, label, token or token file
        invitation: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Join a fleet, starting this agent if necessary
    #[command(after_help = help_text!("fleet-join"))]
    Join {
        /// The token or join code, a file that contains it, or - for standard input
        token: String,
        /// Drop this agent from member lists soon after it stops
        #[arg(long)]
        ephemeral: bool,
        /// Let members use only these services of this agent, or `none` [default: as before, or all]
        #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
        offer: Option<Vec<Service>>,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Show or limit what members can reach on this agent
    #[command(after_help = help_text!("fleet-offer"))]
    Offer {
        /// The only services that the policy may open, `all` or `none`
        #[arg(value_name = "SERVICE", value_delimiter = ',')]
        services: Vec<Service>,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Leave a fleet
    #[command(after_help = help_text!("fleet-leave"))]
    Leave {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// List this agent's fleets
    #[command(after_help = help_text!("fleet-list"))]
    List,
    /// Show a fleet's ID, relays, invitations, delegates, removals and size
    #[command(after_help = help_text!("fleet-show"))]
    Show(Selection),
    /// List members with their tags, location and version
    #[command(after_help = help_text!("fleet-members"))]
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
    /// List who has signed which change, and the earlier policies
    #[command(after_help = help_text!("fleet-log"))]
    Log(Selection),
    /// Give a member another name
    #[command(after_help = help_text!("fleet-rename"))]
    Rename {
        /// Its name, address or node ID
        agent: String,
        /// Its new name
        name: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Replace a member's tags
    #[command(after_help = help_text!("fleet-retag"))]
    Retag {
        /// Its name, address or node ID
        agent: String,
        /// All the tags that it is to have
        #[arg(value_name = "TAG", value_delimiter = ',', required_unless_present = "none")]
        tags: Vec<String>,
        /// Leave it without tags
        #[arg(long, conflicts_with = "tags")]
        none: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Show, change or test the access policy
    #[command(subcommand, arg_required_else_help = true)]
    Policy(PolicyCommand),
    /// List, add, trust or remove the fleet's relays
    #[command(subcommand, arg_required_else_help = true)]
    Relay(RelayCommand),
    /// Remove members and close their streams
    #[command(after_help = help_text!("fleet-remove"))]
    Remove {
        /// Names, addresses or node IDs
        #[arg(required_unless_present = "away", value_name = "AGENT")]
        agents: Vec<String>,
        /// Remove every member that has not been seen for this long, such as 30d
        #[arg(long, value_name = "DURATION", value_parser = whole_seconds, conflicts_with = "agents")]
        away: Option<Duration>,
        /// Leave their invitations open, so that those tokens still admit new machines
        #[arg(long)]
        keep_invitation: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Let a removed member return
    #[command(after_help = help_text!("fleet-readmit"))]
    Readmit {
        /// Its node ID, or a prefix of it
        agent: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Revoke an invitation or a delegate, and remove everyone it admitted
    #[command(after_help = help_text!("fleet-revoke"))]
    Revoke {
        /// An invitation's ID, label, token or token file, or the name of a delegate or a trusted relay
        invitation: String,
        /// Keep the members that a delegate has invited; its tokens admit nobody else
        #[arg(long)]
        keep_members: bool,
        /// Declare a relay's key stolen, which ends what it confirmed except for the listed members
        #[arg(long, conflicts_with = "keep_members")]
        stolen: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Create a revocable key that can manage the fleet, or only invite
    #[command(after_help = help_text!("fleet-delegate"))]
    Delegate(DelegateArgs),
    /// Replace the fleet key; members, invitations and delegates stay valid
    #[command(after_help = help_text!("fleet-rotate"))]
    Rotate {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Shrink the fleet's signed history; signing does this when it needs the room
    #[command(after_help = help_text!("fleet-compact"))]
    Compact {
        #[command(flatten)]
        selection: Selection,
        /// Forget removals older than this, which ends invitations and confirmations of that age
        #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
        forget_before: Option<Duration>,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Print the fleet's signed changes, for import on another machine
    #[command(after_help = help_text!("fleet-export"))]
    Export(Selection),
    /// Publish exported changes, or install a delegate key
    #[command(after_help = help_text!("fleet-import"))]
    Import {
        /// The file, or - for standard input
        file: PathBuf,
        /// Adopt the file's removals and policy even if a revoked or replaced key signed them
        #[arg(long)]
        sign_again: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Print the policy as TOML
    #[command(after_help = help_text!("fleet-policy-show"))]
    Show {
        #[command(flatten)]
        selection: Selection,
        /// Print the policies that lost a conflict instead
        #[arg(long)]
        overridden: bool,
        /// Print this earlier version instead
        #[arg(long, value_name = "VERSION", conflicts_with = "overridden")]
        at: Option<u32>,
    },
    /// Return to an earlier policy
    #[command(after_help = help_text!("fleet-policy-revert"))]
    Revert {
        /// Its version, from `homing fleet log` [default: the one before the current]
        #[arg(value_name = "VERSION")]
        number: Option<u32>,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Edit the policy in $VISUAL or $EDITOR, then sign and publish it
    #[command(after_help = help_text!("fleet-policy-edit"))]
    Edit(Selection),
    /// Sign and publish the policy in a file
    #[command(after_help = help_text!("fleet-policy-set"))]
    Set {
        /// The file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Check a policy for errors and likely mistakes, and run its tests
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
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// Test a call of this MCP tool
        #[arg(long)]
        tool: Option<String>,
        /// Test an HTTP request with this method
        #[arg(long)]
        method: Option<String>,
        /// Test an HTTP request for this path
        #[arg(long)]
        path: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum RelayCommand {
    /// List the relays with their state at this agent
    #[command(after_help = help_text!("fleet-relay-list"))]
    List(Selection),
    /// Add a relay, or replace the pin of a listed one
    #[command(after_help = help_text!("fleet-relay-add"))]
    Add {
        /// The URL that the relay prints when it starts
        #[arg(value_name = "URL")]
        relay: RelayRef,
        /// Do not check that the relay answers
        #[arg(long)]
        no_check: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Trust relays to confirm the fleet's members and keep their audit logs
    #[command(after_help = help_text!("fleet-relay-trust"))]
    Trust {
        /// Its URL, or its host and port [default: every listed relay]
        relay: Option<String>,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Tell a new or restored relay that no member is missing from its list
    #[command(after_help = help_text!("fleet-relay-complete"))]
    Complete(PlanFlags),
    /// Remove a relay, so that members move to the others
    #[command(after_help = help_text!("fleet-relay-remove"))]
    Remove {
        /// Its URL, or its host and port
        relay: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The fleet's name or ID [default: the only fleet]
    #[arg(value_name = "FLEET")]
    selected: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct PeriodArgs {
    /// How long agents can join; they then stay until they are removed
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds, conflicts_with = "expires")]
    window: Option<Duration>,
    /// End the invitation and its memberships after this time, or never
    #[arg(long, value_name = "DURATION", value_parser = expiry)]
    expires: Option<Expiry>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Expiry {
    After(Duration),
    Never,
}

fn expiry(text: &str) -> Result<Expiry, String> {
    if text.eq_ignore_ascii_case("never") {
        return Ok(Expiry::Never);
    }
    whole_seconds(text).map(Expiry::After)
}

impl PeriodArgs {
    pub(super) fn window_s(&self) -> Option<u64> {
        self.window.map(|window| window.as_secs())
    }

    pub(super) fn lifetime_s(&self) -> Option<u64> {
        if let Some(Expiry::After(time)) = self.expires { Some(time.as_secs()) } else { None }
    }

    pub(super) fn never_expires(&self) -> bool {
        self.expires == Some(Expiry::Never)
    }
}

#[derive(Debug, Args)]
pub(super) struct DelegateArgs {
    /// A name for the delegate
    pub(super) name: Name,
    /// The file to create [default: NAME.key]
    #[arg(long, value_name = "FILE")]
    pub(super) to: Option<PathBuf>,
    /// Let the key only confirm members, so that they stay after their join window
    #[arg(long, group = "limited")]
    pub(super) confirm_only: bool,
    /// Let the key only invite members with given tags, for a limited time
    #[arg(long, group = "limited", requires_all = ["tag", "max_lifetime"])]
    pub(super) invite_only: bool,
    /// Let it confirm or invite members with this tag; may be repeated
    #[arg(long, value_name = "TAG", value_delimiter = ',', requires = "limited")]
    pub(super) tag: Vec<String>,
    /// The longest time that the members it invites may stay, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    #[arg(requires = "invite_only", conflicts_with = "confirm_only")]
    pub(super) max_lifetime: Option<Duration>,
    #[command(flatten)]
    pub(super) plan: PlanFlags,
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
    /// Trust this agent's relay to confirm members, so that this machine need not stay online
    #[arg(long)]
    pub(super) trust_relay: bool,
    #[command(flatten)]
    pub(super) plan: PlanFlags,
}

#[derive(Debug, Args)]
pub(super) struct InviteArgs {
    #[command(flatten)]
    selection: Selection,
    /// Name the invitation. The same command then prints the same token, and changes nothing
    #[arg(long, value_name = "LABEL")]
    pub(super) label: Option<Name>,
    /// Give new members this tag; may be repeated
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub(super) tag: Vec<String>,
    #[command(flatten)]
    pub(super) period: PeriodArgs,
    /// Reserve this name, or a pattern such as 'db-*', and allow no other
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Drop new members from member lists soon after they stop
    #[arg(long)]
    pub(super) ephemeral: bool,
    /// Admit at most this many agents [default: no limit]
    #[arg(long, value_name = "N")]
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
    /// How long a membership lasts between renewals [default: 24h; with --uses, as the invitation]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    pub(super) lifetime: Option<Duration>,
    /// A relay for the token, which the fleet then lists; may be repeated [default: the fleet's]
    #[arg(long, value_name = "URL")]
    pub(super) relay: Vec<RelayRef>,
    /// A member to join through, as a ticket or HOST:PORT; may be repeated [default: without a
    /// relay, this agent and three other members]
    #[arg(long, value_name = "TICKET")]
    pub(super) peer: Vec<String>,
    #[command(flatten)]
    pub(super) plan: PlanFlags,
}

#[derive(Debug, Args)]
pub(super) struct IssuerArgs {
    /// The issuer's URL, exactly as in the claim iss of its tokens
    #[arg(value_name = "URL")]
    pub(super) issuer: String,
    /// Require this claim; NAME may be a path such as a.b, and VALUE may end in *; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim, required = true)]
    pub(super) claim: Vec<(String, String)>,
    /// Give new members this tag; may be repeated
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub(super) tag: Vec<String>,
    /// Reserve this name, or a pattern such as 'db-*', and allow no other
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Drop new members from member lists soon after they stop
    #[arg(long)]
    pub(super) ephemeral: bool,
    /// Require this audience, if the issuer cannot name the fleet [default: homing:FLEET-ID]
    #[arg(long, value_name = "AUD")]
    pub(super) audience: Option<String>,
    /// The issuer's keys: a file, - for standard input, or a URL [default: found by discovery]
    #[arg(long, value_name = "FILE|URL")]
    pub(super) jwks: Option<String>,
    /// Also trust the certificate authority in this PEM file when fetching the keys
    #[arg(long, value_name = "FILE")]
    pub(super) ca: Option<PathBuf>,
    #[command(flatten)]
    pub(super) plan: PlanFlags,
}

fn claim(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.into(), value.into()))
        .ok_or_else(|| "expected NAME=VALUE".into())
}

impl FleetCommand {
    /// Returns whether the command is useless without the daemon or a relay.
    pub(super) fn needs_network(&self) -> bool {
        match self {
            Self::Create(args) => args.trust_relay,
            Self::Relay(RelayCommand::Add { no_check, .. }) => !no_check,
            Self::Join { .. }
            | Self::Offer { .. }
            | Self::Leave { .. }
            | Self::Members { .. }
            | Self::Relay(RelayCommand::Trust { .. } | RelayCommand::Complete(_)) => true,
            _ => false,
        }
    }

    /// Returns the fleet that was given as a positional argument.
    pub(super) fn fleet(&self) -> Option<String> {
        match self {
            Self::Invite(args) => args.selection.selected.clone(),
            Self::Leave { selection, .. }
            | Self::Show(selection)
            | Self::Issuers(selection)
            | Self::Log(selection)
            | Self::Members { selection, .. }
            | Self::Rotate { selection, .. }
            | Self::Compact { selection, .. }
            | Self::Export(selection)
            | Self::Relay(RelayCommand::List(selection))
            | Self::Policy(
                PolicyCommand::Show { selection, .. } | PolicyCommand::Edit(selection),
            ) => selection.selected.clone(),
            _ => None,
        }
    }
}
