//! The flags of the commands that start an agent, and the report of a start.
//!
//! [`super::up`] decides whether a start is needed, and [`super::launch`] spawns the process.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use homing_api::agent::{ConfigView, Info, Severity};
use homing_api::documents::JoinedFleet;
use homing_api::hint::shell_path;
use homing_api::peers::PathKind;
use homing_api::shown::Reader;
use homing_api::{ApiError, Code, HOMING, Plan};
use homing_home::config::keys::Key;
use homing_home::config::{ConfigError, RelayChoice, SavedFlags, shown};
use homing_os::spelling;
use homing_types::Name;
use serde::Serialize;
use tokio::time::Instant;

use super::join_flags::{self, JoinFlags};
use super::last_start::running_config;
use super::owners::OwnerFlags;
use super::{OK, Outcome, config, expose, expose_flags, info, public};
use crate::output;
use crate::render::{fields, listed};
use crate::session::{Session, api_error};

/// How long `up` waits for a relay before reporting that the agent is not reachable yet.
const ONLINE_TIMEOUT: Duration = Duration::from_millis(900);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const EXPOSE: &str = "expose";
pub(super) const CARD: &str = "card";

// A doc comment would replace the summary of the commands that have these flags.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct StartArgs {
    /// The agent's name: up to 63 letters, digits and hyphens. A host name is lowercased and its domain is dropped
    #[arg(long, value_name = "NAME", value_parser = spelling::hostname)]
    pub(crate) hostname: Option<Name>,
    /// Relay URL printed by `homing relay serve`, or `public` to try Homing out on iroh's servers; may be repeated
    #[arg(long, value_name = "URL")]
    pub(crate) relay: Vec<RelayChoice>,
    /// A peer to join through: TICKET, ADDRESS@HOST:PORT, NODEID@HOST:PORT or HOST:PORT; may be repeated
    #[arg(long, value_name = "PEER")]
    pub(crate) peer: Vec<String>,
    /// Add or change a service: NAME=, then the arguments of `homing expose`; may be repeated
    #[arg(long, value_name = "NAME=TARGET")]
    pub(crate) expose: Vec<String>,
    /// Have the daemon forward a local port, such as 5432=db/postgres; may be repeated
    #[arg(long, value_name = "LOCAL=PEER/SERVICE")]
    pub(crate) forward: Vec<String>,
    /// Sign and publish this agent card from the start
    #[arg(long, value_name = "FILE")]
    pub(crate) card: Option<String>,
    #[command(flatten)]
    pub(crate) join: JoinFlags,
    #[command(flatten)]
    pub(crate) owner: OwnerFlags,
    /// Take over from an instance running elsewhere, without downtime
    #[arg(long)]
    pub(crate) takeover: bool,
    /// The address for QUIC and TCP lanes [default: any free port on every interface]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<SocketAddr>,
    /// Create a network interface that routes to trusted peers; requires CAP_NET_ADMIN
    #[arg(long)]
    pub(crate) tun: bool,
    /// Copy the audit log to this peer, or to `relay`, so that it survives the disk; may be repeated
    #[arg(long, value_name = "PEER")]
    pub(crate) log_keeper: Vec<String>,
    /// Keep copies of the audit logs of trusted peers and fellow members that ask
    #[arg(long)]
    pub(crate) keep_logs: bool,
    /// Set a configuration key; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    pub(crate) set: Vec<Setting>,
    /// Forget the flags saved by earlier starts, except --identity
    #[arg(long)]
    pub(crate) reset: bool,
}

/// A configuration key and its unparsed value.
pub(super) type Setting = (&'static str, String);

/// Parses `KEY=VALUE`.
fn setting(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    match (Key::find(name), Key::nearest(name)) {
        (Some(key), _) => Ok((key.name, value.to_owned())),
        (None, Some(nearest)) => Err(format!("unknown key {name}; did you mean {nearest}?")),
        (None, None) => Err(format!("unknown key {name}; to list the keys: {HOMING} config list")),
    }
}

/// Configuration keys and their values as flags.
pub(crate) type Flags = Vec<Setting>;

/// The `homing.daemon/v1` result.
#[derive(Debug, Serialize)]
pub(crate) struct DaemonState {
    pub(crate) schema: &'static str,
    pub(crate) running: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) changed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) info: Option<Info>,
}

impl DaemonState {
    /// Describes a running daemon, or a stopped one if there is no `info`.
    pub(crate) fn new(info: Option<Info>, changed: Option<bool>) -> Self {
        let pid = info.as_ref().map(|info| info.pid);
        Self { schema: "homing.daemon/v1", running: info.is_some(), changed, pid, info }
    }
}

