//! What `expose`, `mcp expose` and `a2a expose` share: their options, their way to the daemon and
//! their report.

use std::path::Path;

use clap::Args;
use homing_api::client::EventStream;
use homing_api::documents::{ExposeRequest, Exposed, ServiceTrial, ServiceView, Services};
use homing_api::exposures::{HeaderFileView, Mode, Target};
use homing_api::{ApiError, Client, Code, HOMING};
use homing_home::flags::ServiceArgs;
use homing_types::{Service, ServiceProtocol};
use serde::Serialize;

use super::attest::view;
use super::expose::{warn_of_missing_script, warn_of_other_names};
use super::plan::{self, PlanFlags};
use super::{OK, Outcome, header_file, trial};
use crate::output;
use crate::session::{Session, daemon_stopped};

#[derive(Debug, Args)]
pub(super) struct ExposingArgs {
    #[command(flatten)]
    service: ServiceArgs,
    /// Change the service of this name, and close its streams. Options that are not named stay
    #[arg(long, conflicts_with = "foreground")]
    replace: bool,
    /// Take an option away, such as sticky or env=API_KEY; implies --replace; may be repeated
    #[arg(long, value_name = "OPTION", conflicts_with = "foreground")]
    drop: Vec<String>,
    /// Expose the service only while this command runs
    #[arg(long, conflicts_with_all = ["dry_run", "basis"])]
    pub(super) foreground: bool,
    #[command(flatten)]
    plan: PlanFlags,
}

/// Keeps a service of `--foreground` exposed.
pub(super) struct Hold(Option<EventStream>);

impl ExposingArgs {
    pub(super) fn request(
        &self,
        target: &Target,
        name: Option<&Service>,
    ) -> Result<ExposeRequest, ApiError> {
        if let Some(path) = &self.service.header_file {
            header_file::check(path)?;
        }
        let request =
            in_current_dir(|base| self.service.request(target.clone(), name.cloned(), base))?;
        Ok(ExposeRequest { replace: self.replace, drop: self.drop.clone(), ..request })
    }

    /// Has the daemon expose a service. Returns `None` after a dry run.
    pub(super) async fn expose(
        &self,
        session: &Session,
        request: &ExposeRequest,
    ) -> Result<Option<(Exposed, Hold)>, ApiError> {
        let client = session.client()?;
        let exposed = if self.foreground {
            Some(hold(client, request).await?)
        } else {
            let expose =
                async |apply| client.expose(&ExposeRequest { apply, ..request.clone() }).await;
            self.plan.carry_out(session, expose).await?.map(|exposed| (exposed, Hold(None)))
        };
        warn_of_lost_restrictions(session).await;
        Ok(exposed)
    }

    /// Exposes an MCP or A2A server, and lists it with its protocol unless it is unlisted.
    pub(super) async fn expose_speaking(
        &self,
        session: &Session,
        mut request: ExposeRequest,
        protocol: ServiceProtocol,
    ) -> Result<Option<(Exposed, Hold)>, ApiError> {
        if let Some(other) = request.protocol.filter(|stated| *stated != protocol) {
            let message = format!("--protocol {other} cannot be used with `{protocol} expose`");
            return Err(ApiError::new(Code::Usage, message).hint("omit --protocol"));
        }
        if request.options.mode == Mode::Tcp {
            let message = format!("--tcp cannot be used with `{protocol} expose`");
            return Err(ApiError::new(Code::Usage, message)
                .why("its callers need Homing to read their requests")
                .hint("omit --tcp"));
        }
        if matches!(request.target, Target::Url { .. }) {
            request.options.mode = Mode::Http;
        }
        if !request.options.unlisted {
            request.protocol = Some(protocol);
        }
        self.expose(session, &request).await
    }
}

/// Says that a service which is exposed again after a move may still be closed.
async fn warn_of_lost_restrictions(session: &Session) {
    let Ok(client) = session.client() else { return };
    let health = client.info().await.map_or_default(|info| info.health);
    if let Some(item) = health.iter().find(|item| item.code == "restrictions_lost") {
        session.out.advise(&format!("warning: {}: {}", item.title, item.text));
    }
}

async fn hold(client: &Client, request: &ExposeRequest) -> Result<(Exposed, Hold), ApiError> {
    let mut events = client.expose_held(request).await?;
    let first = events.recv().await?.ok_or_else(daemon_stopped)?;
    let exposed: Exposed = serde_json::from_str(&first.data).map_err(|e| {
        ApiError::new(Code::Internal, format!("invalid event from the daemon: {e}"))
    })?;
    super::share::warn_of_borrowers(&exposed.service);
    Ok((exposed, Hold(Some(events))))
}

impl Hold {
    /// Reports the service. With `--foreground`, it then waits for Ctrl-C or for the daemon to stop.
    pub(super) async fn during(
        self,
        report: impl Future<Output = Result<(), ApiError>>,
    ) -> Outcome {
        let Some(mut events) = self.0 else { return report.await.map(|()| OK) };
        let holding = async {
            report.await?;
            output::inform("exposed until this command exits");
            while events.recv().await?.is_some() {}
            Err(daemon_stopped())
        };
        tokio::select! {
            // The handler must be in place before a script reads the report and interrupts.
            biased;
            _ = tokio::signal::ctrl_c() => Ok(OK),
            ended = holding => ended,
        }
    }
}

