//! Works out what an import does with each entry, before anything is changed.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use homing_api::documents::{ServiceOptions, ServiceTrial, ServiceView};
use homing_api::exposures::{Spender, Target, label};
use homing_api::hint::shell_quote;
use homing_api::shown::{self, Reader};
use homing_api::{ApiError, Code};
use homing_expose::exposure::secret::check_headers;
use homing_expose::import::OWN_FOLDER;
use homing_expose::import::expansion::Scope;
use homing_expose::import::restrictions::{Settings, reservations};
use homing_expose::import::server::{Server, invalid, is_homing};
use homing_expose::import::source::{Entry, Source, is_server};
use homing_expose::import::withheld::selectors;
use homing_home::home::Home;
use homing_os::env_file::Variables;
use homing_types::Service;
use serde::Serialize;

use super::ImportArgs;
use crate::commands::card::write_error;
use crate::commands::exposing::in_current_dir;
use crate::commands::mcp::assistant;
use crate::session::Session;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Add,
    Replace,
    Keep,
    Skip,
    Fail,
}

/// What happens to one entry.
#[derive(Serialize)]
pub(super) struct Step {
    /// The name in the file.
    pub(super) name: String,
    pub(super) service: Service,
    pub(super) action: Action,
    /// The target without its secrets.
    pub(super) target: Option<Target>,
    variables: Vec<String>,
    /// The variables of this shell that it will lack, and that could select an account or a target.
    pub(super) withheld: Vec<String>,
    headers: Vec<String>,
    /// Why it would have been skipped without `--only`.
    pub(super) overruled: Vec<String>,
    pub(super) callers: Vec<Spender>,
    /// Why it is skipped.
    pub(super) reason: Option<String>,
    pub(super) error: Option<ApiError>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) trial: Option<ServiceTrial>,
    #[serde(skip)]
    server: Option<Server>,
}

struct Planner<'a> {
    session: &'a Session,
    args: &'a ImportArgs,
    source: &'a Source,
    present: &'a [ServiceView],
    settings: Vec<Settings>,
    here: PathBuf,
    shell: Variables,
    gateway_port: Option<u16>,
}

/// Returns the steps, and the services that are left over.
pub(super) async fn steps(
    session: &Session,
    args: &ImportArgs,
    source: &Source,
    present: &[ServiceView],
) -> Result<(Vec<Step>, Vec<Service>), ApiError> {
    let named: Vec<_> = source.entries.iter().zip(names(source, present)).collect();
    let is_called = |(entry, service): &(&Entry, Service), name: &str| {
        entry.name == name || service.as_str() == name
    };
    if let Some(name) = args.only.iter().find(|name| !named.iter().any(|it| is_called(it, name))) {
        let all: Vec<_> = source.entries.iter().map(|entry| entry.name.as_str()).collect();
        return Err(ApiError::new(Code::NotFound, format!("the file has no server named {name}"))
            .hint(format!("choose from: {}", all.join(", "))));
    }

    let gateway_port = session.client()?.info().await?.gateway.map(|it| it.listen.port());
    let here = in_current_dir(|dir| Ok(dir.to_owned()))?;
    let settings = assistant::settings(source, &here);
    let shell = assistant::variables(source, &settings, &here);
    if !args.env.iter().all(|name| shell.contains_key(name)) {
        // After `--env $KEY`, the text is the secret itself.
        return Err(ApiError::new(Code::Usage, "--env needs the names of exported variables")
            .hint("for example: --env KUBECONFIG,AWS_PROFILE"));
    }

    // An entry that fails is noted in its step, and does not keep the others from being imported.
    let planner = Planner { session, args, source, present, settings, here, shell, gateway_port };
    let mut steps = Vec::new();
    for pair @ (entry, service) in &named {
        if args.only.is_empty() || args.only.iter().any(|name| is_called(pair, name)) {
            let mut step = Step::new(entry, service);
            if let Err(error) = planner.decide(entry, &mut step).await {
                step.fail(error);
            }
            steps.push(step);
        }
    }

    let is_offered =
        |name: &Service| steps.iter().any(|step| step.service == *name && step.server.is_some());
    let left_over = planner.left_over().filter(|name| !is_offered(name)).collect();
    Ok((steps, left_over))
}