/// The result of a start, including the fleet joined with `--join`.
#[derive(Serialize)]
struct Started<'a> {
    #[serde(flatten)]
    state: &'a DaemonState,
    #[serde(skip_serializing_if = "Option::is_none")]
    fleet: Option<&'a JoinedFleet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
    plan: &'a Plan,
}

impl StartArgs {
    /// Converts the flags to configuration keys, joining lists. Services are not among them.
    pub(crate) fn settings(&self) -> Flags {
        let mut settings = Flags::new();
        settings.extend(self.hostname.as_ref().map(|name| ("name", name.to_string())));
        settings.extend(self.listen.map(|listen| ("listen", listen.to_string())));
        let relays: Vec<_> = self.relay.iter().map(ToString::to_string).collect();
        for (key, list) in [("relays", &relays), ("peers", &self.peer)] {
            if !list.is_empty() {
                settings.push((key, list.join(",")));
            }
        }
        settings.extend(self.exposes_nothing().then(|| (EXPOSE, String::new())));
        settings.extend(self.card.clone().map(|file| (CARD, file)));
        if self.tun {
            settings.push(("tun.enabled", "true".to_owned()));
        }
        if self.join.ephemeral {
            settings.push(("ephemeral", "true".to_owned()));
        }
        settings.extend(self.keeper_settings().into_iter().flatten());
        settings.extend(self.set.iter().filter(|(key, _)| *key != EXPOSE).cloned());
        settings
    }

    /// Returns the services and the card that this command's flags or environment declare.
    pub(super) fn declarations(&self) -> Flags {
        let given = self.settings();
        let value = |name: &'static str| {
            let flag = given.iter().rfind(|(key, _)| *key == name).cloned();
            let variable = std::env::var(Key::find(name)?.variable()).ok();
            flag.or(variable.filter(|text| !text.is_empty()).map(|text| (name, text)))
        };
        [EXPOSE, CARD].into_iter().filter_map(value).collect()
    }

    pub(super) fn keeper_settings(&self) -> [Option<Setting>; 2] {
        [
            (!self.log_keeper.is_empty()).then(|| ("audit.keepers", self.log_keeper.join(","))),
            self.keep_logs.then(|| ("audit.keep", "true".to_owned())),
        ]
    }

    /// Saves the flags for later starts.
    pub(super) fn save(&self, session: &Session) -> Result<(), ConfigError> {
        let mut saved = SavedFlags::read(&session.home)?;
        for (key, value) in self.settings() {
            match key {
                "peers" if !self.peer.is_empty() => saved.add_peers(&value),
                _ => saved.set(key, &value),
            }
        }
        if session.identity_given {
            // A relative path keeps working when the home directory is moved.
            let file = session.home.identity();
            let file = file.strip_prefix(session.home.dir()).unwrap_or(&file);
            saved.set("identity", &file.to_string_lossy());
        }
        saved.write()
    }

    /// Saves the flags for a daemon that a supervisor starts. Returns the previous flags, which the
    /// caller restores if that start fails.
    pub(super) fn save_ahead(&self, session: &Session) -> Result<SavedFlags, ApiError> {
        session.home.ensure().map_err(api_error)?;
        let previous = SavedFlags::read(&session.home).map_err(api_error)?;
        if self.reset {
            SavedFlags::reset(&session.home).map_err(api_error)?;
        }
        self.save(session).map_err(api_error)?;
        self.join.stage(session)?;
        Ok(previous)
    }

    /// Applies `--reset` and validates the settings, before any daemon is started or stopped.
    pub(super) fn prepare(&self, session: &Session) -> Result<(), ApiError> {
        if self.reset {
            SavedFlags::reset(&session.home).map_err(api_error)?;
        }
        self.check(session)
    }

    /// Reads the token, and fails if an agent could not start with these flags.
    pub(super) fn check(&self, session: &Session) -> Result<(), ApiError> {
        self.join.load(session)?;
        config::resolved(session, &self.settings())?;
        expect_key(session)
    }

    pub(super) fn to_flags(&self) -> Vec<String> {
        let mut flags: Vec<String> = Vec::new();
        let mut push = |flag: &str, value: String| flags.extend([flag.into(), value]);
        if let Some(name) = &self.hostname {
            push("--hostname", name.as_str().into());
        }
        self.relay.iter().for_each(|r| push("--relay", r.to_string()));
        self.peer.iter().for_each(|p| push("--peer", p.into()));
        self.expose.iter().for_each(|e| push("--expose", e.into()));
        self.forward.iter().for_each(|rule| push("--forward", rule.into()));
        self.card.iter().for_each(|file| push("--card", file.into()));
        self.log_keeper.iter().for_each(|keeper| push("--log-keeper", keeper.into()));
        if let Some(listen) = &self.listen {
            push("--listen", listen.to_string());
        }
        self.set.iter().for_each(|(key, value)| push("--set", format!("{key}={value}")));
        let switches = [
            ("--tun", self.tun),
            ("--keep-logs", self.keep_logs),
            ("--ephemeral", self.join.ephemeral),
            ("--takeover", self.takeover),
        ];
        flags.extend(switches.into_iter().filter(|(_, on)| *on).map(|(flag, _)| flag.to_owned()));
        flags.extend(self.owner.to_flags());
        flags
    }

    /// Warns where the daemon gets only saved flags, which never include `--takeover`.
    pub(crate) fn warn_of_plain_takeover(&self) {
        if self.takeover {
            output::inform(
                "warning: a unit or a foreground daemon takes over before it is reachable, so \
                 calls may pause",
            );
        }
    }
}

