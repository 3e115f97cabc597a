//! Works out which requests a permitted caller may make, and how often.
//!
//! A grant's limits and a policy's must both allow a request. Of several fleets, one is enough.

use homing_types::attestation::Requirement;
use homing_types::permit::Permit;
use homing_types::statement::SignedStatement;
use homing_types::{Name, Service, fleet};

use super::Access;

/// The name of a statement in the clauses of a permit.
pub const GRANT_RULE: &str = "grant";

impl Access<'_> {
    /// Applies the limits of the owner's statement to the service and to the ports behind it.
    pub(super) fn within_grant(
        &self,
        permit: Permit,
        owner: Option<&SignedStatement>,
        service: &Service,
        ports: &[u16],
    ) -> Permit {
        let Some(owner) = owner.filter(|owner| owner.consents(self.now)) else { return permit };
        let applies = |listed: &Service| {
            listed == service || port_of(listed).is_some_and(|port| ports.contains(&port))
        };
        let limits = owner.limits().iter().filter(|(listed, _)| applies(listed));
        limits.map(|(_, limits)| limits.permit(GRANT_RULE)).fold(permit, Permit::and)
    }

    /// Gives a service that is a port number the limits of the names that expose the same port.
    pub(super) fn within_names(&self, permit: Permit, service: &Service) -> Permit {
        let Some(number) = port_of(service) else { return permit };
        let ports = self.fleets.ports_behind(service).iter().copied().chain([number]);
        let names = ports.flat_map(|port| self.fleets.services_at(port));
        let decisions = names.filter(|name| port_of(name).is_none()).map(|n| self.incoming(n));
        decisions.filter(|d| d.is_permitted()).map(|d| d.permit).fold(permit, Permit::and)
    }
}

/// Joins the permit of the `best` fleet with those of the others that allow the service. One that
/// has a requirement of its own counts only if it is the same, because no other is checked.
pub(super) fn of_fleets(
    (name, best): &(&Name, fleet::Verdict),
    all: &[(&Name, fleet::Verdict)],
) -> Permit {
    let is_checked = |required: &Requirement| Some(required) == best.requirement.as_ref();
    let others = all.iter().filter(|(other, verdict)| {
        other != name && verdict.allowed && verdict.requirement.as_ref().is_none_or(is_checked)
    });
    others.map(|(other, verdict)| verdict.permit(other)).fold(best.permit(name), Permit::or)
}

fn port_of(service: &Service) -> Option<u16> {
    service.as_str().parse().ok()
}
