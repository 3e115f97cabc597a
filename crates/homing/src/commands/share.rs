//! `share`, `share list|extend|end` and `borrow`.

use std::time::Duration;

use clap::{Args, Subcommand};
use homing_api::documents::{
    BorrowRequest, EndShare, ExtendShare, ServiceView, Share, ShareRequest, Shares, TrustEntry,
};
use homing_api::peers::PeerSummary;
use homing_api::places::PeerService;
use homing_api::trust::ServiceLimits;
use homing_api::{ApiError, Apply, Code, HOMING};
use homing_control::problem;
use homing_control::problem::silence::Addresses;
use homing_home::flags::RequireArgs;
use homing_os::spelling;
use homing_types::permit::describe_limits;
use homing_types::{Service, ServiceProtocol};

use super::own_service::{OwnService, is_own};
use super::plan::{self, PlanFlags};
use super::start::StartArgs;
use super::trust::limits::CallLimitArgs;
use super::trust::warn_about;
use super::{OK, Outcome, expose_flags, exposing, launch};
use crate::help::with_guess;
use crate::options::whole_seconds;
use crate::output;
use crate::render::{Table, listed, words};
use crate::session::Session;

/// Lend one service to an agent outside your fleet
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = help_text!("share")
)]
pub(crate) struct ShareArgs {
    #[command(subcommand)]
    command: Option<ShareCommand>,
    /// The service to lend
    #[arg(required = true)]
    service: Option<OwnService>,
    /// End the share this long from now: 12h, 7d [default: until it is ended]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    expires: Option<Duration>,
    #[command(flatten)]
    limits: CallLimitArgs,
    #[command(flatten)]
    require: RequireArgs,
    #[command(flatten)]
    plan: PlanFlags,
}

#[derive(Debug, Subcommand)]
enum ShareCommand {
    /// List what this agent lends and borrows
    #[command(after_help = help_text!("share-list"))]
    List,
    /// Give a share a new end, and keep its limits
    #[command(after_help = help_text!("share-extend"))]
    Extend {
        #[command(flatten)]
        which: Selection,
        /// End the share this long from now: 12h, 7d
        #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
        expires: Duration,
    },
    /// End shares and close their open streams
    #[command(after_help = help_text!("share-end"))]
    End(Selection),
}

#[derive(Debug, Args)]
struct Selection {
    /// A borrower, a service or a line from `homing share list`
    share: String,
    /// Only this service of the borrower
    service: Option<Service>,
    #[command(flatten)]
    plan: PlanFlags,
}

impl Selection {
    /// Reads `AGENT/SERVICE`, in which the agent is this one or the borrower.
    async fn apart(self, session: &Session) -> Result<Self, ApiError> {
        if !self.share.contains('/') {
            return Ok(self);
        }
        let PeerService { peer, service } =
            PeerService::of(&self.share, self.service.as_ref(), None)?;
        Ok(if is_own(session, &peer).await? {
            Self { share: service.to_string(), service: None, ..self }
        } else {
            Self { share: peer, service: Some(service), ..self }
        })
    }
}

/// Use a service that another owner shares, without opening any of your own
#[derive(Debug, Args)]
#[command(after_help = help_text!("borrow"))]
pub(crate) struct BorrowArgs {
    /// What `homing share` has printed for you
    #[arg(required = true)]
    line: Vec<String>,
}

pub(crate) async fn run(session: &Session, mut args: ShareArgs) -> Outcome {
    match (args.command.take(), args.service.take()) {
        (None, Some(service)) => lend(session, service.name(session).await?, &args).await,
        (None | Some(ShareCommand::List), _) => list(session).await,
        (Some(ShareCommand::Extend { which, expires }), _) => {
            extend(session, &which.apart(session).await?, expires).await
        }
        (Some(ShareCommand::End(which)), _) => {
            let which = which.apart(session).await?;
            let end = async |apply| {
                let (share, service) = (which.share.clone(), which.service.clone());
                session.client()?.share_end(&EndShare { share, service, apply }).await
            };
            let Some(ended) = which.plan.carry_out(session, end).await? else { return Ok(OK) };

            plan::remark(session, ended.plan.as_ref());
            let mut all = listed(ended.lent.iter().map(title));
            if ended.lent.is_empty() {
                all = "it for any borrower that has not connected since this agent moved".into();
            }
            session.finish(
                &ended,
                || names(&ended.lent),
                || format!("{} ended {all}\n", session.out.mark(true)),
            )
        }
    }
}

