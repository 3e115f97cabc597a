//! Renders unit files and drop-ins, for `service install` and for packages.
//!
//! The syntax is described in systemd.syntax(7), and the `%` specifiers in systemd.unit(5).

use std::collections::BTreeMap;
use std::path::Path;

use homing_api::{ApiError, Code};
use homing_os::systemd::UNIT_VARIABLE;

use super::lifecycle::STOPPED_EXIT;
use super::systemctl::{HEADER, HOME_KEY, Scope};
use super::target::{self, Role};
use super::usage;
use crate::core_dumps::LIMIT_BYTES as CORE_BYTES;

const SANDBOX: &str = include_str!("../../../../../packaging/systemd/sandbox.conf");
pub(super) const TUN: &str = include_str!("../../../../../packaging/systemd/tun.conf");
/// The directories that `npx` and `uvx` write to when they start an exposed server.
const CACHES: [&str; 3] = [".cache", ".npm", ".local/share/uv"];

/// Gives the account in `$1` its own entry in configfs-tsm, if the machine has that interface.
const PREPARE_TSM: &str = "cd /sys/kernel/config/tsm/report 2>/dev/null || exit 0; \
    mkdir -p \"homing-$$1\" && chown \"$$1\" \"homing-$$1\"/*";

/// The variable parts of a unit. All text is already [escaped](escape).
#[derive(Debug)]
pub(super) struct UnitFile {
    pub(super) role: Role,
    pub(super) scope: Scope,
    pub(super) program: String,
    pub(super) home: String,
    pub(super) account: String,
    pub(super) account_dir: Option<String>,
    /// Variables as `NAME=VALUE`.
    pub(super) environment: Vec<String>,
    pub(super) sandbox: bool,
}

impl UnitFile {
    pub(super) fn render(&self) -> String {
        let Self { program, home, .. } = self;
        let (noun, command) = match self.role {
            Role::Agent => ("agent", "daemon run".to_owned()),
            role => (role.word(), format!("{} serve", role.word())),
        };
        let network = match self.scope {
            Scope::System => "Wants=network-online.target\nAfter=network-online.target\n",
            Scope::User => "",
        };
        let (quoted_program, quoted_home) = (quote(program), quote(home));
        let (context, sandbox, target) = (self.context(), self.sandbox(), self.scope.target());
        let too_new = Code::VersionIncompatible.exit();
        format!(
            "{HEADER}[Unit]
Description=Homing {noun} ({home})
{HOME_KEY}{home}
{network}RequiresMountsFor={quoted_home}
AssertFileIsExecutable={program}
StartLimitIntervalSec=0

[Service]
Type=notify
{context}ExecStart={quoted_program} --home {quoted_home} {command}
# To supply the key or a fleet invitation: LoadCredential=identity:FILE, LoadCredential=join:FILE
Restart=always
RestartSec=2
# {STOPPED_EXIT}: stopped by `homing down`. {too_new}: the data was written by a newer version.
SuccessExitStatus={STOPPED_EXIT}
RestartPreventExitStatus={STOPPED_EXIT} {too_new}
WatchdogSec=30
TimeoutStartSec=10min
# Covers the default grace period; the daemon asks for more if drain.grace is longer.
TimeoutStopSec=40
KillMode=mixed
# A core dump would contain the key. Unlike 0, this limit also applies to crash handlers.
LimitCORE={CORE_BYTES}
{sandbox}
[Install]
WantedBy={target}
"
        )
    }

    /// Renders the account, the environment and the creation of the home directory.
    fn context(&self) -> String {
        let mut text = String::new();
        if self.scope == Scope::System {
            text += &format!("User={}\n", self.account);
            if self.role != Role::Agent {
                text += "AmbientCapabilities=CAP_NET_BIND_SERVICE\n";
            }
        }
        let own = [format!("{UNIT_VARIABLE}=%n"), format!("HOMING_HOME={}", self.home)];
        for variable in own.iter().chain(&self.environment) {
            text += &format!("Environment={}\n", quote(variable));
        }
        // `+` bypasses `User=` as well as the sandbox, so root would own the new directory.
        if self.scope == Scope::User || self.account == "root" {
            text += &format!("ExecStartPre=+/bin/mkdir -p -m 700 {}\n", quote(&self.home));
        } else if self.role == Role::Agent {
            let account = quote(&self.account);
            text +=
                "# Only root can request TDX and SEV-SNP reports until it hands over an entry.\n";
            text += &format!("ExecStartPre=-+/bin/sh -c '{PREPARE_TSM}' - {account}\n");
        }
        text
    }

    fn sandbox(&self) -> String {
        if !self.sandbox {
            return String::new();
        }
        let privileges = match self.scope {
            // A user's service manager cannot always apply the two `Protect` settings.
            Scope::System => {
                "ProtectKernelLogs=yes\nProtectProc=invisible\nCapabilityBoundingSet=CAP_NET_BIND_SERVICE"
            }
            // A user's service manager can only build a sandbox in a user namespace.
            Scope::User => "PrivateUsers=yes\nCapabilityBoundingSet=",
        };
        let account_dir = self.account_dir.iter().filter(|_| self.role == Role::Agent);
        let caches = account_dir.flat_map(|dir| CACHES.map(|cache| format!("{dir}/{cache}")));
        let paths = std::iter::once(self.home.clone()).chain(caches);
        let paths: String = paths.map(|path| writable(&path)).collect();
        format!("\n{privileges}\n{paths}{SANDBOX}")
    }
}

/// Renders the line that lets the service write to a path if it exists.
pub(super) fn writable(path: &str) -> String {
    format!("ReadWritePaths={}\n", quote(&format!("-{path}")))
}

/// Returns the units of a distribution package by their paths below `/usr/lib/systemd`.
pub(super) fn packaged() -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for scope in [Scope::System, Scope::User] {
        for (role, is_template) in [
            (Role::Agent, false),
            (Role::Agent, true),
            (Role::Relay, false),
            (Role::Registry, false),
        ] {
            let file = UnitFile {
                role,
                scope,
                program: "/usr/bin/homing".into(),
                home: format!("%h/.{}{}", role.stem(), if is_template { "-%i" } else { "" }),
                account: "root".into(),
                account_dir: Some("%h".into()),
                environment: Vec::new(),
                sandbox: true,
            };
            let unit = target::unit(role, is_template.then_some(""), scope);
            files.insert(format!("{}/{}", scope.word(), unit.name), file.render());
        }
    }
    files
}

/// Escapes specifiers, and refuses characters whose meaning differs from one setting to another.
pub(super) fn escape(value: impl AsRef<Path>) -> Result<String, ApiError> {
    let value = value.as_ref();
    let is_special = |c: char| c.is_control() || ['"', '\'', '\\', '$'].contains(&c);
    let text = value.to_str().filter(|text| !text.contains(is_special) && !text.ends_with(' '));
    text.map(|text| text.replace('%', "%%")).ok_or_else(|| {
        usage(format!("cannot use {value:?} in a systemd unit"))
            .hint("choose a path without quotes, backslashes, dollar signs or control characters")
    })
}

fn quote(word: &str) -> String {
    if word.contains(' ') { format!("\"{word}\"") } else { word.to_owned() }
}
