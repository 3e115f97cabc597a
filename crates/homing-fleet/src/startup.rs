//! Reads invitation tokens, and joins and publishes while a node starts.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use homing_api::documents::parse_offer;
use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::{AgentHandle, Reply};
use homing_control::problem;
use homing_core::fleets::{Fleets, is_provisional};
use homing_core::io::{FleetCommand, FleetView, TokenRelays};
use homing_core::{Answer, Command};
use homing_home::config::{Settings, peer_hint};
use homing_home::home::Home;
use homing_home::machine;
use homing_os::{boxed, pasted, spelling, text_file};
use homing_types::fleet::{FleetId, Notice, Token};
use homing_types::{IdentityKey, Now, PublicKey, RelayRef, Scope, Service};
use tracing::{info, warn};
use zeroize::Zeroizing;

use crate::keyring::{FIRST_TOKEN, Keyring};
use crate::monitor::Monitor;
use crate::oidc::application::Application;
use crate::oidc::code::JoinCode;
use crate::routes::{self, Route};
use crate::token_files::{self, Watcher};
use crate::{fleet_pass, late_join, publishing, view};

pub use crate::credential::Credential;

/// The variable that holds a token or the path of a token file.
pub const JOIN_VARIABLE: &str = "HOMING_JOIN";
/// The variable that holds the path of a token file; [`JOIN_VARIABLE`] takes precedence.
pub const JOIN_FILE_VARIABLE: &str = "HOMING_JOIN_FILE";
pub(crate) const STAGED_FILE: &str = "join-token";
const OFFER_FILE: &str = "join-offer";
const TOKEN_FILE_BYTES_MAX: u64 = 256 * 1_024;
/// What the error of a join is about.
const SUBJECT: &str = "the invitation";

/// Parses a token, which may stand in a pasted text. Errors never repeat it.
///
/// # Errors
/// `usage` if it is malformed or its signatures are invalid.
pub fn parse_token(text: &str) -> Result<Token, ApiError> {
    pasted::parse::<Token>(text, Token::PREFIX).map_err(|error| {
        if pasted::all::<Token>(text, Token::PREFIX).len() > 1 {
            return ApiError::new(Code::Usage, "there are several invitation tokens in this text")
                .hint("keep only the one to use");
        }
        ApiError::new(Code::Usage, "the invitation token is invalid").why(format!("{error}")).hint(
            "copy the whole token again; on the machine with the fleet key, you can create \
                 another: homing fleet invite",
        )
    })
}

/// Reads a token that is given directly, as `FILE`, `@FILE` or `file:FILE`, or as `-` for stdin.
///
/// # Errors
/// `usage` if there is no such file or the token is invalid.
pub fn read_token(source: &str) -> Result<Token, ApiError> {
    read_credential(source)?.into_token()
}

/// Works like [`read_token`], and also accepts a join code.
pub fn read_credential(source: &str) -> Result<Credential, ApiError> {
    if spelling::share_ticket(source).is_ok() {
        return Err(ApiError::new(Code::Usage, "this is the line of a share, not a fleet's token")
            .hint(format!("use it with: {HOMING} borrow LINE")));
    }

    let Some(path) = token_file(source) else {
        return Credential::parse(source).map(Credential::with_environment);
    };
    if !path.exists() {
        // A long value may be a token that lost its beginning.
        let shown =
            if path.as_os_str().len() < 200 { format!("{path:?}") } else { "the value".to_owned() };
        return Err(ApiError::new(
            Code::Usage,
            format!("{shown} is neither an invitation token nor a readable file"),
        )
        .why(format!(
            "a token begins with {}, and a join code with {}",
            Token::PREFIX,
            JoinCode::PREFIX
        ))
        .hint("on the machine with the fleet key: homing fleet invite"));
    }

    let text = read_secret(path)?;
    if text.trim().is_empty() {
        return Err(ApiError::new(
            Code::Usage,
            format!("the token file {} is empty", path.display()),
        )
        .hint("create a token on the machine with the fleet key: homing fleet invite"));
    }
    Credential::parse(&text).map(Credential::with_environment)
}

/// Returns the file that a `source` of [`read_token`] names, unless it is the token itself.
#[must_use]
pub fn token_file(source: &str) -> Option<&Path> {
    let path = match source.trim() {
        "-" => "/dev/stdin",
        path => path.strip_prefix('@').or(path.strip_prefix("file:")).unwrap_or(path),
    };
    (!source.contains(Token::PREFIX) && !source.contains(JoinCode::PREFIX)).then(|| Path::new(path))
}