async fn lend(session: &Session, service: Service, args: &ShareArgs) -> Outcome {
    let request = ShareRequest {
        limits: Some(vec![ServiceLimits::new(service.clone(), args.limits.limits())]),
        service,
        lifetime_s: args.expires.map(|it| it.as_secs()),
        require: args.require.for_request()?,
        apply: Apply::default(),
    };
    let share = async |apply| {
        let made = session.client()?.share(&ShareRequest { apply, ..request.clone() }).await;
        made.map_err(|error| match error.code {
            Code::NoSuchService => with_guess(error, "share", request.service.as_str()),
            _ => error,
        })
    };
    let Some(new) = args.plan.carry_out(session, share).await? else { return Ok(OK) };

    session.out.advise(&format!(
        "send this line privately; the first agent to run it can use {} ({}), and nothing else:",
        new.share.service,
        terms(&new.share)
    ));
    output::protect("line");
    session.out.value(&new, &new.line);
    if let Some(note) = Addresses::ticket_note("line", &spelling::share_ticket(&new.line)?.ticket) {
        session.out.advise(&note);
    }
    warn_of_obstacles(session, &request.service, &args.limits).await;
    Ok(OK)
}

/// Says what would keep a borrower from using a service now. The line stays valid in any case.
async fn warn_of_obstacles(session: &Session, name: &Service, limits: &CallLimitArgs) {
    let Ok(client) = session.client() else { return };
    if client.info().await.is_ok_and(|info| !info.online) {
        session.out.advise(&format!("warning: no relay answers; {}", problem::check_relays()));
    }
    let Ok(all) = client.services().await else { return };
    if let Some(fault) = exposing::fault_of(&all, name) {
        session.out.advise(&format!("warning: {name} is down: {fault}"));
    }
    let is_mcp = |it: &ServiceView| it.name == *name && it.speaks == Some(ServiceProtocol::Mcp);
    if limits.names_tools() && !all.services.iter().any(is_mcp) {
        session.out.advise(&format!(
            "warning: {name} is not known to be an MCP server, and --tool refuses other requests"
        ));
    }
}

async fn extend(session: &Session, which: &Selection, lifetime: Duration) -> Outcome {
    let extend = async |apply| {
        let (share, service, lifetime_s) =
            (which.share.clone(), which.service.clone(), lifetime.as_secs());
        session.client()?.share_extend(&ExtendShare { share, service, lifetime_s, apply }).await
    };
    let Some(changed) = which.plan.carry_out(session, extend).await? else { return Ok(OK) };

    let all = listed(changed.lent.iter().map(|it| format!("{} ({})", title(it), terms(it))));
    if changed.lent.iter().any(|it| matches!(it.state.as_str(), "expired" | "inactive")) {
        output::inform(&format!(
            "warning: the borrower's own consent has ended, so it needs a new line: \
             {HOMING} share SERVICE"
        ));
        return session.finish(&changed, || names(&changed.lent), String::new);
    }
    session.finish(
        &changed,
        || names(&changed.lent),
        || format!("{} extended {all}\n", session.out.mark(true)),
    )
}

async fn list(session: &Session) -> Outcome {
    let shares = session.client()?.shares().await?;
    let none = format!(
        "no lent service is known here; to lend one: {HOMING} share SERVICE --expires 7d\n"
    );
    let lent = table(&shares.lent, "LENT TO")
        .column("STATE", |it| &it.state)
        .list("LINE", |it| &it.id)
        .render_or(if shares.borrowed.is_empty() { &none } else { "" });
    session.finish(&shares, || names(&shares.lent), || with_borrowed(lent, &shares.borrowed))
}

pub(crate) async fn borrow(session: &Session, args: &BorrowArgs) -> Outcome {
    let line = spelling::share_ticket(&args.line.join(" "))
        .map_err(|error| with_guess(error, "borrow", &args.line[0]))?
        .to_string();
    start_if_new(session).await?;
    let timeout_ms = session.timeout.and_then(|it| u64::try_from(it.as_millis()).ok());
    let shares = session.client()?.borrow(&BorrowRequest { line, timeout_ms }).await?;
    session.out.result(&shares, || names(&shares.borrowed), || borrowed_text(session, &shares));
    for lender in shares.borrowed.iter().filter_map(|it| it.peer.as_ref()) {
        // The lender's name may still mean an agent that it has replaced.
        if let Ok(shown) = session.client()?.trust_show(&lender.node_id.to_string()).await {
            warn_about(session, lender, &shown.entry.standing);
        }
    }
    for share in shares.borrowed.iter().filter(|it| it.service.takes_limits()) {
        let it = format!("{}/{}", peer(share), share.service);
        session.out.advise(&format!(
            "for its URL: {HOMING} url {it}\nif it is a web app: {HOMING} forward 8080 {it}\n\
             if it is an MCP server: {HOMING} mcp tools {it}"
        ));
    }
    Ok(OK)
}

