//! `handshake`, `pending`, `approve`, `reject`, `trust list|show|revoke|reset`.

mod fleet;
pub(super) mod limits;
mod peer_file;
mod pending;
mod shown;

use std::time::Duration;

use clap::{Args, Subcommand};
use homing_api::attestation::AttestationStatus;
use homing_api::documents::{
    ApproveRequest, HandshakeRequest, Opening, Standing, TrustChange, TrustEntry, TrustList,
    TrustShow,
};
use homing_api::peers::{PathKind, PeerSummary};
use homing_api::trust::{GrantEffect, PeerRequest, StatementFacts, TrustState};
use homing_api::{ApiError, Apply, Code, HOMING, Stamp};
use homing_home::flags::RequireArgs;
use homing_os::spelling::TICKET_PREFIX;
use homing_types::Service;
use tokio::time::Instant;

use super::attest::require::report_verdict;
use super::attest::view::{self, WithAttestation};
use super::plan::{self, PlanFlags};
use super::{OK, Outcome};
use crate::options::whole_seconds;
use crate::output;
use crate::render::{Table, fields, identity, words};
use crate::session::Session;
pub(crate) use fleet::{report_at_join, warn_about};
use limits::LimitArgs;
pub(crate) use pending::pending;
pub(crate) use shown::Shown;

const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Request trust from a peer, or access to more of its services
#[derive(Debug, Args)]
#[command(after_help = help_text!("handshake"))]
pub(crate) struct HandshakeArgs {
    /// Name, address or node ID, or the ticket or code that `homing info` prints on the peer
    peer: String,
    /// A reason to show to the peer's owner
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Services or ports to request, or `all`; may be repeated [default: as before, or all]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    allow: Vec<Service>,
    /// Services of this agent that the peer may use, `all` or `none` [default: as before, or those
    /// requested]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    offer: Option<Vec<Service>>,
    /// Let the trust expire after this long: 12h, 30d [default: as before, or until revoked]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    expires: Option<Duration>,
    /// Let a fleet member use the services even if the policy denies them, and after its removal
    /// [default: only narrow the policy]
    #[arg(long)]
    beyond_policy: bool,
    /// Wait until the peer has approved
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    plan: PlanFlags,
}

/// Approve a request, or change what a trusted peer may use
#[derive(Debug, Args)]
#[command(after_help = help_text!("approve"))]
pub(crate) struct ApproveArgs {
    /// Name, address or node ID; several may be given
    #[arg(required = true)]
    peers: Vec<String>,
    /// Approve only the request with these terms, as `homing pending` prints them [default: those
    /// that it last showed for the peer, if any]
    #[arg(long, value_name = "ID")]
    terms: Option<String>,
    /// Allow exactly these services or ports, `all` or `none`; may be repeated [default: as
    /// requested, and in a renewal no more than before]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    allow: Vec<Service>,
    /// Let the trust expire after this long [default: as requested, and no longer than before]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    expires: Option<Duration>,
    /// Let a fleet member use the services even if the policy denies them, and after its removal
    /// [default: only narrow the policy]
    #[arg(long)]
    beyond_policy: bool,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    require: RequireArgs,
    #[command(flatten)]
    plan: PlanFlags,
}

/// Reject a request
#[derive(Debug, Args)]
#[command(after_help = help_text!("reject"))]
pub(crate) struct RejectArgs {
    /// Name, address or node ID
    peer: String,
    #[command(flatten)]
    plan: PlanFlags,
}

/// List, inspect, revoke or reset trust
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
    /// Cancel a grant, rejection or revocation, so that the fleet's policy decides
    #[command(after_help = help_text!("trust-reset"))]
    Reset {
        /// Name, address or node ID
        peer: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

/// Revoke trust and close the peer's open streams
#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// Name, address or node ID
    peer: String,
    #[command(flatten)]
    plan: PlanFlags,
}