/// Names each entry's service. An entry keeps the name that it has, because rules refer to it.
pub(super) fn names(source: &Source, present: &[ServiceView]) -> Vec<Service> {
    let given = |entry: &Entry| {
        let origin = Some(source.origin(&entry.name));
        present.iter().find(|it| it.options.imported_from == origin).map(|it| it.name.clone())
    };
    let mut names: Vec<_> = source.entries.iter().map(given).collect();
    let mut unnamed: Vec<_> =
        source.entries.iter().enumerate().filter(|(at, _)| names[*at].is_none()).collect();
    unnamed.sort_by_key(|(_, entry)| label(&entry.name) != entry.name);
    for (at, entry) in unnamed {
        let free =
            candidates(&entry.name).find(|name| !names.iter().flatten().any(|it| it == name));
        names[at] = free;
    }
    names.into_iter().flatten().collect()
}

/// Yields ever more names for a server. Rules would take a number for a port.
fn candidates(name: &str) -> impl Iterator<Item = Service> + use<> {
    // Names from registries begin with their publisher: `io.github.upstash/context7`.
    let last = label(name.rsplit('/').next().unwrap_or(name));
    let mut stem = if last.is_empty() || last == "mcp" { label(name) } else { last };
    let is_usable = stem.parse::<Service>().is_ok_and(|it| it.takes_limits());
    if !is_usable || stem.bytes().all(|byte| byte.is_ascii_digit()) {
        stem = label(&format!("mcp-{}", if stem.is_empty() { "server" } else { stem.as_str() }));
    }
    let first = std::iter::once(stem.clone());
    let numbered = (2..u32::MAX).map(move |number| format!("{stem:.24}-{number}"));
    first.chain(numbered).filter_map(|text| text.parse().ok())
}

impl Planner<'_> {
    /// Lists the services from entries that the assistant has since dropped or restricted.
    fn left_over(&self) -> impl Iterator<Item = Service> {
        let prefix = self.source.origin("");
        let is_faithful = |it: &Entry| reservations(self.source, it, &self.settings).is_empty();
        self.present.iter().filter_map(move |service| {
            let name = service.options.imported_from.as_deref()?.strip_prefix(&prefix)?;
            let entry = self.source.entries.iter().find(|it| it.name == name);
            (!entry.is_some_and(is_faithful)).then(|| service.name.clone())
        })
    }

    async fn decide(&self, entry: &Entry, step: &mut Step) -> Result<(), ApiError> {
        let is_extension =
            entry.fields["source"] == "extension" || entry.fields["settings"].is_object();
        if is_extension && !is_server(&entry.fields) {
            step.reason = Some("it is an extension, which only its assistant can start".to_owned());
            return Ok(());
        }

        let reservations = reservations(self.source, entry, &self.settings);
        if !reservations.is_empty() && self.args.only.is_empty() {
            let (why, name) = (reservations.join("; "), shell_quote(&entry.name));
            step.reason = Some(format!("{why}; to offer it anyway, use --only {name}"));
            return Ok(());
        }
        step.overruled = reservations;

        let present = self.present.iter().find(|it| it.name == step.service);
        let server = self.server(entry, &step.service, present)?;
        if is_homing(&server.request.target, self.gateway_port) {
            step.reason = Some("it leads to Homing, so peers would act as this agent".to_owned());
            return Ok(());
        }

        let options = &server.request.options;
        let is_foreign = |it: &ServiceView| it.options.imported_from != options.imported_from;
        if !self.args.replace && present.is_some_and(is_foreign) {
            let message =
                format!("{} is already exposed, and did not come from this entry", step.service);
            return Err(ApiError::new(Code::AlreadyExists, message)
                .hint("add --replace, or rename the entry"));
        }

        // The headers are in a file of their own, so the daemon's preview misses a change to them.
        let preview = self.session.client()?.preview_expose(&server.request).await?;
        let is_stale =
            |file: &PathBuf| std::fs::read_to_string(file).ok() != Some(server.header_lines());
        step.action = match present {
            None => Action::Add,
            Some(_) if preview.changes || options.header_file.as_ref().is_some_and(is_stale) => {
                Action::Replace
            }
            Some(_) => Action::Keep,
        };

        step.target = Some(shown::target(&server.request.target, Reader::Owner));
        let mut given = options.env.clone();
        if let Some(ServiceView { options: kept, .. }) = present.filter(|it| !is_foreign(it)) {
            given.extend(
                kept.env.clone().into_iter().filter(|it| kept.added_to_import.contains(&it.0)),
            );
        }
        let is_command = matches!(server.request.target, Target::Command { .. });
        if is_command && assistant::of_file(&self.source.file).passes_variables() {
            step.withheld = selectors(&self.shell, &given);
        }
        step.variables = given.into_keys().collect();
        step.headers = server.headers.keys().cloned().collect();
        (step.callers, step.server) = (preview.callers, Some(server));
        Ok(())
    }

    fn server(
        &self,
        entry: &Entry,
        name: &Service,
        present: Option<&ServiceView>,
    ) -> Result<Server, ApiError> {
        let origin = Some(self.source.origin(&entry.name));
        // Repeating an import from another folder must not offer that folder.
        let earlier =
            match present.filter(|it| it.options.imported_from == origin).map(|it| &it.target) {
                Some(Target::Command { cwd: Some(cwd), .. })
                    if entry.fields["cwd"].is_null() && cwd.is_dir() =>
                {
                    Some(cwd)
                }
                _ => None,
            };

        let project = entry.project.as_ref().or(self.source.project.as_ref()).or(earlier);
        let scope = Scope {
            dialect: self.source.dialect,
            project: project.unwrap_or(&self.here),
            shell: &self.shell,
            inputs: self.source.inputs(),
            key_folder: self.source.file.parent().filter(|_| self.source.is_of_opencode()),
        };
        let mut server = Server::read(&entry.fields, &scope)?;

        // A folder that the owner has chosen since the last import outranks the entry's.
        if let (Some(it), Target::Command { cwd, .. }) = (present, &mut server.request.target)
            && let Target::Command { cwd: own, .. } = &it.target
            && it.options.imported_from == origin
            && it.options.added_to_import.iter().any(|it| it == OWN_FOLDER)
        {
            cwd.clone_from(own);
        }

        server.request.name = Some(name.clone());
        server.request.replace = present.is_some();
        let options = &mut server.request.options;
        options.imported_from = origin;
        options.allow_plain_http = self.args.allow_plain_http && !server.headers.is_empty();

        // What the entry sets outranks the shell in the assistant too.
        for (name, value) in self.shell.iter().filter(|it| self.args.env.contains(it.0)) {
            if options.search_path.is_some() && !options.env.contains_key(name) {
                options.env.insert(name.clone(), value.clone());
                options.added_to_import.push(name.clone());
            }
        }

        if !server.headers.is_empty() {
            check_headers(&server.header_lines())
                .map_err(|why| invalid("its headers cannot be used".into()).why(why))?;
            let file = header_file_name(name, &server.request.target);
            server.request.options.header_file = Some(
                self.here.join(self.session.home.dir().join(Home::IMPORTED_HEADERS)).join(file),
            );
        }
        Ok(server)
    }
}

