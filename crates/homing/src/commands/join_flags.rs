//! The `--join`, `--offer` and `--ephemeral` flags of the commands that start an agent.
//!
//! The token is never saved with the other flags or passed on a command line. A starting daemon
//! takes it from a private file, and a running one through the local API. If it came from a file,
//! the daemon watches that file.

use std::path::PathBuf;
use std::sync::OnceLock;

use clap::Args;
use homing_api::documents::FleetQuery;
use homing_api::documents::{JoinFleet, JoinedFleet, parse_offer};
use homing_api::fleets::{Fleet, Membership};
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_control::problem::silence::Addresses;
use homing_fleet::oidc::Application;
use homing_fleet::startup::{self, Credential};
use homing_fleet::{token_files, update};
use homing_types::Service;
use homing_types::fleet::{Notice, Token};

use super::fleet::offer;
use crate::output;
use crate::session::Session;

const IGNORED: &str = "note: the token was ignored, because this agent has joined with a newer one";
const OUTRANKED: &str = "note: the token was ignored, because this agent has created the fleet, was \
    renamed or retagged, or has joined with a newer one or one that lasts";

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct JoinFlags {
    /// Join a fleet: a token from `homing fleet invite` or a code from `homing fleet trust-issuer`, a
    /// file that contains it and is then watched, or - for standard input [default: $HOMING_JOIN or $HOMING_JOIN_FILE]
    #[arg(long, value_name = "TOKEN")]
    join: Option<String>,
    /// Drop this agent from the fleet's member lists soon after it stops
    #[arg(long)]
    pub(super) ephemeral: bool,
    /// With --join: let members use only these services of this agent, or `none`
    /// [default: as before, or all]
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    offer: Option<Vec<Service>>,
    /// Whether the user asks for this very token, rather than repeating a boot line.
    #[arg(skip)]
    is_deliberate: bool,
    /// What the user of `fleet join` has reviewed.
    #[arg(skip)]
    pub(super) apply: Apply,
    // A pipe can be read only once.
    #[arg(skip)]
    token: OnceLock<Option<Credential>>,
}

impl JoinFlags {
    pub(super) fn new(source: String, ephemeral: bool, offer: Option<Vec<Service>>) -> Self {
        Self { join: Some(source), ephemeral, offer, is_deliberate: true, ..Self::default() }
    }

    /// Stands for flags whose token another process has already handed to the next daemon.
    pub(super) fn staged(ephemeral: bool) -> Self {
        Self { ephemeral, token: OnceLock::from(None), ..Self::default() }
    }

    /// Takes the token and the offer of `other`, if its flags name them.
    pub(super) fn adopt(&mut self, other: &Self) {
        if other.join.is_some() {
            self.join.clone_from(&other.join);
        }
        self.offer = other.offer.clone().or(self.offer.take());
    }

    /// Reads the token or join code from the flag or else the environment.
    pub(super) fn credential(&self) -> Result<Option<&Credential>, ApiError> {
        if let Some(credential) = self.token.get() {
            return Ok(credential.as_ref());
        }
        let credential = match &self.join {
            Some(source) => Some(startup::read_credential(source)?),
            None => startup::environment_credential()?,
        };
        Ok(self.token.get_or_init(|| credential).as_ref())
    }

    fn token(&self) -> Result<Option<&Token>, ApiError> {
        Ok(match self.credential()? {
            Some(Credential::Token(token)) => Some(token),
            _ => None,
        })
    }

    /// Reads the token for a start. A member starts even if its token file is gone or damaged.
    pub(super) fn load(&self, session: &Session) -> Result<(), ApiError> {
        self.check_offer()?;
        match self.token() {
            Err(error)
                if self.file().is_some_and(|f| token_files::has_served(&session.home, &f)) =>
            {
                output::inform(&format!("warning: {error}; the agent keeps its membership"));
                if self.offer.is_some() {
                    output::inform(&format!(
                        "warning: --offer was not applied; see: {HOMING} fleet offer"
                    ));
                }
                let _ = self.token.set(None);
                Ok(())
            }
            token => token.map(drop),
        }
    }

