//! Reads invitation tokens, and joins and publishes while a node starts.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code};
use homing_base::fleet::{FleetId, Notice, Token};
use homing_base::{IdentityKey, Now, PublicKey, RelayRef};
use homing_core::Command;
use homing_core::fleets::Fleets;
use homing_core::io::{FleetCommand, FleetView};
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::keyring::{FIRST_TOKEN, Keyring};
use super::monitor::Monitor;
use super::routes::{self, Route};
use crate::handles::agent::{AgentHandle, Reply};
use crate::handles::problem;
use crate::primitives::text_file;
use crate::resources::config::{Config, Layers};
use crate::resources::home::Home;
use crate::roles::relay::fleet_pass;

/// The variable that holds a token or the path of a token file.
pub const JOIN_VARIABLE: &str = "HOMING_JOIN";
const STAGED_FILE: &str = "join-token";
const TOKEN_FILE_BYTES_MAX: u64 = 256 * 1_024;
/// What the error of a join is about.
const SUBJECT: &str = "the invitation";

/// Parses a token. Errors never repeat it.
///
/// # Errors
/// `usage` if it is malformed or its signatures are invalid.
pub fn parse_token(text: &str) -> Result<Token, ApiError> {
    text.trim().trim_matches(['"', '\'']).parse().map_err(|error| {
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
    if source.contains(Token::PREFIX) {
        return parse_token(source);
    }
    let path = match source.trim() {
        "-" => "/dev/stdin",
        path => path.strip_prefix('@').or(path.strip_prefix("file:")).unwrap_or(path),
    };
    if !Path::new(path).exists() {
        // A long value may be a token that lost its beginning.
        let shown = if path.len() < 200 { format!("{path:?}") } else { "the value".to_owned() };
        return Err(ApiError::new(
            Code::Usage,
            format!("{shown} is neither an invitation token nor a readable file"),
        )
        .why(format!("a token begins with {}", Token::PREFIX))
        .hint("on the machine with the fleet key: homing fleet invite"));
    }
    parse_token(&read_secret(Path::new(path))?)
}

/// Reads the token from `HOMING_JOIN` or else the systemd credential `join`; empty means none.
///
/// # Errors
/// As [`read_token`], with the source in the message.
pub fn environment_token() -> Result<Option<Token>, ApiError> {
    let from = |source: &str, e: ApiError| ApiError { message: format!("{source}: {e}"), ..e };
    if let Some(value) = std::env::var(JOIN_VARIABLE).ok().filter(|v| !v.trim().is_empty()) {
        return read_token(&value).map(Some).map_err(|e| from(JOIN_VARIABLE, e));
    }
    let path = crate::resources::systemd::credential("join");
    match path.map(|path| read_secret(&path)).transpose()? {
        Some(text) if !text.trim().is_empty() => {
            parse_token(&text).map(Some).map_err(|e| from("the `join` credential", e))
        }
        _ => Ok(None),
    }
}

fn read_secret(path: &Path) -> Result<Zeroizing<String>, ApiError> {
    text_file::read(path, TOKEN_FILE_BYTES_MAX).map(Zeroizing::new).map_err(|e| ApiError::from(&e))
}

/// Saves a token in the home for the next start, so that it never appears on a command line.
///
/// # Errors
/// Fails if the home cannot be written.
pub fn stage(home: &Home, token: &Token) -> Result<(), ApiError> {
    home.ensure().map_err(|e| ApiError::from(&e))?;
    let path = home.dir().join(STAGED_FILE);
    super::keyring::write(&path, &Zeroizing::new(token.to_string()))?;
    // Root may be starting a service that runs as the home's owner.
    if let Ok(dir) = home.dir().metadata() {
        let _ = lchown(&path, Some(dir.uid()), None);
    }
    Ok(())
}

/// Deletes a token that [`stage`] left, if it is still there.
pub fn unstage(home: &Home) {
    let _ = std::fs::remove_file(home.dir().join(STAGED_FILE));
}

/// Returns whether the agent has left the token's fleet, in which case a token from the environment
/// must not make it join again.
#[must_use]
pub fn has_left(home: &Home, token: &Token) -> bool {
    left_marker(home, token.ledger().id()).exists()
}

/// Returns whether `token` was issued before `held`, the invitation of the agent's membership.
/// A supervisor passes the same token at every start, and it must not undo a later join.
#[must_use]
pub fn is_outdated(token: &Token, held: &Notice) -> bool {
    token.notice().issued() < held.issued()
}

/// Records that the agent has left a fleet, and forgets how to reach it.
pub(crate) fn mark_left(home: &Home, fleet: FleetId) -> Result<(), ApiError> {
    super::keyring::write(&left_marker(home, fleet), "")?;
    routes::save(home, fleet, None)
}

fn left_marker(home: &Home, fleet: FleetId) -> PathBuf {
    home.dir().join(format!("fleet-left-{}", fleet.fmt_short()))
}

/// The fleet tasks to perform at startup.
pub(crate) struct Startup {
    token: Option<Token>,
    ephemeral: bool,
    /// Whether the agent was in the token's fleet before this start.
    is_member: bool,
}

impl Startup {
    /// Takes the staged token or, with `environment`, the one from the environment. Adds the
    /// relays, peers and name from this and earlier tokens to `config`.
    pub(crate) fn prepare(
        home: &Home,
        layers: &Layers,
        environment: bool,
        config: &mut Config,
    ) -> Result<Self, ApiError> {
        let staged = home.dir().join(STAGED_FILE);
        let token = if staged.exists() {
            read_secret(&staged).and_then(|text| parse_token(&text)).map(Some)
        } else if environment {
            environment_token().map(|token| token.filter(|t| !has_left(home, t)))
        } else {
            Ok(None)
        };
        unstage(home);
        let token = token?;
        apply_routes(home, token.as_ref(), config);
        Ok(Self { token, ephemeral: layers.ephemeral(), is_member: false })
    }

    /// Returns a proof of membership for each of the token's relays. Waiting for a relay to request
    /// one would delay a new member by seconds.
    pub(crate) fn relay_passes(
        &self,
        now: Now,
        key: &IdentityKey,
        config: &Config,
    ) -> Option<BTreeMap<RelayRef, String>> {
        let token = self.token.as_ref()?;
        let fleet = rehearse(now, token, key, config, self.ephemeral).ok()?;
        let pass = fleet_pass::encode(&fleet.ledger, &fleet.membership?);
        Some(token.relays.iter().map(|relay| (relay.clone(), pass.clone())).collect())
    }

    /// Returns the join for an agent with the `stored` fleets, unless the token is outdated.
    pub(crate) fn join_command(&mut self, stored: &[FleetView]) -> Option<Command> {
        let token = self.token.as_ref()?;
        let fleet = stored.iter().find(|fleet| fleet.ledger.id() == token.ledger().id());
        let held = fleet.and_then(|fleet| fleet.membership.as_ref());
        self.is_member = held.is_some();
        let is_current = held.is_none_or(|held| !is_outdated(token, held.notice()));
        is_current.then(|| command(token, self.ephemeral))
    }

    /// Awaits the `reply` to [`Startup::join_command`], and publishes what was signed while the
    /// daemon was stopped. Returns the join if it succeeded.
    pub(crate) async fn finish(
        self,
        reply: Option<Reply>,
        monitor: Monitor,
    ) -> Result<Option<Join>, ApiError> {
        let (agent, home, mut join) = (&monitor.dialer.agent, &monitor.home, None);
        if let (Some(token), Some(reply)) = (&self.token, reply) {
            let answer = agent.receive(reply).await?;
            let answer = answer.map_err(|f| problem::of_failure(SUBJECT, &f, agent.now().wall));
            match answer.and_then(|_| Join::record(home, token)) {
                Ok(made) => join = Some(made),
                // A token that has expired or was revoked must not keep a member from starting.
                Err(error) if self.is_member => warn!(%error, "ignoring the invitation token"),
                Err(error) => return Err(error),
            }
        }
        let fleet = self.token.map(|token| token.ledger().id());
        if let Err(error) = publish_keyring(agent, home, fleet).await {
            warn!(%error, "cannot publish the stored fleet changes");
        }
        agent.spawn(monitor.clone().run());
        agent.spawn(super::confirmations::run(monitor.dialer.clone(), Keyring::of(home)));
        Ok(join)
    }
}

/// Returns what an agent without stored state would get from joining, by the core's own rules.
pub(crate) fn rehearse(
    now: Now,
    token: &Token,
    key: &IdentityKey,
    config: &Config,
    ephemeral: bool,
) -> Result<FleetView, ApiError> {
    let mut fleets = Fleets::new(now, key.clone(), false, String::new());
    let joined = fleets.join(now, token, config.name.clone(), ephemeral);
    joined.map_err(|failure| problem::of_failure(SUBJECT, &failure, now.wall))?;
    fleets.views(now).pop().ok_or_else(|| problem::fleet::unknown(None))
}

/// Adds the relays, peers and name from `token` and from earlier tokens to `config`.
pub(crate) fn apply_routes(home: &Home, token: Option<&Token>, config: &mut Config) {
    let given = token.map(Route::of);
    let stored = routes::read(home).into_values().filter(|route| Some(route) != given.as_ref());
    given.clone().into_iter().chain(stored).for_each(|route| route.apply(config));
}

/// Returns whether a start ignores an outdated `token` from the environment, because the agent has
/// already joined or left its fleet.
#[must_use]
pub fn is_settled(home: &Home, token: &Token) -> bool {
    has_left(home, token) || routes::read(home).contains_key(&token.ledger().id().to_string())
}

/// A join that the agent has made, and that its fleet may not have confirmed yet.
#[derive(Clone)]
pub(crate) struct Join {
    pub(crate) fleet: FleetId,
    pub(crate) invitation: PublicKey,
    pub(crate) route: Route,
}

impl Join {
    /// Remembers how to reach the fleet of `token`.
    fn record(home: &Home, token: &Token) -> Result<Self, ApiError> {
        let (fleet, route) = (token.ledger().id(), Route::of(token));
        let _ = std::fs::remove_file(left_marker(home, fleet));
        routes::save(home, fleet, Some(route.clone()))?;
        Ok(Self { fleet, invitation: token.invitation().key, route })
    }
}

fn command(token: &Token, ephemeral: bool) -> Command {
    info!(fleet = %token.ledger().name(), "joining a fleet");
    Command::Fleet(FleetCommand::Join { token: Box::new(token.clone()), ephemeral })
}

/// Makes a running agent join a fleet.
pub(crate) async fn join(
    agent: &AgentHandle,
    home: &Home,
    token: &Token,
    ephemeral: bool,
) -> Result<Join, ApiError> {
    agent.command(SUBJECT, command(token, ephemeral)).await?;
    Join::record(home, token)
}

/// Publishes the stored ledgers, and joins fleets that were created offline, except `joined`.
async fn publish_keyring(
    agent: &AgentHandle,
    home: &Home,
    joined: Option<FleetId>,
) -> Result<(), ApiError> {
    let keyring = Keyring::of(home);
    for ledger in keyring.ledgers()? {
        let publish = FleetCommand::Publish(ledger.notices().cloned().collect());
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