/// Gives a first-time user an agent. One that was stopped stays so, since a start opens its services.
async fn start_if_new(session: &Session) -> Result<(), ApiError> {
    if launch::running(session).await?.is_none() && !session.identity_file().await?.exists() {
        let args = StartArgs::default();
        args.prepare(session)?;
        expose_flags::start(session, &args).await?;
        session.out.advise(&format!("started a new agent; to stop it: {HOMING} down"));
    }
    Ok(())
}

fn borrowed_text(session: &Session, shares: &Shares) -> String {
    let describe = |it: &Share| format!("{} from {} ({})", it.service, peer(it), terms(it));
    let opened = if shares.lent.is_empty() {
        "nothing of this agent is open to it".to_owned()
    } else {
        format!("as before, it may use: {}", listed(names(&shares.lent)))
    };
    format!(
        "{} borrowed {}\n{opened}\n",
        session.out.mark(true),
        listed(shares.borrowed.iter().map(describe))
    )
}

/// Names the lent services that end before the trust that these entries show.
pub(super) async fn note_own_ends(session: &Session, entries: &[TrustEntry]) {
    let Ok(client) = session.client() else { return };
    let Ok(shares) = client.shares().await else { return };
    for share in shares.lent.iter().filter(|it| it.state == "active") {
        let id = share.peer.as_ref().map(|peer| peer.node_id);
        if entries.iter().any(|it| Some(it.peer.node_id) == id && it.trust.expires != share.expires)
        {
            session.out.advise(&format!(
                "note: {} has an end of its own ({}); see: {HOMING} share list",
                title(share),
                terms(share)
            ));
        }
    }
}

/// Says to whom a service is lent, if it is.
pub(super) fn borrowers(service: &ServiceView) -> Option<String> {
    (!service.shares.is_empty())
        .then(|| format!("lent to {}", listed(service.shares.iter().map(peer))))
}

/// Warns that a service which is new or has changed is open to those who had its name.
pub(super) fn warn_of_borrowers(service: &ServiceView) {
    if let Some(borrowers) = borrowers(service) {
        let name = &service.name;
        output::inform(&format!(
            "note: {name} is {borrowers}; to end that: {HOMING} share end {name}"
        ));
    }
}

/// Adds a table of the borrowed services to a text, if there are any.
pub(super) fn with_borrowed(text: String, borrowed: &[Share]) -> String {
    if borrowed.is_empty() {
        return text;
    }
    let gap = if text.is_empty() { "" } else { "\n" };
    format!("{text}{gap}{}", table(borrowed, "BORROWED FROM").render())
}

fn table<'a>(shares: &'a [Share], heading: &'static str) -> Table<'a, Share> {
    Table::of(shares)
        .column("SERVICE", |it| &it.service)
        .list(heading, |it| it.peer.as_ref().map(PeerSummary::label))
        .list("NODE ID", |it| it.peer.as_ref().map(|peer| peer.node_id.fmt_short()))
        .column("EXPIRES", |it| it.expires.map_or("never".to_owned(), words::left))
        .notes(conditions)
}

fn names(shares: &[Share]) -> Vec<String> {
    shares.iter().map(|share| share.service.to_string()).collect()
}

fn peer(share: &Share) -> String {
    share.peer.as_ref().map_or_else(|| "an unused line".to_owned(), PeerSummary::label)
}

fn title(share: &Share) -> String {
    let line = share.id.as_ref().filter(|_| share.peer.is_none()).map(|id| format!(" ({id})"));
    format!("{} for {}{}", share.service, peer(share), line.unwrap_or_default())
}

fn terms(share: &Share) -> String {
    let end = share.expires.map_or("no end".to_owned(), words::left);
    [vec![end], conditions(share)].concat().join("; ")
}

fn conditions(share: &Share) -> Vec<String> {
    let limits = ServiceLimits::by_service(&share.limits);
    let limits = (!limits.is_empty()).then(|| format!("limited: {}", describe_limits(&limits)));
    let evidence = share.require.as_ref().map(|it| format!("requires {it}"));
    let lapse = share.lapses.filter(|_| share.expires.is_none());
    let lapse =
        lapse.map(|end| format!("the line lapses {} if unused", homing_api::words::relative(end)));
    [limits, evidence, lapse].into_iter().flatten().collect()
}