    fn check_offer(&self) -> Result<(), ApiError> {
        let Some(offer) = &self.offer else { return Ok(()) };
        if self.join.is_none() && matches!(self.credential(), Ok(None)) {
            return Err(ApiError::new(Code::Usage, "--offer needs --join")
                .hint(format!("for a fleet that this agent is in: {HOMING} fleet offer SERVICE")));
        }
        parse_offer(offer).map(drop)
    }

    /// Has the daemon join with a token or code, or await its join with an invitation's ID.
    async fn send(&self, session: &Session, token: String) -> Result<JoinedFleet, ApiError> {
        session.client()?.join_fleet(&self.request(token, self.apply.clone())).await
    }

    fn request(&self, token: String, apply: Apply) -> JoinFleet {
        JoinFleet { token, ephemeral: self.ephemeral, offer: self.offer.clone(), apply }
    }

    /// Works out what [`Self::complete`] would change in a daemon that is running already.
    pub(super) async fn foresee(&self, session: &Session) -> Result<Plan, ApiError> {
        let Some(credential) = self.credential()? else { return Ok(Plan::default()) };
        if self.join.is_none() && startup::has_left_fleet(&session.home, credential.ledger().id()) {
            return Ok(Plan::default());
        }
        let text = match credential {
            Credential::Token(token) => token.to_string(),
            Credential::Code(application) => application.to_secret_text().to_string(),
        };

        let planned = session.client()?.join_fleet(&self.request(text, Apply::DRY_RUN)).await;
        let joined = match (planned, self.token()?) {
            (Err(error), Some(token)) => self.keep_standing(session, token, error).await,
            (planned, _) => planned,
        };
        Ok(joined?.plan.unwrap_or_default())
    }

    /// Passes over a token in a boot line that the fleet refuses, if the agent is a member anyway.
    async fn keep_standing(
        &self,
        session: &Session,
        token: &Token,
        error: ApiError,
    ) -> Result<JoinedFleet, ApiError> {
        if error.code != Code::InvitationInvalid || self.is_deliberate {
            return Err(error);
        }
        Ok(unchanged(session, standing(session, token, error).await?).await)
    }

    /// Waits for the join that the daemon made with `token` at its start. Returns `None` if it made
    /// none.
    async fn first_join(
        &self,
        session: &Session,
        token: &Token,
    ) -> Result<Option<JoinedFleet>, ApiError> {
        match self.send(session, token.invitation().key.to_string()).await {
            Err(error) if error.code == Code::Usage => Ok(None),
            fleet => fleet.map(Some),
        }
    }

    fn file(&self) -> Option<PathBuf> {
        match &self.join {
            Some(source) => startup::token_file(source).map(PathBuf::from),
            None => startup::environment_file(),
        }
    }

    /// Makes the daemon watch the file that the token came from.
    fn watch(&self, session: &Session, token: &Token) -> Result<(), ApiError> {
        self.file().map_or(Ok(()), |file| token_files::remember(&session.home, token, &file))
    }

    /// Returns the token, unless a start would pass over it or judge it by the stored membership.
    pub(super) fn required_token(&self, session: &Session) -> Result<Option<&Token>, ApiError> {
        self.load(session)?;
        let is_required = |token: &&Token| match self.join {
            Some(_) => !startup::is_spent(&session.home, token),
            None => !startup::is_settled(&session.home, token),
        };
        Ok(self.token()?.filter(is_required))
    }

    /// Hands the flag's token to the daemon that is about to start.
    pub(super) fn stage(&self, session: &Session) -> Result<(), ApiError> {
        if let Some(token) = self.token()? {
            self.watch(session, token)?;
        }
        let given = self.credential()?.filter(|_| self.join.is_some());
        if given.is_some() {
            // A start that failed may have left its offer.
            startup::unstage(&session.home);
        }
        if let Some(offer) = &self.offer {
            startup::stage_offer(&session.home, offer)?;
        }
        given.map_or(Ok(()), |credential| credential.stage(&session.home))
    }

