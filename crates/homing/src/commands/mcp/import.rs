//! `mcp import`: exposes the servers in an assistant's configuration file.
//!
//! ```text
//! file ──► source: entries ──► server: requests ──► plan: names, changes, callers ──► expose
//! ```
//! Each service records the entry that it came from. A later import therefore updates it, and
//! leaves a service of the same name from elsewhere alone. The file is never changed.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::{ApiError, Code, HOMING};
use homing_expose::import::source::Source;
use homing_home::config::declaration::reason;
use homing_home::flags::resolved;
use homing_os::text_file;
use homing_types::Service;
use serde::Serialize;

use self::plan::{Action, Step};
use super::assistant::{self, FILE_BYTES_MAX};
use super::clients::Program;
use crate::commands::exposing::in_current_dir;
use crate::commands::{OK, Outcome, header_file, prompt, trial};
use crate::output;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// An assistant's configuration file, in JSON or TOML [default: that of --client]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The MCP client whose file to read; generic uses .mcp.json in the current directory
    #[arg(long, value_enum, default_value_t, value_name = "PROGRAM", conflicts_with = "file")]
    client: Program,
    /// Import only these servers, even if their assistant disables, limits or sandboxes them
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Give the commands these variables of this shell, also after later imports
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    env: Vec<String>,
    /// Let headers go unencrypted to other hosts of the local network
    #[arg(long)]
    allow_plain_http: bool,
    /// Also replace services that did not come from this file
    #[arg(long)]
    replace: bool,
    /// Show what would be offered and to whom, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

/// The output `homing.mcp_import/v1`.
#[derive(Serialize)]
struct Import {
    schema: &'static str,
    file: String,
    dry_run: bool,
    changed: bool,
    servers: Vec<Step>,
    /// The services from this file that are still exposed, although an import would not offer them.
    left_over: Vec<Service>,
    #[serde(skip)]
    assistant: Program,
}

pub(super) async fn run(session: &Session, args: &ImportArgs) -> Outcome {
    let file = args.file.clone().or_else(|| args.client.file()).ok_or_else(|| {
        ApiError::new(Code::NotFound, "cannot determine your home directory")
            .hint("name the configuration file")
    })?;
    let source = read(&file)?;
    let present = session.client()?.services().await?;
    let (servers, left_over) = plan::steps(session, args, &source, &present.services).await?;

    let mut import = Import {
        schema: "homing.mcp_import/v1",
        file: source.file.display().to_string(),
        dry_run: args.dry_run,
        changed: false,
        servers,
        left_over,
        assistant: assistant::of_file(&source.file),
    };

    // Whoever is asked must see the preview, even if standard output is reserved for JSON.
    let asks = !args.dry_run && !args.yes && import.servers.iter().any(Step::changes);
    if session.out.format.is_text() {
        output::print(&import.preview());
    } else if asks && prompt::is_possible() {
        output::inform(&import.preview());
    }
    if asks {
        let hint = "repeat the command with --yes, or choose servers with --only NAME";
        prompt::confirm("Offer these servers?").map_err(|error| error.hint(hint))?;
    }

    if !args.dry_run {
        import.apply(session).await;
    }

    session.out.result(&import, || import.offered(), || import.summary(session));
    let failure = import.servers.iter().find_map(|step| step.error.as_ref());
    Ok(failure.map_or(OK, |error| error.code.exit()))
}

fn read(file: &Path) -> Result<Source, ApiError> {
    let here = in_current_dir(|dir| Ok(dir.to_owned()))?;
    let hint = format!("name the file, or its assistant: {HOMING} mcp import --client cursor");
    let text = text_file::read(file, FILE_BYTES_MAX).map_err(|error| {
        let error = ApiError::from(&error);
        if error.code == Code::NotFound { error.hint(hint) } else { error }
    })?;
    let mut source = Source::parse(resolved(&here, file), &text, &here)?;
    // An assistant's own file applies to all projects.
    if assistant::of_global_file(&source.file).is_some() {
        source.project = None;
    }
    Ok(source)
}