pub(crate) async fn run(session: &Session, command: TrustCommand) -> Outcome {
    match command {
        TrustCommand::List => list(session).await,
        TrustCommand::Show { peer } => show(session, &peer).await,
        TrustCommand::Revoke(args) => revoke(session, &args).await,
        TrustCommand::Reset { peer, plan } => fleet::reset(session, &peer, &plan).await,
    }
}

pub(crate) async fn handshake(session: &Session, args: &HandshakeArgs) -> Outcome {
    // Only the answer tells who is behind a ticket or a code.
    let entries = session.client()?.trust_list().await?.entries;
    let (services, limits) = args.limits.granted(&args.allow)?;
    let allow = args.limits.with_services(&args.allow);
    let request = HandshakeRequest {
        peer: args.peer.clone(),
        reason: args.reason.clone(),
        services,
        offer: args.offer.clone(),
        lifetime_s: args.expires.map(|d| d.as_secs()),
        beyond_policy: args.beyond_policy,
        limits,
        apply: Apply::default(),
    };
    let ask = async |apply| {
        let asked =
            session.client()?.handshake(&HandshakeRequest { apply, ..request.clone() }).await;
        asked.map_err(|error| match error.code {
            Code::Usage | Code::NotFound => peer_file::error(&args.peer).unwrap_or(error),
            _ => error,
        })
    };
    let Some(mut change) = args.plan.carry_out(session, ask).await? else { return Ok(OK) };

    let (name, id) = (change.peer.label(), change.peer.node_id.to_string());
    let shown = session.client()?.trust_show(&id).await?;
    let before = entries.into_iter().find(|entry| entry.peer.node_id == change.peer.node_id);
    let ours_before = before.as_ref().and_then(|entry| entry.ours.as_ref());
    let is_new_grant =
        change.changed && shown.entry.ours.as_ref().is_some_and(|s| s.kind == "request");
    let mut needs_more = change.state == TrustState::Mutual
        && !grants(&shown, &allow, change.changed && !is_new_grant);
    fleet::explain(session, &change, if is_new_grant { "handshake" } else { "approve" });
    if !change.delivered {
        explain_undelivered(session, args, &name, &id).await;
    }
    if args.wait && (needs_more || change.state != TrustState::Mutual) {
        // The user has to know this while there is still time to withdraw it.
        for line in Opening::lines(change.opens.as_deref(), &name) {
            output::inform(&format!("its approval {line}"));
        }
        advise_approval(session, &name).await;
        output::inform(&format!("waiting for {name} to approve the request"));
        wait_for_approval(session, &id, if needs_more { &allow } else { &[] }).await?;
        (change.state, needs_more) = (TrustState::Mutual, false);
    }
    print_change(session, &change, |c| match (c.state, c.delivered) {
        _ if needs_more => format!("asked {name} for more access; its owner has to approve"),
        (TrustState::Mutual, _) => format!("trust with {name} is mutual"),
        (TrustState::None, _) => format!("{name} is not trusted without a membership"),
        (_, true) => format!("asked {name}; its owner has to approve"),
        (_, false) => format!("asked {name}; the request is queued until the two are connected"),
    });
    if is_new_grant && args.offer.is_none() && ours_before.is_none() {
        advise_closing(session, &change);
    }
    if needs_more || change.state == TrustState::Requested {
        advise_approval(session, &name).await;
    }
    let was_mutual = !is_new_grant && before.is_some_and(|e| e.trust.state == TrustState::Mutual);
    if was_mutual && let Some(expires) = args.expires {
        output::inform(&format!(
            "warning: --expires was not applied to existing trust; use: {HOMING} approve {name} --expires {}s",
            expires.as_secs()
        ));
    } else if was_mutual && !change.changed && !needs_more && !allow.is_empty() {
        output::inform(&format!(
            "note: to change what {name} may use here, or for how long: {HOMING} approve {name} \
             --allow SERVICE --expires DURATION"
        ));
    }
    Ok(OK)
}