    /// If there is a token, waits for the result of the join. A daemon that `is_new`, because this
    /// command started it, has the token already.
    pub(super) async fn complete(
        &self,
        session: &Session,
        is_new: bool,
    ) -> Result<Option<JoinedFleet>, ApiError> {
        let fleet = self.wait(session, is_new).await.inspect_err(|_| {
            if is_new && session.home.holder().is_some() {
                session
                    .out
                    .advise(&format!("note: the daemon is running; to stop it: {HOMING} down"));
            }
        })?;
        let Some(joined) = fleet else { return Ok(None) };
        super::fleet::own_name::note_suffix(session, &joined.fleet).await?;
        super::trust::report_at_join(session, &joined.fleet.name).await?;
        Ok(Some(joined))
    }

    async fn wait(&self, session: &Session, is_new: bool) -> Result<Option<JoinedFleet>, ApiError> {
        let Some(credential) = self.credential()? else { return Ok(None) };
        startup::unstage(&session.home);
        let token: &Token = match credential {
            Credential::Token(token) => token,
            Credential::Code(_)
                if self.join.is_none()
                    && startup::has_left_fleet(&session.home, credential.ledger().id()) =>
            {
                return Ok(None);
            }
            Credential::Code(application) => return self.apply(session, application, is_new).await,
        };
        if session.home.dir().exists() {
            self.watch(session, token)?;
        }
        let first = if is_new { self.first_join(session, token).await? } else { None };
        let joined = match first {
            Some(joined) => joined,
            None if self.join.is_none() && startup::has_left(&session.home, token) => {
                return Ok(None);
            }
            None if self.join.is_none()
                && self.offer.is_none()
                && is_obsolete(session, token).await? =>
            {
                output::inform(IGNORED);
                return Ok(None);
            }
            None => match self.send(session, token.to_string()).await {
                Err(error) => return self.keep_standing(session, token, error).await.map(Some),
                Ok(joined) => joined,
            },
        };

        let fleet = &joined.fleet;
        let own = fleet.membership.as_ref().and_then(|own| own.invitation.as_ref());
        if own.is_some_and(|own| *own != token.invitation().key.to_string()) {
            output::inform(OUTRANKED);
        }
        if is_unanswered(fleet) {
            output::inform(&format!(
                "warning: nobody of fleet {} has answered yet; the agent keeps trying\n{}",
                fleet.name,
                why_unanswered(token)
            ));
        } else if let Some(own) = &fleet.membership
            && fleet.needs_signer
            && !fleet.can_sign
        {
            let end = own.renewable_until;
            output::inform(&format!(
                "warning: nobody has confirmed this member, so its membership ends at {end}\n  \
                 try: before then, start a member that has the key of fleet {} or a delegate key",
                fleet.name
            ));
        }
        Ok(Some(joined))
    }

    /// Joins with a code. Returns `None` if a daemon that `is_new` is still trying by itself.
    async fn apply(
        &self,
        session: &Session,
        application: &Application,
        is_new: bool,
    ) -> Result<Option<JoinedFleet>, ApiError> {
        let client = session.client()?;
        let health = if is_new { client.info().await?.health } else { Vec::new() };
        if let Some(item) = health.iter().find(|item| item.code == "fleet_application_pending") {
            output::inform(&format!("warning: {}: {}", item.title, item.text));
            return Ok(None);
        }
        let token = application.to_secret_text().to_string();
        let error = match self.send(session, token).await {
            Ok(fleet) => {
                if session.home.dir().exists() {
                    application.remember(&session.home)?;
                }
                return Ok(Some(fleet));
            }
            Err(error) if is_new && error.code != Code::NotAMember => error,
            Err(error) => return Err(error),
        };
        let id = application.code.ledger().id().to_string();
        let mut fleets = client.fleets(&FleetQuery::default()).await?.fleets.into_iter();
        let Some(fleet) = fleets.find(|fleet| fleet.id == id && fleet.state == "member") else {
            return Err(error);
        };
        output::inform(&format!("warning: {error}; the agent keeps its membership"));
        Ok(Some(unchanged(session, fleet).await))
    }
}

async fn unchanged(session: &Session, fleet: Fleet) -> JoinedFleet {
    offer::with_openings(session, JoinedFleet::after(fleet, Plan::default())).await
}