/// The result of exposing a service, with its header file and its requirement.
#[derive(Serialize)]
pub(super) struct ExposeOutput<'a> {
    #[serde(flatten)]
    exposed: &'a Exposed,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) header_file: Option<HeaderFileView>,
    #[serde(skip)]
    requirement: Option<String>,
    #[serde(skip)]
    all: Option<Services>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trial: Option<ServiceTrial>,
}

impl<'a> ExposeOutput<'a> {
    pub(super) async fn fetch(session: &Session, exposed: &'a Exposed) -> Self {
        let all = async { session.client()?.services().await }.await.ok();
        let name = &exposed.service.name;
        let files = all.as_ref().and_then(|all| all.header_files.as_deref()).unwrap_or_default();
        let header_file = files.iter().find(|it| it.service == *name).cloned();
        let requirement = view::fetch(session).await.requirement_of(name).map(ToString::to_string);
        Self { exposed, header_file, requirement, all, trial: None }
    }

    /// Adds how the service does as an MCP server.
    pub(super) async fn add_trial(&mut self, session: &Session) {
        self.trial = trial::fetch(session, &self.exposed.service.name, self.exposed.changed).await;
    }

    /// Returns why the target of a service without a trial is down.
    fn fault(&self) -> Option<&ApiError> {
        fault_of(self.all.as_ref()?, &self.exposed.service.name).filter(|_| self.trial.is_none())
    }

    /// Returns the mark of the first line. A server that is down gets no tick.
    pub(super) fn mark(&self, session: &Session) -> String {
        let is_down = self.trial.as_ref().and_then(trial::fault).or(self.fault()).is_some();
        if is_down && self.exposed.changed {
            "!".to_owned()
        } else {
            session.out.mark(self.exposed.changed)
        }
    }

    /// Returns the lines below the tick.
    pub(super) fn text(&self) -> String {
        let replaced = &self.exposed.replaced;
        let lines = [
            (!replaced.is_empty()).then(|| format!("  changed:    {}\n", replaced.join(", "))),
            self.exposed
                .service
                .options
                .variable_sources()
                .map(|it| format!("  variables:  {it}\n")),
            self.header_file.as_ref().map(header_file::text),
            self.requirement.as_ref().map(|it| format!("  requires:   {it}\n")),
            Some(trial::text(self.trial.as_ref())),
        ];
        lines.into_iter().flatten().collect()
    }

    /// Points out what the owner may not expect of the service.
    pub(super) fn warn(&self, session: &Session) {
        let service = &self.exposed.service;
        plan::remark(session, self.exposed.plan.as_ref());
        if let Some(file) = &self.header_file {
            header_file::warn(session, file);
        }
        if !self.exposed.withheld.is_empty() {
            let secrets = self.exposed.withheld.join("; ");
            session.out.advise(&format!("note: these are hidden from peers: {secrets}"));
        }

        if let Some(fault) = self.fault() {
            session.out.advise(&format!("warning: {} is saved, but down: {fault}", service.name));
        }
        warn_of_variables(session, service);
        warn_of_missing_script(session, service);

        if let Some(trial) = &self.trial {
            trial::warn(session, trial);
            let is_command = matches!(service.target, Target::Command { .. });
            if is_command && !self.exposed.changed && trial.error.is_none() {
                session.out.advise(&format!(
                    "note: running processes keep their code and keys until: \
                     {HOMING} expose restart {}",
                    service.name
                ));
            }
        }

        if let Some(all) = &self.all {
            warn_of_other_names(session, service, all);
            if self.exposed.changed {
                warn_if_declared(all, &service.name);
            }
        }
    }
}

/// Returns why the target of a service is down, if it is.
pub(super) fn fault_of<'a>(all: &'a Services, name: &Service) -> Option<&'a ApiError> {
    let row = all.services.iter().find(|it| it.name == *name)?;
    row.error.as_ref().filter(|it| it.code == Code::TargetDown)
}

/// Points out keys that other users may be able to read.
pub(super) fn warn_of_variables(session: &Session, service: &ServiceView) {
    for file in &service.options.env_files {
        header_file::warn_if_readable(session, "env", file);
    }
}

/// Warns that a change to this service lasts only until the next start.
pub(super) fn warn_if_declared(all: &Services, name: &Service) {
    if let Some(source) = all.declared.get(name) {
        output::inform(&format!(
            "warning: the next start takes {name} from {} again, unless you remove it there",
            source.place()
        ));
    }
}

/// Resolves paths against the current directory. That may be gone if no path depends on it.
pub(super) fn in_current_dir<T: PartialEq>(
    resolve: impl Fn(&Path) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let error = match std::env::current_dir() {
        Ok(dir) => return resolve(&dir),
        Err(error) => error,
    };
    let resolved = resolve(Path::new(""))?;
    if resolved == resolve(Path::new("/"))? {
        return Ok(resolved);
    }
    Err(ApiError::new(Code::Usage, "the current directory no longer exists")
        .why(error.to_string())
        .hint("change to another directory"))
}
