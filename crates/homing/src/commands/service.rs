//! `homing service`: runs an agent, relay or registry under systemd, or under launchd on a Mac.
//!
//! A service uses the same home directory and account as `homing up`, and its unit holds no
//! settings. It is therefore the same agent however it was started.
//!
//! `target` picks the unit, `unit_file` renders it, `activation` starts it through `systemctl`,
//! and `lifecycle` keeps `up`, `down` and `restart` in step with it. `plist` and `launchd` are the
//! Mac's counterparts of `unit_file` and `systemctl`.

mod activation;
mod install;
mod launchd;
pub(crate) mod lifecycle;
mod plist;
mod systemctl;
mod target;
mod unit_file;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use homing_api::{ApiError, Code, HOMING};
use serde::Serialize;

use self::install::InstallArgs;
use self::systemctl::{Scope, Unit};
use self::target::{Role, Selection, Target};
use super::{OK, Outcome};
use crate::output;
use crate::render::{fields, yes_no};
use crate::session::Session;

/// Keep this agent running across crashes and reboots
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = help_text!("service"))]
pub(crate) struct ServiceArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    command: ServiceCommand,
}

#[derive(Debug, Subcommand)]
enum ServiceCommand {
    Install(Box<InstallArgs>),
    /// Show whether the unit is enabled and running; exit 4 if it is not running
    #[command(after_help = help_text!("service-status"))]
    Status(RoleArg),
    /// Stop and delete the unit, keeping the key and data
    #[command(after_help = help_text!("service-remove"))]
    Remove(RoleArg),
    /// Print the units for a distribution package as a JSON object of paths and contents
    #[command(hide = true)]
    Packaged,
}

#[derive(Debug, Args)]
struct RoleArg {
    /// What the unit runs
    #[arg(value_enum, default_value = "agent")]
    role: Role,
}

/// The `homing.service/v1` result.
#[derive(Debug, Serialize)]
struct Report {
    schema: &'static str,
    unit: String,
    scope: Scope,
    installed: bool,
    file: Option<PathBuf>,
    home: String,
    enabled: bool,
    running: bool,
    state: String,
    status: Option<String>,
    pid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<bool>,
}

pub(crate) async fn run(session: &Session, args: ServiceArgs) -> Outcome {
    let existing = |role| Target::select(session, &args.selection, role);
    match args.command {
        ServiceCommand::Install(install) => install::run(session, &args.selection, &install).await,
        ServiceCommand::Status(RoleArg { role }) => {
            let report = Report::read(&existing(role)?, None).await;
            report.print(session, "");
            if !report.enabled && !session.out.format.is_json() {
                let hint =
                    format!("to start it at every boot: {HOMING} service install {}", role.word());
                output::inform(hint.trim_end());
            }
            Ok(if report.running { OK } else { Code::DaemonNotRunning.exit() })
        }
        ServiceCommand::Remove(RoleArg { role }) => remove(session, &existing(role)?).await,
        ServiceCommand::Packaged => {
            session.out.line(&unit_file::packaged());
            Ok(OK)
        }
    }
}

async fn remove(session: &Session, target: &Target) -> Outcome {
    let before = Report::read(target, None).await;
    let files = target.unit.generated_files();
    let is_started = !["inactive", "unknown"].contains(&before.state.as_str());
    let changed = before.installed && (before.enabled || is_started || !files.is_empty());
    if changed {
        target.unit.uninstall(&files).await?;
    }
    let report = Report::read(target, Some(changed)).await;
    session.finish(&report, Vec::new, || match changed {
        true => format!("✓ removed {}; the key and data remain in {}\n", report.unit, report.home),
        false => format!("unchanged: no service is installed for {}\n", report.home),
    })
}

impl Report {
    async fn read(target: &Target, changed: Option<bool>) -> Self {
        let unit = &target.unit;
        // A unit of this name may belong to another home directory.
        let installed = unit.uses(&target.home);
        let mut properties = if installed { unit.properties().await } else { Default::default() };
        let state = properties.remove("ActiveState").unwrap_or_else(|| "unknown".into());
        Self {
            schema: "homing.service/v1",
            unit: unit.name.clone(),
            scope: unit.scope,
            installed,
            file: unit.file().filter(|_| installed),
            home: target.home.display().to_string(),
            enabled: installed && unit.is_enabled(),
            running: state == "active",
            state,
            status: properties.remove("StatusText").filter(|text| !text.is_empty()),
            pid: properties.get("MainPID").and_then(|pid| pid.parse().ok()).filter(|pid| *pid > 0),
            changed,
        }
    }

    fn print(&self, session: &Session, heading: &str) {
        let text = || format!("{heading}{}", self.text());
        session.out.result(self, || vec![self.unit.clone()], text);
    }

    fn text(&self) -> String {
        let Some(file) = &self.file else {
            return format!("no service is installed for {}\n", self.home);
        };
        let pid = self.pid.map_or_default(|pid| format!(" (pid {pid})"));
        let mut rows = vec![
            ("unit", self.unit.clone()),
            ("file", file.display().to_string()),
            ("home", self.home.clone()),
            ("enabled", yes_no(self.enabled).to_owned()),
            ("state", format!("{}{pid}", self.state)),
        ];
        rows.extend(self.status.clone().map(|status| ("status", status)));
        rows.push(("log", Unit { name: self.unit.clone(), scope: self.scope }.log_command()));
        fields(&rows)
    }
}

fn usage(message: impl Into<String>) -> ApiError {
    ApiError::new(Code::Usage, message)
}