/// Completes `--join` for a daemon that this command has started, and prints its state.
pub(super) async fn report_start(session: &Session, args: &StartArgs, plan: &Plan) -> Outcome {
    let fleet = args.join.complete(session, true).await?;
    // The warnings must be about the new name. The daemon runs even if it does not answer this.
    let obstacle = match &args.hostname {
        Some(name) => super::fleet::own_name::obstacle(session, name).await.unwrap_or_default(),
        None => None,
    };
    let outcome = report(session, args, fleet, plan).await?;
    expose_flags::report(session, args).await?;
    if let Some(obstacle) = obstacle {
        output::inform(&format!("note: {obstacle}"));
    }
    let declared = args.declarations();
    if !declared.is_empty() {
        // A supervised daemon has its own environment and flags.
        for difference in differing(&declared, &running_config(session).await?) {
            output::inform(&format!(
                "warning: the daemon was started with other settings: {difference}; change them \
                 where it is started, or in config.toml"
            ));
        }
    }
    Ok(outcome)
}

/// Prints the state of the running daemon, the fleet that it has joined and any warnings.
pub(super) async fn report(
    session: &Session,
    args: &StartArgs,
    fleet: Option<JoinedFleet>,
    plan: &Plan,
) -> Outcome {
    let changed = plan.changed;
    let info = wait_until_online(session).await?;
    info::expect_key_in_force(&info)?;

    let head = match changed {
        true => format!("{} daemon running (pid {})\n", session.out.good("✓"), info.pid),
        false => format!("unchanged: daemon running (pid {})\n", info.pid),
    };
    let joined = fleet.as_ref().map_or_default(|fleet| join_flags::summary(session, fleet));

    // The daemon runs even if it does not give this list.
    let services = session.client()?.services().await;
    let services = services.map_or_default(|all| all.services);
    let offered = services.iter().filter_map(|it| match &it.error {
        Some(error) => (error.code == Code::TargetDown).then(|| format!("{} (down)", it.name)),
        None => Some(it.name.to_string()),
    });
    let offered = listed(offered);

    let mut details = info::details(&info);
    details.extend((!offered.is_empty()).then_some(("services", offered)));
    let text = format!("{head}{}{joined}", fields(&details));
    let code = public::code(&info);
    public::announce(session, &info).await;
    let state = DaemonState::new(Some(info), Some(changed));
    let names = || state.info.iter().map(|i| i.node_id.to_string()).collect();
    session.out.result(
        &Started { state: &state, fleet: fleet.as_ref(), code, plan },
        names,
        || text,
    );

    config::warn_about_saved_flags(session)?;
    config::warn_about_host_names(session).await;
    for service in &services {
        expose::warn_of_missing_script(session, service);
    }

    // The health item for this appears only after some seconds.
    let is_unexplained =
        |info: &&Info| !info.online && info.health.iter().all(|it| it.code != "relay_unreachable");
    for link in state.info.iter().filter(is_unexplained).flat_map(|info| &info.relays) {
        if let Some(error) = &link.error {
            session.out.advise(&format!("warning: cannot use relay {}: {error}", link.label));
        }
    }
    if changed && args.takeover && state.info.iter().any(|info| !info.online) {
        output::inform(&format!(
            "warning: the takeover waits for a relay; keep the old instance running until this \
             shows one as connected: {HOMING} netcheck"
        ));
    }

    for item in state.info.iter().flat_map(|info| &info.health) {
        let notable = item.severity != Severity::Info || item.code == "key_group_readable";
        let is_due = changed
            || fleet.is_some()
            || ["services_missing", "restrictions_lost", "key_not_in_use"]
                .contains(&item.code.as_str());
        if is_due && notable && !session.out.format.is_json() {
            output::inform(&format!("warning: {}: {}", item.title, item.text));
        }
    }
    Ok(OK)
}

