//! Compares a grant between two members with their policy, so that users can be told where the two
//! differ.

use homing_types::permit::{CallLimits, ExampleRequest, listed_path};
use homing_types::statement::SignedStatement;
use homing_types::{Name, Scope, Service, fleet};

use super::{Access, built_in};
use crate::trust::access::ALL;
use crate::trust::state::is_exception;

impl Access<'_> {
    /// Returns whether our consent allows a fellow member more than the policy does. It need not be
    /// in force, because the peer alone can make trust mutual.
    #[must_use]
    pub fn ours_exceeds_policy(&self) -> bool {
        self.ours().is_some_and(|ours| ours.consents(self.now) && self.exceeds_policy(ours))
    }

    /// Returns whether a fellow member's grant in force allows us more than the policy does.
    #[must_use]
    pub fn theirs_exceeds_policy(&self) -> bool {
        self.is_full(self.theirs()) && self.theirs().is_some_and(|s| self.exceeds_policy(s))
    }

    /// Describes the services, tools and paths that our consent names, but the policy denies.
    #[must_use]
    pub fn denied_by_policy(&self) -> Vec<String> {
        self.denied_of(self.ours())
    }

    /// Describes the same for the peer's consent.
    #[must_use]
    pub fn theirs_denied_by_policy(&self) -> Vec<String> {
        self.denied_of(self.theirs())
    }

    fn denied_of(&self, grant: Option<&SignedStatement>) -> Vec<String> {
        let grant = grant.filter(|s| s.consents(self.now) && self.defers(s));
        let Some(grant) = grant.filter(|_| self.is_member()) else { return Vec::new() };
        let is_open = |s: &Service| self.verdicts_for(grant, s).iter().any(|(_, it)| it.allowed);
        let services = self.services_of(grant);
        if grant.scope() == Scope::All {
            let has_effect = services.iter().any(is_open);
            return if has_effect { Vec::new() } else { vec!["every service".to_owned()] };
        }
        let mut denied = Vec::new();
        for service in &services {
            if !is_open(service) {
                denied.push(service.to_string());
                continue;
            }
            for request in grant.limits().get(service).into_iter().flat_map(examples) {
                let mut verdicts = self.verdicts_for(grant, service).into_iter();
                if !verdicts.any(|(_, verdict)| verdict.for_example(&request).allowed) {
                    denied.push(format!("{request} of {service}"));
                }
            }
        }
        denied
    }

    fn exceeds_policy(&self, grant: &SignedStatement) -> bool {
        let is_covered = |service: &Service| {
            let verdicts = self.verdicts_for(grant, service);
            verdicts.iter().any(|(fleet, verdict)| covers(fleet, verdict, grant, service))
        };
        is_exception(grant)
            && self.fleets.shared_until(self.now, self.peer).is_some()
            && !self.services_of(grant).iter().all(is_covered)
    }

    /// Applies each shared policy to a call in the direction of the grant.
    fn verdicts_for(
        &self,
        grant: &SignedStatement,
        service: &Service,
    ) -> Vec<(&Name, fleet::Verdict)> {
        self.fleets.verdicts(self.now, grant.to, grant.from.node_id(), service).collect()
    }

    /// Lists a grant's services. For a wildcard, these are all that the policies can tell apart.
    fn services_of(&self, grant: &SignedStatement) -> Vec<Service> {
        if let Scope::Only(services) = grant.approved_scope() {
            return services.into_iter().collect();
        }
        let policies = self.fleets.ids(None).filter_map(|id| self.fleets.ledger(id)?.policy());
        let named = policies.flat_map(|(_, policy)| policy.samples(&built_in(ALL)));
        named.chain(self.fleets.exposed().cloned()).chain([built_in(Service::PING)]).collect()
    }
}

/// Returns whether a verdict is sure to allow all that the grant allows at a service.
fn covers(
    fleet: &Name,
    verdict: &fleet::Verdict,
    grant: &SignedStatement,
    service: &Service,
) -> bool {
    let granted = grant.limits().get(service).cloned().unwrap_or_default();
    let is_attested =
        verdict.requirement.is_none() || grant.requirement().as_ref() == Ok(&verdict.requirement);
    let permit = verdict.permit(fleet);
    // A denial may overlap with the grant, so the clauses after it prove nothing.
    let mut allowing = permit.clauses().iter().take_while(|clause| clause.allows);
    verdict.allowed
        && is_attested
        && allowing.any(|it| granted.is_within(&CallLimits::new(it.filter.clone(), it.rate)))
}

/// Lists a request for each tool that the limits name in full, or else for each method and path.
fn examples(limits: &CallLimits) -> Vec<ExampleRequest> {
    let filter = &limits.filter;
    let method = filter.methods.first().map(String::as_str);
    let path = filter.paths.first().map(|it| listed_path(it).0);
    let mut requests = Vec::new();
    if filter.tools.is_empty() {
        requests.extend(filter.methods.iter().map(|it| (None, Some(it.as_str()), path)));
        requests.extend(filter.paths.iter().map(|it| (None, method, Some(listed_path(it).0))));
    }
    let tools = filter.tools.iter().filter(|tool| !tool.ends_with('*'));
    requests.extend(tools.map(|tool| (Some(tool.as_str()), method, path)));
    requests.sort_unstable();
    requests.dedup();
    let parsed = requests.into_iter().map(|(tool, verb, at)| ExampleRequest::new(tool, verb, at));
    parsed.filter_map(|request| request.ok().flatten()).collect()
}
