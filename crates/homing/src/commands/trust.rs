//! `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke`.

use std::time::Duration;

use clap::{Args, Subcommand};
use homing_api::attestation::ConditionalApproval;
use homing_api::peers::PeerSummary;
use homing_api::trust::{
    ApproveRequest, HandshakeRequest, Pending, StatementFacts, TrustChange, TrustEntry, TrustList,
    TrustState,
};
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_base::Service;
use tokio::time::Instant;

use super::attest::require::{RequireArgs, report_verdict};
use super::attest::view::{self, WithAttestation};
use super::{OK, Outcome};
use crate::options::whole_seconds;
use crate::output;
use crate::render::{Table, fields, identity, words, yes_no};
use crate::session::Session;

const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Request trust from a peer, or access to more of its services
#[derive(Debug, Args)]
#[command(after_help = help_text!("handshake"))]
pub(crate) struct HandshakeArgs {
    /// Name, address or node ID
    peer: String,
    /// A reason to show to the peer's owner
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Services or ports to request, or `all`; may be repeated. The first handshake also offers
    /// them to the peer [default: the previous scope, or all]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    allow: Vec<Service>,
    /// Let the trust expire after this long: 12h, 30d [default: until revoked]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    expires: Option<Duration>,
    /// Wait until the peer has approved
    #[arg(long)]
    wait: bool,
}

/// Approve a request, or change what a trusted peer may use
#[derive(Debug, Args)]
#[command(after_help = help_text!("approve"))]
pub(crate) struct ApproveArgs {
    /// Name, address or node ID; several may be given
    #[arg(required = true)]
    peers: Vec<String>,
    /// Allow exactly these services or ports, or `all`; may be repeated [default: as requested]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    allow: Vec<Service>,
    /// Let the trust expire after this long [default: as requested]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    expires: Option<Duration>,
    #[command(flatten)]
    require: RequireArgs,
}

/// Reject a request
#[derive(Debug, Args)]
#[command(after_help = help_text!("reject"))]
pub(crate) struct RejectArgs {
    /// Name, address or node ID
    peer: String,
}

/// List, inspect or revoke trust
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("trust"))]
pub(crate) enum TrustCommand {
    /// List the trust state of every peer; -o name lists only trusted peers
    #[command(after_help = help_text!("trust-list"))]
    List,
    /// Show one peer's trust state and what each side signed
    #[command(after_help = help_text!("trust-show"))]
    Show {
        /// Name, address or node ID
        peer: String,
    },
    /// Revoke trust and close the peer's open streams
    #[command(after_help = help_text!("trust-revoke"))]
    Revoke(RevokeArgs),
}

/// Revoke trust and close the peer's open streams
#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// Name, address or node ID
    peer: String,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

pub(crate) async fn run(session: &Session, command: TrustCommand) -> Outcome {
    match command {
        TrustCommand::List => list(session).await,
        TrustCommand::Show { peer } => show(session, &peer).await,
        TrustCommand::Revoke(args) => revoke(session, &args).await,
    }
}

pub(crate) async fn handshake(session: &Session, args: &HandshakeArgs) -> Outcome {
    let known = session.client()?.trust_show(&args.peer).await;
    let trust = known.ok().map(|shown| shown.entry.trust);
    if trust.as_ref().is_some_and(|trust| trust.is_by_fleet()) {
        output::inform(
            "warning: this peer is a member of your fleet; once approved, the handshake replaces \
             the fleet's policy for this pair and outlasts a removal",
        );
    }
    let request = HandshakeRequest {
        peer: args.peer.clone(),
        reason: args.reason.clone(),
        services: given(&args.allow),
        lifetime_s: args.expires.map(|d| d.as_secs()),
    };
    let mut change = session.client()?.handshake(&request).await?;
    let (name, id) = (change.peer.label(), change.peer.node_id.to_string());
    let mut needs_more = change.state == TrustState::Mutual
        && !grants(&session.client()?.trust_show(&id).await?.entry, &args.allow);
    if args.wait && (needs_more || change.state != TrustState::Mutual) {
        output::inform(&format!("waiting for {name} to approve the request"));
        wait_for_approval(session, &id, if needs_more { &args.allow } else { &[] }).await?;
        (change.state, needs_more) = (TrustState::Mutual, false);
    }
    print_change(session, &change, |c| match (c.state, c.delivered) {
        _ if needs_more => format!("asked {name} for more access; its owner has to approve"),
        (TrustState::Mutual, _) => format!("trust with {name} is mutual"),
        (_, true) => format!("asked {name}; its owner has to approve"),
        (_, false) => format!("asked {name}; the request is queued until the peer is reachable"),
    });
    let was_mutual = trust.is_some_and(|t| t.state == TrustState::Mutual && !t.is_by_fleet());
    if was_mutual && args.expires.is_some() {
        output::inform(&format!(
            "warning: --expires was not applied to existing trust; use: {HOMING} approve {name} --expires DURATION"
        ));
    } else if was_mutual && !change.changed && !needs_more && !args.allow.is_empty() {
        output::inform(&format!(
            "note: to change what {name} may use here, or for how long: {HOMING} approve {name} \
             --allow SERVICE --expires DURATION"
        ));
    }
    Ok(OK)
}