/// Says why a request waits, so that the user does not wait for an owner who has seen nothing.
async fn explain_undelivered(session: &Session, args: &HandshakeArgs, name: &str, id: &str) {
    let Ok(client) = session.client() else { return };
    // A peer that a relay has just found has had no time to answer. One with a ticket has.
    let has_relay = client.info().await.is_ok_and(|info| !info.relays.is_empty());
    if has_relay && !args.peer.starts_with(TICKET_PREFIX) {
        return;
    }
    let Ok(status) = client.status(Some(id)).await else { return };
    for peer in status.peers.iter().filter(|peer| peer.path.kind == PathKind::Offline) {
        if let (Some(why), Some(hint)) = (&peer.why, &peer.hint) {
            session.out.advise(&format!("note: {name} is not connected yet: {why}\n  try: {hint}"));
        }
    }
}

/// Tells how to take back the services that a handshake has offered along with its request.
fn advise_closing(session: &Session, change: &TrustChange) {
    if change.opens.iter().flatten().any(|opening| !opening.services.is_empty()) {
        let id = change.peer.node_id.fmt_short();
        session.out.advise(&if change.state == TrustState::Mutual {
            format!("to open nothing: {HOMING} approve {id} --allow none")
        } else {
            "to open nothing, repeat this command with --offer none".to_owned()
        });
    }
}

/// Prints the command for the other side. It has our node ID, because anyone can claim our name.
async fn advise_approval(session: &Session, peer: &str) {
    if let Ok(client) = session.client()
        && let Ok(info) = client.info().await
    {
        let id = info.node_id.fmt_short();
        session.out.advise(&format!("on {peer}, its owner runs: homing approve {id}"));
    }
}

/// Returns whether the peer lets us use all of `services`. A grant within a policy may list them
/// without opening them, so if we `have_asked` it counts only once the peer has answered.
fn grants(shown: &TrustShow, services: &[Service], have_asked: bool) -> bool {
    let listed = shown.entry.theirs.as_ref().and_then(|theirs| theirs.services.as_ref());
    let narrows = shown.entry.standing.their_effect() == Some(GrantEffect::WithinPolicy);
    listed.is_none_or(|listed| services.iter().all(|s| listed.contains(s)))
        && !(narrows && have_asked && !is_answered(&shown.entry))
}

fn is_answered(entry: &TrustEntry) -> bool {
    let sequence = |statement: &Option<StatementFacts>| statement.as_ref().map(|s| s.sequence);
    sequence(&entry.theirs) >= sequence(&entry.ours)
}

