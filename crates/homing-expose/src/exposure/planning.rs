//! Works out what exposing or removing a service would do.

use homing_api::attestation::ServiceRequirement;
use homing_api::calls::Direction;
use homing_api::documents::{ExposeRequest, ServicePreview};
use homing_api::exposures::Spender;
use homing_api::shown::{self, Reader};
use homing_api::{ApiError, Plan, Schema, Stamp};
use homing_types::Service;

use super::checks::{not_exposed, taken};
use super::file::Entry;
use super::secret::{checks, spenders};
use super::unnamed::{self, Drops};
use super::{Exposures, named};

/// A checked request to expose a service.
pub(super) struct Proposal {
    pub(super) entry: Entry,
    /// The requirement, if the request states one.
    pub(super) requirement: Option<ServiceRequirement>,
    /// The service that has the name, if it can go on running.
    pub(super) staying: Option<Entry>,
    /// What differs from the service that is replaced.
    pub(super) replaced: Vec<String>,
    pub(super) plan: Plan,
}

impl Exposures {
    /// Checks a request, and compares it with the service that has its name.
    pub(super) async fn propose(&self, request: ExposeRequest) -> Result<Proposal, ApiError> {
        let may_replace = request.replace || !request.drop.is_empty();
        let (request, drops) = self.completed(request)?;
        let requirement = request.requirement()?;
        let mut entry = self.checked(request)?;
        self.usable()?;

        let name = entry.name.clone();
        let key = (name.clone(), None);
        let old = self.table.lock().get(&key).map(|it| (it.entry.clone(), it.running.is_ok()));
        let is_running = matches!(old, Some((_, true)));
        if !is_running && self.protocol_of(&name).is_some() {
            return Err(taken(&name).why("a running program holds that name"));
        }

        let mut plan = self.empty_plan(&name);
        let (mut staying, mut replaced) = (None, Vec::new());
        if let Some((old, _)) = old {
            entry.succeed(&old);
            if drops.has("protocol") {
                entry.speaks = None;
            }
            replaced = entry.differences(&old);
            if !may_replace && !entry.only_completes(&old) {
                return Err(taken(&name)
                    .why(format!("it differs in {}", replaced.join(", ")))
                    .hint("add --replace to change it, or choose another --name"));
            }

            if !replaced.is_empty() {
                plan.change(format!("change {name}: {}", replaced.join(", ")));
                plan.cuts = self.connections_to(&name);
                plan.gains = uncovered(&old, &entry);
            } else if is_running {
                staying = Some(old.clone());
            } else {
                plan.change(format!("start {name}, which has failed to start"));
            }
            if entry.speaks != old.speaks {
                plan.change(format!("change the protocol that {name} is listed with"));
            }
        } else {
            self.expect_room()?;
            let target = shown::target(&entry.target, Reader::Owner);
            plan.change(format!("expose {target} as {name}"));
            plan.gains = self.access_to(&entry).await;
        }

        match &requirement {
            Some(wanted) if self.requirements.of(&name)? == wanted.require => {}
            Some(ServiceRequirement { require: Some(evidence), .. }) => {
                plan.change(format!("require {evidence} of the callers of {name}"));
            }
            Some(_) => plan.change(format!("require no evidence of the callers of {name}")),
            None => {}
        }
        Ok(Proposal { entry, requirement, staying, replaced, plan })
    }

    /// Plans the removal of a service, or of the report that it is missing.
    pub(super) async fn plan_removal(&self, name: &Service) -> Result<Plan, ApiError> {
        let mut plan = self.empty_plan(name);
        let entry = named(&self.table.lock(), name).next().map(|(_, it)| it.entry.clone());
        match entry {
            Some(entry) => {
                plan.change(format!("stop exposing {name}"));
                plan.losses = self.access_to(&entry).await;
                plan.cuts = self.connections_to(name);
            }
            None if self.missing.has(name) => plan.change(format!("forget that {name} is missing")),
            None => return Err(not_exposed(name)),
        }
        Ok(plan)
    }

    /// Checks a request, except that its header file need not exist yet, and lists who could call.
    pub async fn preview(&self, request: ExposeRequest) -> Result<ServicePreview, ApiError> {
        let (request, _) = self.completed(request)?;
        let mut without_file = request.clone();
        without_file.options.header_file = None;
        self.checked(without_file)?;
        if request.options.header_file.is_some() {
            checks::check_target(&request.target, &request.options)?;
        }

        let entry = Entry::new(request.service()?, request, Stamp(self.agent.now().wall));
        let changes = !self.table.lock().values().any(|exposure| exposure.entry.is_same(&entry));
        Ok(ServicePreview { schema: Schema::new(), changes, callers: self.callers(&entry).await? })
    }

    /// Adds what the request leaves as it is.
    fn completed(&self, mut request: ExposeRequest) -> Result<(ExposeRequest, Drops), ApiError> {
        let drops = Drops::of(&request)?;
        if drops.has("require") {
            request.require.get_or_insert_with(|| "none".to_owned());
        }

        // A declaration and an assistant's file state the whole service.
        let is_whole = request.from_flag || request.options.imported_from.is_some();
        let is_change = request.replace || !request.drop.is_empty();
        let key = request.service().ok().map(|name| (name, None));
        let old = key.and_then(|key| Some(self.table.lock().get(&key)?.entry.clone()));
        if is_change
            && !is_whole
            && let Some(old) = old
        {
            unnamed::expect_same_host(&request, &old, &drops)?;
            request = unnamed::keep(request, &old, &drops);
        }
        Ok((self.with_earlier_options(request), drops))
    }

    /// Starts a plan that rests on a service as it is shown. A secret has no part in the basis.
    fn empty_plan(&self, name: &Service) -> Plan {
        let requirement = self.requirements.of(name).ok().flatten().map(|it| it.to_string());
        let table = self.table.lock();
        let shown = table.get(&(name.clone(), None)).map(|it| &it.entry).map(|entry| {
            (shown::target(&entry.target, Reader::Owner), entry.options.shown(), entry.speaks)
        });
        Plan::on(&(shown, requirement))
    }

    fn connections_to(&self, name: &Service) -> Vec<String> {
        self.streams.describe_open(|_, service, way| way == Direction::In && service == name)
    }

    async fn callers(&self, entry: &Entry) -> Result<Vec<Spender>, ApiError> {
        let (name, port, now) = (entry.name.clone(), entry.target.port(), self.agent.now());
        self.agent.query(move |agent| spenders::list(agent, now, &name, port.as_slice())).await
    }

    async fn access_to(&self, entry: &Entry) -> Vec<String> {
        let describe = |Spender { who, rule, limits }| {
            let terms = [vec![rule], limits].concat().join("; ");
            format!("{who}: {} ({terms})", entry.name)
        };
        // An agent that has stopped has no callers.
        self.callers(entry).await.unwrap_or_default().into_iter().map(describe).collect()
    }
}

/// Lists the files that a folder has left out, and that its replacement would serve.
fn uncovered(old: &Entry, new: &Entry) -> Vec<String> {
    let is_gone = |pattern: &&String| {
        old.target == new.target
            && !pattern.starts_with('!')
            && !new.options.exclude.contains(pattern)
    };
    let gone = old.options.exclude.iter().filter(is_gone);
    gone.map(|pattern| format!("the callers of {}: the files that match {pattern}", new.name))
        .collect()
}