impl Import {
    /// Exposes each server and tries it. One that fails does not stop the others.
    async fn apply(&mut self, session: &Session) {
        let mut exposed = Vec::new();
        for step in &mut self.servers {
            match step.apply(session).await {
                Ok(service) => exposed.extend(service),
                Err(error) => {
                    step.fail(error);
                    session.out.advise(describe(step).trim_end());
                }
            }
        }
        self.changed = self.servers.iter().any(Step::changes);
        let trials = trial::try_all(session, &exposed).await;
        for step in &mut self.servers {
            step.trial = trials.iter().find(|trial| trial.name == step.service).cloned();
        }
    }

    fn preview(&self) -> String {
        let left_over = self.left_over.iter().map(|name| {
            format!(
                "keep     {name}, which its assistant has dropped or restricts; to remove it: \
                 {HOMING} expose rm {name}\n"
            )
        });
        self.servers.iter().map(describe).chain(left_over).chain(self.differences()).collect()
    }

    /// Says how the servers will differ from the assistant's, whatever their entries are.
    fn differences(&self) -> Vec<String> {
        if self.offered().is_empty() {
            return Vec::new();
        }
        let mut notes = vec![
            "peers get every tool, without your assistant's approvals, and no server gets its roots"
                .to_owned(),
        ];
        if matches!(self.assistant, Program::Cursor | Program::Vscode | Program::ClaudeDesktop) {
            notes.push(
                "what you have switched off in its window is not in the file, so check this list"
                    .into(),
            );
        }
        let withheld: BTreeSet<_> =
            self.servers.iter().flat_map(|it| &it.withheld).cloned().collect();
        if !withheld.is_empty() {
            notes.push(format!(
                "your assistant would pass these variables on. Without them, a command may act on \
                 another account or target: {}\n      to pass one: --env NAME",
                Vec::from_iter(withheld.iter().map(String::as_str)).join(", ")
            ));
        }
        notes.iter().map(|note| format!("note: {note}\n")).collect()
    }

    fn offered(&self) -> Vec<String> {
        let offered = self.servers.iter().filter(|it| it.changes() || it.action == Action::Keep);
        offered.map(|step| step.service.to_string()).collect()
    }

    fn summary(&self, session: &Session) -> String {
        let (offered, all) = (self.offered().len(), self.servers.len());
        if self.dry_run {
            return format!("would offer {offered} of {all} servers; nothing was changed\n");
        }
        let has_failure = self.servers.iter().any(|step| step.error.is_some());
        let down = self.servers.iter().filter_map(|it| trial::fault(it.trial.as_ref()?)).count();
        let mark = if has_failure {
            "incomplete:".to_owned()
        } else if down > 0 && self.changed {
            "!".to_owned()
        } else {
            session.out.mark(self.changed)
        };
        let down = if down > 0 { format!("; {down} down") } else { String::new() };
        format!("{mark} offering {offered} of {all} servers from {}{down}\n", self.file)
    }
}

fn describe(step: &Step) -> String {
    let is_renamed = step.service.as_str() != step.name && step.target.is_some();
    let renamed = if is_renamed { format!(" as {}", step.service) } else { String::new() };
    let action = format!("{:?}", step.action).to_lowercase();
    let mut lines = vec![format!("{action:8} {}{renamed}", step.name)];
    if let Some(error) = &step.error {
        lines.push(reason(error.clone()));
        lines.extend(error.hint.as_ref().map(|hint| format!("hint: {hint}")));
    } else if let Some(reason) = &step.reason {
        lines.push(reason.clone());
    } else {
        lines.extend(step.details());
        lines.extend(step.overruled.iter().map(|why| format!("warning: offered although {why}")));
        lines.extend(header_file::spenders(&step.callers).iter().map(|who| format!("for {who}")));
    }
    lines.join("\n         ") + "\n"
}
