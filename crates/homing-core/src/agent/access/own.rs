//! Decides whether this agent may use one of its own services.
//!
//! The rules of its fleets apply as to any member. Where none allows or denies the service, the call
//! is allowed, because the daemon's user could reach the program anyway. A sandbox could not, so
//! with [`crate::io::Settings::is_sandboxed`] a policy has to allow it.

use homing_types::Service;
use homing_types::fleet::{FleetId, Reason};
use homing_types::permit::Permit;

use super::{Access, Basis, Decision, Evidence, Relation, by_policy};
use crate::fleets::Callers;
use crate::io::{EvidenceStatus, Failure, FleetCause, FleetFailure, OwnDenial};

/// The name of this decision in the clauses of a permit.
const OWN_RULE: &str = "own service";

type Grounds = (Basis, Permit);

impl Access<'_> {
    /// Returns the decision, which is the same for both ends of the call.
    pub(super) fn own(&self, service: &Service) -> Decision {
        let (grounds, denial) = if service.as_str() == Service::CARD {
            (allowed(), None)
        } else if service.is_reserved() || service.is_console() || service.as_str() == Service::PING
        {
            // These would open the agent's content, inbox and console to the gateway's clients.
            ((Basis::NoTrust, Permit::whole(false, OWN_RULE)), Some(Failure::Myself))
        } else {
            self.by_own_rules(service)
        };
        Decision::new(Relation::Pairwise, grounds, denial, Evidence::none())
    }

    /// Returns the members of a fleet that may use a service of this agent, once that is known.
    #[must_use]
    pub fn callers(&self, fleet: FleetId, service: &Service) -> Option<Callers> {
        self.fleets.callers(fleet, service)
    }

    fn by_own_rules(&self, service: &Service) -> (Grounds, Option<Failure>) {
        let rules: Vec<_> = if self.is_sandboxed {
            self.fleets.verdicts(self.now, self.me, self.me, service).collect()
        } else {
            self.fleets.own_verdicts(self.now, service).collect()
        };
        let best = (!rules.is_empty()).then(|| self.best_rule(&rules));
        let (basis, permit) = match best {
            None if self.is_sandboxed => return denied(service, OwnDenial::Sandboxed),
            None => allowed(),
            Some(best @ (fleet, verdict)) if !verdict.allowed => {
                let (service, reason) = (service.clone(), verdict.reason.clone());
                let cause = FleetCause::Denied { peer: self.me, service, reason };
                let failure = FleetFailure { fleet: (*fleet).clone(), cause };
                return (by_policy(best, &rules), Some(Failure::Fleet(Box::new(failure))));
            }
            Some((_, it)) if matches!(it.reason, Reason::Default(_)) && !it.has_limits() => {
                allowed()
            }
            Some(best) => by_policy(best, &rules),
        };
        if self.evidence_for(service, &rules).status != EvidenceStatus::Verified {
            return denied(service, OwnDenial::NeedsEvidence);
        }
        ((basis, self.within_names(permit, service)), None)
    }
}

fn allowed() -> Grounds {
    (Basis::Own, Permit::whole(true, OWN_RULE))
}

fn denied(service: &Service, cause: OwnDenial) -> (Grounds, Option<Failure>) {
    let failure = Failure::OwnService { service: service.clone(), cause };
    ((Basis::Own, Permit::whole(false, OWN_RULE)), Some(failure))
}