/// Returns the name and value of the first variable that gives a token.
fn variable() -> Option<(&'static str, String)> {
    let value = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    [JOIN_VARIABLE, JOIN_FILE_VARIABLE].into_iter().find_map(|name| Some((name, value(name)?)))
}

/// Returns the file that [`environment_credential`] reads, if any.
#[must_use]
pub fn environment_file() -> Option<PathBuf> {
    match variable() {
        Some((_, value)) => token_file(&value).map(Path::to_owned),
        None => homing_os::systemd::credential("join"),
    }
}

/// Reads the token or join code from `HOMING_JOIN`, `HOMING_JOIN_FILE` or else the systemd
/// credential `join`; an empty variable or credential means none.
///
/// # Errors
/// As [`read_credential`], with the source in the message.
pub fn environment_credential() -> Result<Option<Credential>, ApiError> {
    let from = |source: &str, e: ApiError| ApiError { message: format!("{source}: {e}"), ..e };
    if let Some((name, value)) = variable() {
        return read_credential(&value).map(Some).map_err(|e| from(name, e));
    }
    match environment_file().map(|path| read_secret(&path)).transpose()? {
        Some(text) if !text.trim().is_empty() => {
            let credential = Credential::parse(&text).map(Credential::with_environment);
            credential.map(Some).map_err(|e| from("the `join` credential", e))
        }
        _ => Ok(None),
    }
}

pub(crate) fn read_secret(path: &Path) -> Result<Zeroizing<String>, ApiError> {
    text_file::read(path, TOKEN_FILE_BYTES_MAX).map(Zeroizing::new).map_err(|e| ApiError::from(&e))
}

/// Saves a token in the home for the next start, so that it never appears on a command line.
///
/// # Errors
/// Fails if the home cannot be written.
pub fn stage(home: &Home, token: &Token) -> Result<(), ApiError> {
    write_for_daemon(home, STAGED_FILE, &Zeroizing::new(token.to_string()))
}

/// Saves what the join at the next start is to offer, so that nothing else is open for a moment.
///
/// # Errors
/// Fails if the home cannot be written.
pub fn stage_offer(home: &Home, services: &[Service]) -> Result<(), ApiError> {
    let names: Vec<_> = services.iter().map(Service::as_str).collect();
    write_for_daemon(home, OFFER_FILE, &names.join("\n"))
}