/// Each host has its own file, so a service never sends its old host the key for its new one.
fn header_file_name(service: &Service, target: &Target) -> String {
    let url = shown::target(target, Reader::Others).to_string();
    format!("{service}@{}", url.split('/').nth(2).unwrap_or_default())
}

impl Step {
    fn new(entry: &Entry, service: &Service) -> Self {
        Self {
            name: entry.name.clone(),
            service: service.clone(),
            action: Action::Skip,
            target: None,
            variables: Vec::new(),
            withheld: Vec::new(),
            headers: Vec::new(),
            overruled: Vec::new(),
            callers: Vec::new(),
            reason: None,
            error: None,
            trial: None,
            server: None,
        }
    }

    pub(super) fn changes(&self) -> bool {
        matches!(self.action, Action::Add | Action::Replace)
    }

    pub(super) fn fail(&mut self, error: ApiError) {
        (self.action, self.error) = (Action::Fail, Some(error));
    }

    /// Describes what the service runs or reaches, and what it is given.
    pub(super) fn details(&self) -> Vec<String> {
        let Some(Server { request, .. }) = &self.server else { return Vec::new() };
        let mut lines = vec![request.target.to_string()];
        if let Target::Command { cwd: Some(cwd), .. } = &request.target {
            lines.push(format!("in {}", cwd.display()));
        }
        let env = self.variables.iter().map(|name| (name.clone(), String::new())).collect();
        let options = ServiceOptions { env, ..request.options.clone() };
        lines.extend(options.variable_sources().map(|it| format!("variables: {it}")));
        if !self.headers.is_empty() {
            lines.push(format!("headers: {}", self.headers.join(", ")));
        }
        lines
    }

    /// Saves the headers and exposes the server, unless the entry is left out.
    pub(super) async fn apply(&self, session: &Session) -> Result<Option<ServiceView>, ApiError> {
        let Some(server) = &self.server else { return Ok(None) };
        if let Some(file) = server.request.options.header_file.as_ref().filter(|_| self.changes()) {
            let folder = session.home.dir().join(Home::IMPORTED_HEADERS);
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
            created.map_err(|error| write_error(&folder, &error))?;
            homing_os::disk::save(file, server.header_lines().as_bytes())?;
        }
        Ok(Some(session.client()?.expose(&server.request).await?.service))
    }
}
