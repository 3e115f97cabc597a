//! `netcheck` and `doctor`.

use std::net::{IpAddr, SocketAddr};

use homing_api::network::{Check, Doctor, Netcheck, Outcome, PeerDiagnosis};
use homing_api::peers::{PathKind, WithPresence};
use homing_api::trust::exceptions;
use homing_api::{ApiError, HOMING, Schema};
use homing_base::Service;
use homing_core::message::Network;
use homing_home::health::{ITEMS, advice};
use homing_transport::paths;

use super::lookup::TAG_LOOKUP_MAX;
use super::standing::outliving_grants;
use super::{network_of, reason_if_asked, status_of};
use crate::node::Node;

impl Node {
    /// Reports network conditions and, optionally, the path to one peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        self.netcheck_as(peer, |diagnosis| diagnosis.rest).await
    }

    /// Works like [`Node::netcheck`], and lets `select` keep or drop the peer's presence.
    pub(crate) async fn netcheck_as<P>(
        &self,
        peer: Option<&str>,
        select: fn(WithPresence<PeerDiagnosis>) -> P,
    ) -> Result<Netcheck<P>, ApiError> {
        let diagnosis = match peer {
            Some(peer) => Some(select(self.diagnosis(peer).await?)),
            None => None,
        };
        let facts = self.shared.transport.facts();
        let (global_v4, global_v6) = self.shared.transport.seen_from_outside();
        Ok(Netcheck {
            schema: Schema::new(),
            network: network_of(&self.shared),
            global_v4,
            global_v6,
            nat: nat(facts.network, global_v4, homing_transport::own_v4()).to_owned(),
            relays: self.relay_links(),
            direct: facts.direct,
            peer: diagnosis,
        })
    }

    async fn diagnosis(&self, peer: &str) -> Result<WithPresence<PeerDiagnosis>, ApiError> {
        let peer = self.one_agent(peer, Service::CARD, TAG_LOOKUP_MAX).await?;
        let view = self.view(&peer).await?;
        let idle = self.idle(std::slice::from_ref(&view)).await?.contains(&view.node_id);
        let reason = reason_if_asked(&self.shared, &view, self.now(), idle);
        let status = status_of(&self.shared, &view, self.now(), idle);
        let path = &status.path;
        let direct = match path.kind {
            PathKind::Direct => path.remote.as_deref().and_then(|a| a.parse().ok()),
            _ => None,
        };
        let published = view.record.iter().flat_map(|record| record.direct.iter().copied());
        Ok(status.map(|status| PeerDiagnosis {
            peer: status.peer,
            path: status.path,
            why: reason.as_ref().map(|r| r.text.clone()),
            why_code: reason.as_ref().map(|r| r.code.to_owned()),
            hint: reason.and_then(|r| r.hint),
            their_network: view.network.map(paths::facts_of),
            candidates: direct.into_iter().chain(published).collect(),
        }))
    }

    /// Reports the result of every health check.
    #[must_use]
    pub fn doctor(&self) -> Doctor {
        let visible = self.health();
        let checks =
            ITEMS.iter().map(|item| match visible.iter().find(|found| found.code == item.code) {
                None => Check::new(item.code, Outcome::Ok, "not detected"),
                Some(found) => Check::new(
                    item.code,
                    outcome(found.severity),
                    format!("{}: {}", found.title, found.text),
                )
                .hint(advice(item.code)),
            });
        Doctor { schema: Schema::new(), checks: checks.chain([self.reachability()]).collect() }
    }

    /// Works like [`Node::doctor`], and adds the checks that have to ask the agent.
    pub(crate) async fn full_doctor(&self) -> Result<Doctor, ApiError> {
        self.check_key().await?;
        let found = exceptions::list(&self.full_trust_list().await?, self.node_id(), None);
        let mut doctor = self.doctor();
        for exception in found.into_iter().filter(|exception| exception.exceeds) {
            let check = Check::new("grant_beyond_policy", Outcome::Warn, exception.text);
            doctor.checks.push(check.hint(exception.remedy));
        }
        let now = self.now();
        doctor.checks.extend(self.query(move |agent| outliving_grants(agent, now)).await?);
        Ok(doctor)
    }

    /// Fails whenever peers cannot reach this agent, whatever the health conditions say.
    fn reachability(&self) -> Check {
        let (health, facts) = (&self.shared.health, self.shared.transport.facts());
        let failed = |why: &str| Check::new("reachable", Outcome::Fail, format!("no: {why}"));
        if health.holds("key_replaced") || health.holds("key_retired") {
            failed("peers no longer accept this key")
        } else if health.holds("identity_in_use") {
            failed("peers connect to the newer instance of this identity")
        } else if let Some(why) = health.text_of("relay_unreachable") {
            failed(&why).hint(format!("{HOMING} netcheck"))
        } else if facts.relays.is_empty() && facts.direct.is_empty() {
            failed("this machine has no network address").hint("connect it to a network")
        } else {
            let way = if facts.relays.is_empty() { "at its addresses" } else { "through a relay" };
            Check::new("reachable", Outcome::Ok, way)
        }
    }
}

fn outcome(severity: homing_api::agent::Severity) -> Outcome {
    use homing_api::agent::Severity;
    match severity {
        // `doctor` shows informational items as warnings.
        Severity::Info | Severity::Warning => Outcome::Warn,
        Severity::Error => Outcome::Fail,
    }
}

/// Classifies the NAT. `own` is the source address of the default route.
fn nat(network: Network, seen: Option<SocketAddr>, own: Option<IpAddr>) -> &'static str {
    match network {
        // The NAT type is measured over IPv4 only.
        Network { udp_v4: Some(false), udp_v6: Some(true), .. } => "unknown",
        Network { udp_v4: Some(false), .. } => "udp blocked",
        _ if seen.is_some_and(|seen| Some(seen.ip()) == own) => "none",
        Network { udp_v4: None, .. } | Network { mapping_varies: None, .. } => "unknown",
        Network { mapping_varies: Some(true), .. } => "symmetric",
        Network { mapping_varies: Some(false), .. } => "cone",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nat_is_named_by_what_was_seen_of_it() {
        let own: IpAddr = "192.0.2.7".parse().unwrap();
        let at = |ip: &str| Some(SocketAddr::new(ip.parse().unwrap(), 4_000));
        let measured = |udp_v4, mapping_varies| Network { udp_v4, mapping_varies, udp_v6: None };
        for (network, seen, expected) in [
            (measured(Some(true), None), at("192.0.2.7"), "none"),
            (measured(Some(true), Some(false)), at("198.51.100.1"), "cone"),
            (measured(Some(true), Some(true)), at("198.51.100.1"), "symmetric"),
            (measured(Some(true), None), at("198.51.100.1"), "unknown"),
            (measured(Some(false), None), None, "udp blocked"),
            (Network { udp_v6: Some(true), ..measured(Some(false), None) }, None, "unknown"),
            (measured(None, None), None, "unknown"),
        ] {
            assert_eq!(nat(network, seen, Some(own)), expected, "{network:?}");
        }
    }
}