/// Returns the membership that the agent has although its token was refused, or else the refusal.
async fn standing(session: &Session, token: &Token, refusal: ApiError) -> Result<Fleet, ApiError> {
    let id = token.ledger().id().to_string();
    let fleets = session.client()?.fleets(&FleetQuery::default()).await?.fleets;
    let is_standing =
        |it: &Fleet| it.id == id && ["member", "replaced"].contains(&it.state.as_str());
    let Some(fleet) = fleets.into_iter().find(is_standing) else { return Err(refusal) };
    let why = refusal.why.unwrap_or(refusal.message);
    output::inform(&format!(
        "note: the token was ignored, and the agent keeps its membership: {why}"
    ));
    Ok(fleet)
}

/// Returns whether the agent has joined the fleet of `token` with a newer one.
async fn is_obsolete(session: &Session, token: &Token) -> Result<bool, ApiError> {
    if startup::is_superseded(&session.home, token) {
        return Ok(true);
    }
    let (client, id) = (session.client()?, token.ledger().id().to_string());
    let fleets = client.fleets(&FleetQuery::default()).await?.fleets;
    let fleet = fleets.into_iter().find(|fleet| fleet.id == id && fleet.state == "member");
    let Some(own) = fleet.and_then(|fleet| fleet.membership?.invitation) else { return Ok(false) };
    if own == token.invitation().key.to_string() {
        return Ok(false);
    }
    for text in client.export_fleets().await?.updates {
        let is_own =
            |notice: &Notice| notice.invitation().is_some_and(|i| i.key.to_string() == own);
        if let Some(held) = update::decode(&text)?.into_iter().find(is_own) {
            return Ok(startup::is_outdated(token, &held));
        }
    }
    Ok(false)
}

/// Returns whether nobody has seen the join who could know that its token was revoked.
fn is_unanswered(fleet: &Fleet) -> bool {
    !fleet.connected && !fleet.can_sign
}

/// Says where a token leads, and what may be in the way.
fn why_unanswered(token: &Token) -> String {
    let relays = format!("see what the relays answer: {HOMING} netcheck");
    let (why, hint) =
        match (direct_addresses(token), token.relays.is_empty(), token.peers.is_empty()) {
            (Some(at), ..) => (at.silence(), at.hint(None)),
            (None, true, true) => (
                "the token names no relay or member".to_owned(),
                format!("{HOMING} up --peer TICKET"),
            ),
            (None, false, true) => {
                ("the fleet's relay may be down or out of reach".to_owned(), relays)
            }
            (None, _, false) => (
                "the agent that made the token may be stopped, or its relay out of reach"
                    .to_owned(),
                relays,
            ),
        };
    format!("  why: {why}\n  try: {hint}")
}

/// Returns where a token without a relay leads.
pub(super) fn direct_addresses(token: &Token) -> Option<Addresses> {
    let all = token.peers.iter().flat_map(|ticket| &ticket.direct).map(ToString::to_string);
    let hosts = token.hosts.iter().filter_map(|host| host.rsplit('@').next()).map(str::to_owned);
    Addresses::new(all.chain(hosts)).filter(|_| token.relays.is_empty())
}

/// Formats the lines that confirm a join and say what it opens.
pub(super) fn summary(session: &Session, joined: &JoinedFleet) -> String {
    confirmation(session, &joined.fleet) + &offer::after_join(joined)
}

fn confirmation(session: &Session, fleet: &Fleet) -> String {
    if fleet.state == "joining" {
        return format!("not yet a member of fleet {}\n", fleet.name);
    }
    let own = fleet.membership.as_ref().map_or_default(describe);
    if is_unanswered(fleet) {
        return format!("waiting for fleet {} to answer: {own}\n", fleet.name);
    }
    format!("{} member of fleet {}: {own}\n", session.out.good("✓"), fleet.name)
}

/// Formats a member's name and tags, such as `worker-3.research (tag:worker)`.
pub(super) fn describe(membership: &Membership) -> String {
    let name = membership.full_name().unwrap_or_else(|| "no name".to_owned());
    match membership.tags.is_empty() {
        true => name,
        false => format!("{name} (tag:{})", membership.tags.join(", tag:")),
    }
}