/// Waits until trust is mutual and covers `services`, or the peer declines.
pub(super) async fn wait_for_approval(
    session: &Session,
    peer: &str,
    services: &[Service],
) -> Result<(), ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(WAIT_DEFAULT);
    loop {
        let shown = session.client()?.trust_show(peer).await?;
        let approval =
            is_approved(&shown.entry, grants(&shown, services, !services.is_empty()), deadline);
        if approval.map_err(|error| ApiError {
            hint: key_note(&shown.entry.standing).or(error.hint),
            ..error
        })? {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
            done &= is_approved(entry, true, deadline)?;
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
fn is_approved(entry: &TrustEntry, is_granted: bool, deadline: Instant) -> Result<bool, ApiError> {
    let (peer, state) = (entry.peer.label(), entry.trust.state);
    let (code, message, hint) = match state {
        TrustState::Mutual if is_granted => return Ok(true),
        TrustState::Mutual if is_answered(entry) => (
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

fn warnings(about: &Standing) -> Vec<String> {
    about.warnings().iter().map(|warning| format!("warning: {warning}")).collect()
}

/// Says what a replaced key or a retirement means for trust with a peer.
fn key_note(about: &Standing) -> Option<String> {
    if about.certificate.as_ref().is_some_and(|certificate| certificate.retired) {
        Some("its owner has retired the address".to_owned())
    } else if about.unconfirmed {
        Some(format!("an earlier key of this agent signed this; review it: {HOMING} key confirm"))
    } else {
        about
            .unconfirmed_by_peer
            .then(|| "its key has been replaced; on that agent: homing key confirm".to_owned())
    }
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
    let (services, limits) = args.limits.granted(&args.allow)?;
    if args.terms.is_some() && args.peers.len() > 1 {
        return Err(ApiError::new(Code::Usage, "--terms names the request of one peer")
            .hint("approve each peer with a command of its own"));
    }
    let shown = Shown::read(&session.home);
    for peer in &args.peers {
        let mut request = ApproveRequest {
            peer: peer.clone(),
            services: services.clone(),
            lifetime_s: args.expires.map(|d| d.as_secs()),
            require: args.require.for_request()?,
            beyond_policy: args.beyond_policy,
            limits: limits.clone(),
            terms: args.terms.clone(),
            apply: Apply::default(),
        };
        shown.bind(session.client()?, &mut request).await?;
        let approve = async |apply| {
            session.client()?.approve(&ApproveRequest { apply, ..request.clone() }).await
        };
        let Some(change) = args.plan.carry_out(session, approve).await? else { continue };

        let entry = session.client()?.trust_show(&change.peer.node_id.to_string()).await?.entry;
        let allowed = may_use_here(&entry);
        print_change(session, &change, |c| {
            let (name, id) = (c.peer.label(), c.peer.node_id.fmt_short());
            let later = if c.delivered { "" } else { "; it will be notified when it is online" };
            if c.state == TrustState::None && !c.standing.is_member() {
                return format!("{name} ({id}) is approved, but only as a member of a fleet");
            }
            format!("{name} ({id}) is trusted (allowed: {allowed}){later}")
        });
        if let Some(end) = entry.trust.expires {
            session.out.advise(&format!("the trust ends {}", homing_api::words::relative(end)));
        }
        fleet::explain(session, &change, "approve");
        super::share::note_own_ends(session, std::slice::from_ref(&entry)).await;
        if change.changed && !change.standing.limits.is_empty() {
            session.out.advise(
                "note: a peer whose version of Homing has no limits cannot use a limited service",
            );
        }
        if args.require.is_given() {
            report_verdict(session, &change.peer).await;
        }
    }
    Ok(OK)
}

pub(crate) async fn reject(session: &Session, args: &RejectArgs) -> Outcome {
    let reject = async |apply| {
        session.client()?.reject(&PeerRequest { peer: args.peer.clone(), apply }).await
    };
    let Some(change) = args.plan.carry_out(session, reject).await? else { return Ok(OK) };
    print_change(session, &change, |c| format!("rejected the request from {}", c.peer.label()));
    fleet::explain_exclusion(session, &change);
    Ok(OK)
}

pub(crate) async fn revoke(session: &Session, args: &RevokeArgs) -> Outcome {
    if !args.plan.yes && !args.plan.dry_run {
        super::prompt::confirm(&format!("revoke trust in {} and close its streams?", args.peer))?;
    }
    let revoke = async |apply| {
        session.client()?.revoke(&PeerRequest { peer: args.peer.clone(), apply }).await
    };
    let Some(change) = args.plan.carry_out(session, revoke).await? else { return Ok(OK) };

    // The name of a peer that was given by its ID may have passed to another key.
    let label = change.peer.label();
    let label = if label == args.peer { label } else { fleet::with_id(&change.peer) };
    print_change(session, &change, |_| format!("{label} is no longer trusted"));
    fleet::explain_exclusion(session, &change);
    Ok(OK)
}

fn print_change(session: &Session, change: &TrustChange, text: impl Fn(&TrustChange) -> String) {
    let names = || vec![change.peer.node_id.to_string()];
    let mark = session.out.mark(change.changed);
    let mut lines = vec![format!("{mark} {}", text(change))];
    lines.extend(Opening::lines(change.opens.as_deref(), &change.peer.label()));
    session.out.result(change, names, || lines.join("\n") + "\n");
    plan::remark(session, change.plan.as_ref());
}

async fn list(session: &Session) -> Outcome {
    let list = session.client()?.trust_list().await?;
    let note = fleet::members_note(session).await?;
    let trusted = list.entries.iter().filter(|e| e.trust.state == TrustState::Mutual);
    let names = || trusted.map(|e| e.peer.node_id.to_string()).collect();
    let empty = if note.is_some() { "no handshakes\n" } else { "no trusted peers yet\n" };
    let attestation = view::fetch(session).await;
    session.out.result(&list, names, || list_text(&list, &attestation, empty));
    super::share::note_own_ends(session, &list.entries).await;
    if let Some(note) = note {
        session.out.advise(&note);
    }
    Ok(OK)
}

fn list_text(list: &TrustList, attestation: &AttestationStatus, empty: &str) -> String {
    peer_table(&list.entries, |e| &e.peer)
        .column("TRUST", |e| words::trust_state(e.trust.state))
        .column("MAY USE HERE", may_use_here)
        .column("MAY USE THERE", may_use_there)
        .column("EXPIRES", |e| expiry(e.trust.expires))
        .optional(&["ADDRESS", "EXPIRES"])
        .notes(|e| warnings(&e.standing))
        .notes(|e| key_note(&e.standing))
        .notes(|e| {
            let verdict = attestation.verdict_on(e.peer.node_id).filter(|v| !v.required.is_empty());
            verdict.map(|verdict| format!("attestation {}", view::verdict_line(verdict)))
        })
        .render_or(empty)
}

fn may_use_here(entry: &TrustEntry) -> String {
    fleet::access(
        entry,
        entry.trust.allowed.as_deref(),
        entry.standing.our_effect(),
        &entry.standing.limits,
    )
}

fn may_use_there(entry: &TrustEntry) -> String {
    let services = entry.trust.allowed_by_peer.as_deref();
    fleet::access(entry, services, entry.standing.their_effect(), &entry.standing.limits_by_peer)
}

async fn show(session: &Session, peer: &str) -> Outcome {
    let shown = session.client()?.trust_show(peer).await?;
    let names = || vec![shown.entry.peer.node_id.to_string()];
    let attestation = view::fetch(session).await;
    super::share::note_own_ends(session, std::slice::from_ref(&shown.entry)).await;
    let verdict = attestation.verdict_on(shown.entry.peer.node_id);
    let all = WithAttestation { output: &shown, attestation: verdict };
    session.finish(&all, names, || {
        entry_text(&shown.entry) + &verdict.map_or_default(view::conditions)
    })
}

fn entry_text(entry: &TrustEntry) -> String {
    let mut trust = vec![
        ("trust", words::trust(&entry.trust)),
        ("it may use", may_use_here(entry)),
        ("we may use", may_use_there(entry)),
        (
            "we signed",
            limits::after(
                statement(&entry.ours, entry.standing.our_effect()),
                &entry.standing.limits,
            ),
        ),
        (
            "it signed",
            limits::after(
                statement(&entry.theirs, entry.standing.their_effect()),
                &entry.standing.limits_by_peer,
            ),
        ),
    ];
    trust.extend(entry.standing.warnings().iter().map(|warning| ("warning", warning.clone())));
    trust.extend(crate::render::certificate_fields(entry.standing.certificate.as_ref()));
    trust.extend(key_note(&entry.standing).map(|note| ("note", note)));
    fields(&[identity(&entry.peer), trust].concat())
}

fn statement(facts: &Option<StatementFacts>, effect: Option<GrantEffect>) -> String {
    let Some(facts) = facts else { return "nothing".into() };
    let until = facts.expires.map_or_default(|e| format!(", {}", words::left(e)));
    let reason = facts.reason.as_ref().map_or_default(|r| format!(", \"{r}\""));
    if effect == Some(GrantEffect::Reset) {
        return format!(
            "{}, {}",
            words::grant_effect(GrantEffect::Reset),
            words::ago(facts.issued)
        );
    }
    let effect = effect.map_or_default(|e| format!(" {}", words::grant_effect(e)));
    let services = words::scope(facts.services.as_deref()) + &effect;
    format!("{} for {services}, {}{until}{reason}", facts.kind, words::ago(facts.issued))
}