fn staged_offer(home: &Home) -> Result<Option<Scope>, ApiError> {
    let path = home.dir().join(OFFER_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let services: Vec<Service> =
        read_secret(&path)?.lines().flat_map(str::parse::<Service>).collect();
    parse_offer(&services).map(Some)
}

pub(crate) fn write_for_daemon(home: &Home, file: &str, text: &str) -> Result<(), ApiError> {
    home.ensure().map_err(|e| ApiError::from(&e))?;
    let path = home.dir().join(file);
    crate::keyring::write(&path, text)?;
    // Root may be starting a service that runs as the home's owner.
    if let Ok(dir) = home.dir().metadata() {
        let _ = lchown(&path, Some(dir.uid()), None);
    }
    Ok(())
}

/// Deletes what [`stage`] and [`stage_offer`] left, if it is still there.
pub fn unstage(home: &Home) {
    for file in [STAGED_FILE, OFFER_FILE] {
        let _ = std::fs::remove_file(home.dir().join(file));
    }
}

/// Returns whether the agent has left the token's fleet, in which case a token from the environment
/// must not make it join again.
#[must_use]
pub fn has_left(home: &Home, token: &Token) -> bool {
    has_left_fleet(home, token.ledger().id())
}

/// Works like [`has_left`] for the fleet of any [`Credential`].
#[must_use]
pub fn has_left_fleet(home: &Home, fleet: FleetId) -> bool {
    left_marker(home, fleet).exists()
}

/// Returns whether `token` was issued before `held`, the invitation of the agent's membership.
/// A supervisor passes the same token at every start, and it must not undo a later join.
#[must_use]
pub fn is_outdated(token: &Token, held: &Notice) -> bool {
    token.notice().issued() < held.issued()
}

/// Returns whether the agent has joined the fleet of `token` with one that was issued later.
#[must_use]
pub fn is_superseded(home: &Home, token: &Token) -> bool {
    routes::stored(home, token).is_some_and(|route| route.is_newer_than(token))
}

/// Returns whether only the agent's stored membership can tell if `token` is acceptable: it is
/// superseded, or it has expired since the agent joined with it.
#[must_use]
pub fn is_spent(home: &Home, token: &Token) -> bool {
    let has_expired = token.invitation().expires <= homing_os::clock::wall();
    routes::stored(home, token).is_some_and(|route| {
        route.is_newer_than(token) || (has_expired && route.may_share_invitation(token))
    })
}

/// Records that the agent has left a fleet, and forgets how to reach it.
pub fn mark_left(home: &Home, fleet: FleetId) -> Result<(), ApiError> {
    crate::keyring::write(&left_marker(home, fleet), "")?;
    token_files::forget(home, fleet)?;
    routes::save(home, fleet, None)
}

fn left_marker(home: &Home, fleet: FleetId) -> PathBuf {
    home.dir().join(format!("fleet-left-{}", fleet.fmt_short()))
}

/// The fleet tasks to perform at startup.
pub struct Startup {
    pub(crate) token: Option<Token>,
    /// The join code, until [`Startup::apply`] has made a token of it.
    pub application: Option<Box<Application>>,
    pub(crate) ephemeral: bool,
    /// The limit on what the agent offers to the fleet, which has to precede the join.
    pub offer: Option<Command>,
    /// Whether the agent was in the token's fleet before this start.
    is_member: bool,
    /// Whether the agent has joined with a later token.
    is_superseded: bool,
    /// Whether the identity is older than this start, so that the fleet may know it.
    pub(crate) has_identity: bool,
    /// The token file that the environment names.
    environment_file: Option<PathBuf>,
    /// The fleets that this node admits, if it is a relay that admits only some.
    relay_fleets: Vec<FleetId>,
    /// The relays from this token and earlier ones.
    pub token_relays: BTreeMap<FleetId, TokenRelays>,
}

impl Startup {
    /// Takes the staged token or, with `environment`, the one from the environment. Adds the
    /// peers and name from this and earlier tokens to `config`.
    pub fn prepare(
        home: &Home,
        environment: bool,
        config: &mut Settings,
    ) -> Result<Self, ApiError> {
        let staged = home.dir().join(STAGED_FILE);
        let environment_file = environment.then(environment_file).flatten();
        let credential = if staged.exists() {
            let credential = read_secret(&staged).and_then(|text| Credential::parse(&text));
            credential.map(|it| Some(if environment { it.with_environment() } else { it }))
        } else if environment {
            match environment_credential() {
                Err(error) if environment_file.iter().any(|f| token_files::has_served(home, f)) => {
                    warn!(%error, "starting without the token file");
                    Ok(None)
                }
                given => {
                    given.map(|given| given.filter(|it| !has_left_fleet(home, it.ledger().id())))
                }
            }
        } else {
            Ok(None)
        };

        // Unstage before any error is returned, so that a bad token fails only one start.
        let offer = staged_offer(home);
        unstage(home);
        let credential = credential?;
        let offer = credential.as_ref().map(|it| it.ledger().id()).zip(offer?);

        let (token, application) = match credential {
            Some(Credential::Token(token)) => (Some(*token), None),
            Some(Credential::Code(application)) => (None, Some(application)),
            None => (None, None),
        };
        Ok(Self {
            token_relays: apply_routes(home, token.as_ref(), config),
            ephemeral: config.ephemeral,
            offer: offer.map(|(fleet, offer)| Command::Fleet(FleetCommand::Offer(fleet, offer))),
            is_member: false,
            is_superseded: token.as_ref().is_some_and(|token| is_superseded(home, token)),
            has_identity: home.identity().exists(),
            relay_fleets: config.relay.fleets.clone(),
            environment_file,
            token,
            application,
        })
    }

    /// Returns a proof of membership for each of the token's relays. Waiting for a relay to request
    /// one would delay a new member by seconds.
    pub fn relay_passes(
        &self,
        now: Now,
        key: &IdentityKey,
        config: &Settings,
    ) -> Option<BTreeMap<RelayRef, String>> {
        let token = self.token.as_ref().filter(|_| !self.is_superseded)?;
        let fleet = join_alone(now, token, key, config).ok()?;
        let pass = fleet_pass::encode(&fleet.ledger, &fleet.membership?);
        Some(token.relays.iter().map(|relay| (relay.clone(), pass.clone())).collect())
    }

    /// Returns the join for an agent with the `stored` fleets, unless the token is outdated.
    pub fn join_command(&mut self, stored: &[FleetView]) -> Option<Command> {
        let token = self.token.as_ref()?;
        let fleet = stored.iter().find(|fleet| fleet.ledger.id() == token.ledger().id());
        let held = fleet.and_then(|fleet| fleet.membership.as_ref());
        self.is_member = held.is_some_and(|held| !is_provisional(held));
        if self.is_member && self.is_superseded {
            info!("ignoring the invitation token, because this agent has joined with a newer one");
            return None;
        }
        Some(command(token, self.ephemeral))
    }

    /// Awaits the `reply` to [`Startup::join_command`], and publishes what was signed while the
    /// daemon was stopped. Returns the join if it succeeded.
    #[boxed]
    pub async fn finish(
        self,
        reply: Option<Reply>,
        monitor: Monitor,
    ) -> Result<Option<Join>, ApiError> {
        let (agent, home, mut join) = (&monitor.dialer.agent, &monitor.home, None);

        // The join may have to wait for a relay whose certificate is newer than the token.
        agent.spawn(crate::announcements::follow(monitor.dialer.clone()));

        if let (Some(token), Some(reply)) = (&self.token, reply) {
            let answer = agent.receive(reply).await?;
            let made = match answer {
                Ok(answer) => {
                    let is_refused = || {
                        let relays = monitor.dialer.transport.relays();
                        let mut denials = relays.iter().filter_map(|relay| relay.error.as_deref());
                        denials.any(|text| fleet_pass::refusal(text, token.ledger().id()).is_some())
                    };
                    let made = Join::record(agent, home, token, &answer).await?;
                    late_join::settle(agent, home, made.fleet, &made.route, &is_refused)
                        .await
                        .map(|()| made)
                }
                Err(failure) => {
                    Err(problem::of_failure(agent.node_id, SUBJECT, &failure, agent.now().wall))
                }
            };
            match made {
                Ok(made) => join = Some(made),
                // A token that has expired or was revoked must not keep a member from starting.
                Err(error) if self.is_member => warn!(%error, "ignoring the invitation token"),
                Err(error) => return Err(error),
            }
        }

        let fleet = self.token.as_ref().map(|token| token.ledger().id());
        if let Err(error) = publish_keyring(agent, home, fleet).await {
            warn!(%error, "cannot publish the stored fleet changes");
        }

        agent.spawn(monitor.clone().run());
        agent.spawn(crate::confirmations::run(
            monitor.dialer.clone(),
            home.clone(),
            self.relay_fleets,
        ));
        let (environment, ephemeral) = (self.environment_file, self.ephemeral);
        let watcher = Watcher { agent: agent.clone(), home: home.clone(), environment, ephemeral };
        agent.spawn(
            watcher.run(monitor.dialer.health.clone(), monitor.dialer.fleet_activity.subscribe()),
        );
        Ok(join)
    }
}

/// Checks a token by the core's own rules, as if the agent had nothing stored and no fleet to ask.
pub fn rehearse(
    now: Now,
    token: &Token,
    key: &IdentityKey,
    config: &Settings,
) -> Result<(), ApiError> {
    let fleet = join_alone(now, token, key, config)?;
    match fleet.validity.filter(|_| fleet.membership.as_ref().is_some_and(is_provisional)) {
        Some(Err(error)) => {
            Err(problem::fleet::of_membership(key.node_id(), fleet.ledger.name(), &error))
        }
        _ => Ok(()),
    }
}

/// Returns what an agent without stored state would get from joining.
fn join_alone(
    now: Now,
    token: &Token,
    key: &IdentityKey,
    config: &Settings,
) -> Result<FleetView, ApiError> {
    let mut fleets = Fleets::new(now, key.clone(), false, String::new());
    let joined = fleets.join(now, token, config.name.clone(), config.ephemeral);
    joined.map_err(|failure| problem::of_failure(key.node_id(), SUBJECT, &failure, now.wall))?;
    fleets.views(now).pop().ok_or_else(|| problem::fleet::unknown(None))
}

/// Adds the peers and name from `token` and from earlier tokens to `config`, and returns their
/// relays.
pub fn apply_routes(
    home: &Home,
    token: Option<&Token>,
    config: &mut Settings,
) -> BTreeMap<FleetId, TokenRelays> {
    let given = token.filter(|token| !is_superseded(home, token));
    let given = given.map(|token| (token.ledger().id(), Route::of(token)));
    let stored = routes::read(home).into_iter();
    let stored = stored.filter_map(|(id, route)| Some((id.parse::<FleetId>().ok()?, route)));
    let stored = stored.filter(|entry| Some(entry) != given.as_ref());
    let mut all = BTreeMap::<FleetId, TokenRelays>::new();
    for (id, route) in given.clone().into_iter().chain(stored) {
        route.apply(config);
        if route.relays.is_empty() {
            continue;
        }
        // The earlier token's relays stay until the core has accepted the new one.
        let known = &mut all.entry(id).or_insert_with(|| route.token_relays()).relays;
        for relay in route.relays {
            if !known.iter().any(|other| other.is_same_relay(&relay)) {
                known.push(relay);
            }
        }
    }
    all
}

/// Returns whether a start ignores an outdated `token` from the environment, because the agent has
/// already joined or left its fleet.
#[must_use]
pub fn is_settled(home: &Home, token: &Token) -> bool {
    has_left(home, token) || routes::stored(home, token).is_some()
}

/// A join that the agent has made, and that its fleet may not have confirmed yet.
#[derive(Clone)]
pub struct Join {
    /// The fleet that the agent has joined.
    pub fleet: FleetId,
    /// The key of the invitation that the agent used.
    pub invitation: PublicKey,
    /// The settings that came with the token.
    pub route: Route,
}

impl Join {
    /// Remembers how to reach the fleet of `token`, unless the core has ignored the token.
    async fn record(
        agent: &AgentHandle,
        home: &Home,
        token: &Token,
        answer: &Answer,
    ) -> Result<Self, ApiError> {
        let fleet = token.ledger().id();
        let held = view::fetch(agent, fleet).await?.and_then(|fleet| fleet.membership);
        let is_applied = matches!(answer, Answer::Done { changed: true })
            || held.is_some_and(|held| held.invitation().key == token.invitation().key);
        // An extension makes a later token for the same invitation.
        let stays = |old: &Route| {
            !is_applied || (old.is_newer_than(token) && old.may_share_invitation(token))
        };
        let route = routes::stored(home, token).filter(stays).unwrap_or_else(|| Route::of(token));
        let _ = std::fs::remove_file(left_marker(home, fleet));
        routes::save(home, fleet, Some(route.clone()))?;
        Ok(Self { fleet, invitation: token.invitation().key, route })
    }
}

fn command(token: &Token, ephemeral: bool) -> Command {
    info!(fleet = %token.ledger().name(), "joining a fleet");
    let token = Box::new(token.clone());
    Command::Fleet(FleetCommand::Join { token, ephemeral, default_name: machine::name() })
}

/// Makes a running agent join a fleet.
#[boxed]
pub async fn join(
    agent: &AgentHandle,
    home: &Home,
    token: &Token,
    ephemeral: bool,
) -> Result<Join, ApiError> {
    let answer = agent.command(SUBJECT, command(token, ephemeral)).await?;
    let join = Join::record(agent, home, token, &answer).await?;
    for hint in join.route.peers.iter().filter_map(|ticket| peer_hint(ticket).ok()) {
        // This fails for the agent's own ticket.
        let _ = agent.raw_command(Command::AddPeer(hint)).await?;
    }
    late_join::settle(agent, home, join.fleet, &join.route, &|| false).await?;
    Ok(join)
}

/// Publishes the stored ledgers, and joins fleets that were created offline, except `joined`.
async fn publish_keyring(
    agent: &AgentHandle,
    home: &Home,
    joined: Option<FleetId>,
) -> Result<(), ApiError> {
    let keyring = Keyring::of(home);
    for ledger in keyring.ledgers()? {
        // The rest follows once the fleet has been heard; see `Admin::publish_held_back`.
        let theirs = view::fetch(agent, ledger.id()).await?.map(|fleet| fleet.ledger);
        let part = publishing::harmless_part(&ledger, theirs.as_ref());
        keyring.set_held_back(ledger.name(), part != ledger)?;
        let me = agent.query(homing_core::Agent::node_id).await?;
        if let Some(show) = keyring.show_key(agent.now().wall, &ledger, me) {
            agent.command(ledger.name().as_str(), show).await?;
        }
        let publish = FleetCommand::Publish(part.notices().cloned().collect());
        agent.command(ledger.name().as_str(), Command::Fleet(publish)).await?;
        let path = keyring.file(ledger.name(), FIRST_TOKEN);
        if path.exists() {
            if joined != Some(ledger.id()) {
                join(agent, home, &parse_token(&read_secret(&path)?)?, false).await?;
            }
            std::fs::remove_file(&path).map_err(|e| problem::fleet::of_file(&path, &e))?;
        }
    }
    Ok(())
}
