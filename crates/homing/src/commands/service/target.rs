//! Chooses the home directory, account and unit that a `service` command refers to.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code};
use homing_home::home::Home;
use nix::unistd::{Gid, Uid, User, getegid, geteuid, setegid, seteuid};

use super::systemctl::{Scope, Unit, resolved};
use super::{launchd, usage};
use crate::session::Session;

/// The flags that select a service.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Use a system unit [default for root]
    #[arg(long, global = true, display_order = 100, conflicts_with = "user")]
    system: bool,
    /// Use a user unit [default for other users]
    #[arg(long, global = true, display_order = 100)]
    user: bool,
    /// The account that runs a system unit [default: the owner of the agent's directory]
    #[arg(long, global = true, display_order = 100, value_name = "USER", conflicts_with = "user")]
    run_as: Option<String>,
    /// Use the unit homing@NAME, and ~/.homing-NAME unless --home is given
    #[arg(long, global = true, display_order = 100, value_name = "NAME", value_parser = instance_name)]
    instance: Option<String>,
}

/// What a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Role {
    Agent,
    Relay,
    Registry,
}

impl Role {
    /// Returns the role's command, which is empty for an agent.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Agent => "",
            Self::Relay => "relay",
            Self::Registry => "registry",
        }
    }

    /// Returns the stem of the role's unit name and default home directory.
    pub(super) fn stem(self) -> String {
        format!("homing-{}", self.word()).trim_end_matches('-').to_owned()
    }
}

/// The account that a service runs as.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) dir: Option<PathBuf>,
    pub(super) uid: Uid,
    gid: Gid,
}

impl Account {
    fn named(name: &str) -> Option<Self> {
        User::from_name(name).ok().flatten().map(Self::from)
    }

    /// Returns the owner of `home`, or the caller if it does not exist.
    fn owning(home: &Path) -> Self {
        let ids = home.metadata().map(|found| (found.uid().into(), found.gid().into()));
        let (uid, gid) = ids.unwrap_or_else(|_| (geteuid(), getegid()));
        // A static binary cannot look up LDAP accounts, but systemd accepts their numbers.
        let unlisted = || Self { name: uid.to_string(), dir: None, uid, gid };
        User::from_uid(uid).ok().flatten().map_or_else(unlisted, Self::from)
    }

    /// Runs `work` as this account, so that the account owns any files created.
    pub(super) fn impersonate<T>(
        &self,
        work: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let (uid, gid) = (geteuid(), getegid());
        if uid == self.uid {
            return work();
        }
        let denied = |error: nix::Error| {
            ApiError::new(Code::PermissionDenied, format!("cannot act as {}", self.name))
                .why(error.to_string())
                .hint("run the command as that user, or with sudo")
        };
        setegid(self.gid).and_then(|()| seteuid(self.uid)).map_err(denied)?;
        let result = work();
        seteuid(uid).and_then(|()| setegid(gid)).map_err(denied)?;
        result
    }
}

impl From<User> for Account {
    fn from(user: User) -> Self {
        Self { name: user.name, dir: Some(user.dir), uid: user.uid, gid: user.gid }
    }
}

/// A service and the agent that it runs.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) unit: Unit,
    pub(super) home: PathBuf,
    pub(super) account: Account,
}

impl Target {
    pub(super) fn select(
        session: &Session,
        flags: &Selection,
        role: Role,
    ) -> Result<Self, ApiError> {
        let scope =
            match flags.system || flags.run_as.is_some() || (!flags.user && geteuid().is_root()) {
                true => Scope::System,
                false => Scope::User,
            };
        let run_as = flags.run_as.as_deref().map(existing_account).transpose()?;
        let home = match session.names_home() {
            true => session.home.dir().to_owned(),
            false => default_home(session, flags, role, scope, run_as.as_ref()),
        };
        let instance = flags.instance.clone().or_else(|| instance_for(&home, role));
        let home = resolved(&home);
        let owner = Account::owning(&home);
        if let Some(wanted) =
            run_as.as_ref().filter(|wanted| home.exists() && wanted.uid != owner.uid)
        {
            return Err(usage(format!("{} belongs to {}", home.display(), owner.name)).hint(
                format!("omit --run-as, or: chown -R {}: {}", wanted.name, shell_path(home)),
            ));
        }
        let is_explicit = flags.system || flags.user || flags.instance.is_some();
        let enabled = Unit::enabled_for(&home).filter(|_| !is_explicit);
        let unit = enabled.unwrap_or_else(|| unit(role, instance.as_deref(), scope));
        Ok(Self { unit, home, account: run_as.unwrap_or(owner) })
    }
}

fn existing_account(name: &str) -> Result<Account, ApiError> {
    Account::named(name).ok_or_else(|| {
        let hint = match launchd::is_used() {
            true => format!("sudo sysadminctl -addUser {name}"),
            false => format!("sudo useradd --system --create-home --base-dir /var/lib {name}"),
        };
        ApiError::new(Code::NotFound, format!("the user {name} does not exist")).hint(hint)
    })
}

/// Prefers the caller's own agent, then that of the user who ran `sudo`, then the installed unit's.
fn default_home(
    session: &Session,
    flags: &Selection,
    role: Role,
    scope: Scope,
    run_as: Option<&Account>,
) -> PathBuf {
    let suffix = flags.instance.as_ref().map_or_default(|name| format!("-{name}"));
    let name = format!(".{}{suffix}", role.stem());
    if let Some(dir) = run_as.and_then(|account| account.dir.as_ref()) {
        return dir.join(name);
    }
    let own = session.home.dir().with_file_name(&name);
    let sudo_user = std::env::var("SUDO_USER").ok().filter(|_| geteuid().is_root());
    let of_sudo_user = sudo_user.and_then(|user| Some(Account::named(&user)?.dir?.join(&name)));
    let installed = Some(unit(role, flags.instance.as_deref(), scope)).filter(Unit::is_enabled);
    let has_agent =
        |dir: &PathBuf| Home::at(dir).database().exists() || Home::at(dir).identity().exists();
    let in_use = std::iter::once(own.clone()).chain(of_sudo_user).find(has_agent);
    in_use.or_else(|| installed?.home()).unwrap_or(own)
}

pub(super) fn unit(role: Role, instance: Option<&str>, scope: Scope) -> Unit {
    let instance = instance.map_or_default(|name| format!("@{name}"));
    let suffix = if launchd::is_used() { launchd::SUFFIX } else { ".service" };
    Unit { name: format!("{}{instance}{suffix}", role.stem()), scope }
}

/// Derives `reviewer` from `~/.homing-reviewer` or `/srv/reviewer`, and nothing from `~/.homing`.
fn instance_for(home: &Path, role: Role) -> Option<String> {
    let name = home.file_name()?.to_string_lossy().replace(|c| !is_name_character(c), "-");
    let name = name.trim_start_matches('.');
    let instance = name.trim_prefix(&format!("{}-", role.stem()));
    (name != role.stem() && !instance.is_empty()).then(|| instance.to_owned())
}

fn instance_name(text: &str) -> Result<String, String> {
    let is_valid = (1..=64).contains(&text.len()) && text.chars().all(is_name_character);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected up to 64 letters, digits, dots, hyphens and underscores".into())
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}