/// Returns whether the peer lets us use all of `services`.
fn grants(entry: &TrustEntry, services: &[Service]) -> bool {
    let allowed = entry.trust.allowed_by_peer.as_ref();
    allowed.is_none_or(|allowed| services.iter().all(|s| allowed.contains(s)))
}

/// Waits until trust is mutual and covers `services`, or the peer declines.
pub(super) async fn wait_for_approval(
    session: &Session,
    peer: &str,
    services: &[Service],
) -> Result<(), ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(WAIT_DEFAULT);
    while !is_approved(&session.client()?.trust_show(peer).await?.entry, services, deadline)? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until every open request of ours is approved and at least one peer is trusted.
pub(super) async fn wait_for_all(session: &Session) -> Result<(), ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(WAIT_DEFAULT);
    let mut asked = std::collections::BTreeSet::new();
    loop {
        let entries = session.client()?.trust_list().await?.entries;
        let open = entries.iter().filter(|e| e.trust.state == TrustState::Requested);
        asked.extend(open.map(|entry| entry.peer.node_id));
        let mut done = entries.iter().any(|entry| entry.trust.state == TrustState::Mutual);
        for entry in entries.iter().filter(|entry| asked.contains(&entry.peer.node_id)) {
            done &= is_approved(entry, &[], deadline)?;
        }
        if done {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(ApiError::new(Code::Timeout, "no peer is trusted yet")
                .hint(format!("{HOMING} handshake PEER")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks one peer, and fails if it has declined or the deadline has passed.
fn is_approved(
    entry: &TrustEntry,
    services: &[Service],
    deadline: Instant,
) -> Result<bool, ApiError> {
    let (peer, state) = (entry.peer.label(), entry.trust.state);
    let sequence = |statement: &Option<StatementFacts>| statement.as_ref().map(|s| s.sequence);
    let (code, message, hint) = match state {
        TrustState::Mutual if grants(entry, services) => return Ok(true),
        TrustState::Mutual if sequence(&entry.theirs) >= sequence(&entry.ours) => (
            Code::ScopeDenied,
            "did not grant the requested access",
            format!("{HOMING} trust show {peer}"),
        ),
        TrustState::RejectedByPeer | TrustState::RevokedByPeer => (
            Code::PeerNotTrusted,
            "declined",
            format!("contact its owner, then: {HOMING} handshake {peer}"),
        ),
        _ if Instant::now() < deadline => return Ok(false),
        TrustState::Mutual | TrustState::Requested => (
            Code::Timeout,
            "has not approved yet",
            "ask its owner to run: homing pending".to_owned(),
        ),
        TrustState::Pending => {
            (Code::Timeout, "is waiting for your approval", format!("{HOMING} approve {peer}"))
        }
        _ => (Code::Timeout, "is not trusted", format!("{HOMING} handshake {peer}")),
    };
    Err(ApiError::new(code, format!("{peer} {message}"))
        .why(format!("trust: {}", words::trust_state(state)))
        .hint(hint))
}

pub(crate) async fn pending(session: &Session) -> Outcome {
    let pending = session.client()?.pending().await?;
    let names = || pending.requests.iter().map(|r| r.peer.node_id.to_string()).collect();
    session.out.result(&pending, names, || pending_text(&pending));
    if !pending.requests.is_empty() && !session.out.format.is_json() {
        let first = unique_label(session, &pending).await?;
        output::inform(&format!(
            "approve with: {HOMING} approve {first} (add --allow SERVICE to limit access)"
        ));
    }
    Ok(OK)
}

/// Returns the first requester's name, or its node ID if the name is ambiguous.
async fn unique_label(session: &Session, pending: &Pending) -> Result<String, ApiError> {
    let first = &pending.requests[0].peer;
    let trusted = session.client()?.trust_list().await?.entries;
    let others =
        pending.requests[1..].iter().map(|r| &r.peer).chain(trusted.iter().map(|t| &t.peer));
    let mut others = others.filter(|other| other.node_id != first.node_id);
    let taken = first.name.is_some() && others.any(|other| other.name == first.name);
    Ok(if taken { first.node_id.fmt_short() } else { first.label() })
}

fn pending_text(pending: &Pending) -> String {
    peer_table(&pending.requests, |r| &r.peer)
        .column("ASKS FOR", |r| words::scope(r.services.as_deref()))
        .column("EXPIRES", |r| expiry(r.expires))
        .list("REASON", |r| &r.reason)
        .column("AGE", |r| words::age(r.asked))
        .column("SEEN BEFORE", |r| yes_no(r.seen_before))
        .render_or("no pending requests\n")
}

/// Starts a table with the columns that identify a peer.
fn peer_table<T>(items: &[T], peer: fn(&T) -> &PeerSummary) -> Table<'_, T> {
    Table::of(items)
        .list("NAME", |item| &peer(item).name)
        .column("ADDRESS", |item| peer(item).address.fmt_short())
        .column("NODE ID", |item| peer(item).node_id.fmt_short())
}

fn expiry(end: Option<Stamp>) -> String {
    end.map_or("never".to_owned(), words::left)
}

pub(crate) async fn approve(session: &Session, args: &ApproveArgs) -> Outcome {
    for peer in &args.peers {
        let approval = ApproveRequest {
            peer: peer.clone(),
            services: given(&args.allow),
            lifetime_s: args.expires.map(|d| d.as_secs()),
        };
        let request = ConditionalApproval { approval, require: args.require.for_approval()? };
        let change = session.client()?.approve_if(&request).await?;
        let entry = session.client()?.trust_show(&change.peer.node_id.to_string()).await?.entry;
        let allowed = words::scope(entry.trust.allowed.as_deref());
        print_change(session, &change, |c| {
            let (name, id) = (c.peer.label(), c.peer.node_id.fmt_short());
            let later = if c.delivered { "" } else { "; it will be notified when it is online" };
            format!("{name} ({id}) is trusted (allowed: {allowed}){later}")
        });
        if args.require.is_given() {
            report_verdict(session, &change.peer).await;
        }
    }
    Ok(OK)
}

pub(crate) async fn reject(session: &Session, args: &RejectArgs) -> Outcome {
    let change = session.client()?.reject(&args.peer).await?;
    print_change(session, &change, |c| format!("rejected the request from {}", c.peer.label()));
    Ok(OK)
}

pub(crate) async fn revoke(session: &Session, args: &RevokeArgs) -> Outcome {
    if !args.yes {
        super::prompt::confirm(&format!("revoke trust in {} and close its streams?", args.peer))?;
    }
    let change = session.client()?.revoke(&args.peer).await?;
    print_change(session, &change, |c| format!("{} is no longer trusted", c.peer.label()));
    Ok(OK)
}

fn print_change(session: &Session, change: &TrustChange, text: impl Fn(&TrustChange) -> String) {
    let names = || vec![change.peer.node_id.to_string()];
    let mark = session.out.mark(change.changed);
    session.out.result(change, names, || format!("{mark} {}\n", text(change)));
}

async fn list(session: &Session) -> Outcome {
    let list = session.client()?.trust_list().await?;
    let trusted = list.entries.iter().filter(|e| e.trust.state == TrustState::Mutual);
    let names = || trusted.map(|e| e.peer.node_id.to_string()).collect();
    session.finish(&list, names, || list_text(&list))
}

fn list_text(list: &TrustList) -> String {
    peer_table(&list.entries, |e| &e.peer)
        .column("TRUST", |e| words::trust_state(e.trust.state))
        .column("MAY USE HERE", |e| words::scope(e.trust.allowed.as_deref()))
        .column("MAY USE THERE", |e| words::scope(e.trust.allowed_by_peer.as_deref()))
        .column("EXPIRES", |e| expiry(e.trust.expires))
        .render_or("no trusted peers yet\n")
}

async fn show(session: &Session, peer: &str) -> Outcome {
    let shown = session.client()?.trust_show(peer).await?;
    let names = || vec![shown.entry.peer.node_id.to_string()];
    let attestation = view::fetch(session).await;
    let verdict = attestation.verdict_on(shown.entry.peer.node_id);
    let all = WithAttestation { output: &shown, attestation: verdict };
    session.finish(&all, names, || {
        entry_text(&shown.entry) + &verdict.map(view::conditions).unwrap_or_default()
    })
}

fn entry_text(entry: &TrustEntry) -> String {
    let trust = vec![
        ("trust", words::trust(&entry.trust)),
        ("we signed", statement(&entry.ours)),
        ("it signed", statement(&entry.theirs)),
    ];
    fields(&[identity(&entry.peer), trust].concat())
}

fn statement(facts: &Option<StatementFacts>) -> String {
    let Some(facts) = facts else { return "nothing".into() };
    let until = facts.expires.map(|e| format!(", {}", words::left(e))).unwrap_or_default();
    let reason = facts.reason.as_ref().map(|r| format!(", \"{r}\"")).unwrap_or_default();
    let services = words::scope(facts.services.as_deref());
    format!("{} for {services}, {}{until}{reason}", facts.kind, words::ago(facts.issued))
}

fn given(services: &[Service]) -> Option<Vec<Service>> {
    (!services.is_empty()).then(|| services.to_vec())
}