/// Describes where the running daemon's settings are not the `wanted` ones.
pub(super) fn differing(wanted: &[Setting], running: &ConfigView) -> Vec<String> {
    let differs = |(name, text): &Setting| {
        let wanted = Key::find(name).and_then(|key| key.parse(text)).map(|v| v.to_string());
        let now = running.values.iter().find(|v| v.key == *name);
        let now = now.map_or_default(|v| config::plain(&v.value));
        if wanted.as_deref() == Some(&now) {
            return None;
        }
        // A declaration is compared with its paths resolved, so it is shown that way.
        let resolved = wanted.as_deref().filter(|_| [EXPOSE, CARD].contains(name));
        let [now, wanted] = [now.as_str(), resolved.unwrap_or(text)].map(|value| {
            if value.is_empty() {
                "empty".to_owned()
            } else {
                shown::text(name, value, Reader::Owner)
            }
        });
        Some(format!("its {name} is {now}, not {wanted}"))
    };
    wanted.iter().filter_map(differs).collect()
}

/// Fails if a newer instance has superseded the running daemon.
pub(crate) fn expect_own(info: &Info) -> Result<(), ApiError> {
    info::expect_key_in_force(info)?;
    let Some(item) = info.health.iter().find(|item| item.code == Code::IdentityInUse.as_str())
    else {
        return Ok(());
    };
    Err(ApiError::new(Code::IdentityInUse, item.title.clone())
        .why(format!("{}; the daemon here (pid {}) is inactive", item.text, info.pid))
        .hint(format!("stop the other instance, or take over here: {HOMING} restart --takeover")))
}

/// Fails if the `--identity` file is missing, so that a typo cannot create a new agent.
pub(crate) fn expect_key(session: &Session) -> Result<(), ApiError> {
    let file = session.home.identity();
    if !session.identity_given || !matches!(file.try_exists(), Ok(false)) {
        return Ok(());
    }
    let file = shell_path(file);
    Err(ApiError::new(Code::NotFound, format!("key file {file} does not exist"))
        .why("only the default identity.json is created automatically")
        .hint(format!("{HOMING} key init --identity {file}")))
}

/// Waits briefly for the agent to become reachable, then returns its details.
async fn wait_until_online(session: &Session) -> Result<Info, ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(ONLINE_TIMEOUT).min(ONLINE_TIMEOUT);
    loop {
        let info = session.client()?.info().await?;
        // A public relay has no node to link to.
        let needs_link = !info.relays.is_empty() && public::code(&info).is_none();
        let reachable = info.online && (!needs_link || has_link(session).await?);
        if reachable || info::expect_key_in_force(&info).is_err() || Instant::now() >= deadline {
            // The first neighbour may have revealed what is missing after a move.
            return session.client()?.info().await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a neighbour is connected, so that others can find this agent by name.
async fn has_link(session: &Session) -> Result<bool, ApiError> {
    let status = session.client()?.status(None).await?;
    Ok(status.peers.iter().any(|p| matches!(p.path.kind, PathKind::Direct | PathKind::Relay)))
}

#[cfg(test)]
mod tests {
    use crate::args::{Cli, Command as Words};
    use clap::Parser;

    #[test]
    fn the_daemon_gets_every_flag_that_the_user_gave() {
        let given = [
            "--hostname",
            "planner",
            "--relay",
            "https://relay.example.net:3340/#quic=7842",
            "--peer",
            "192.0.2.1:41641",
            "--expose",
            "mcp=-- server --flag",
            "--forward",
            "5432=db/postgres",
            "--card",
            "card.json",
            "--listen",
            "127.0.0.2:0",
            "--set",
            "dht.enabled=false",
            "--takeover",
        ];
        let words = ["homing", "up"].into_iter().chain(given);
        let Words::Up(args) = Cli::try_parse_from(words).unwrap().command else { panic!() };
        assert_eq!(args.start.to_flags(), given.map(String::from));
    }
}
