//! Names the services that a consent or a membership makes reachable, and limits the latter.

use std::collections::BTreeSet;

use homing_api::calls::Direction;
use homing_api::documents::{FleetOffer, JoinedFleet, OfferRequest, Opening, parse_offer};
use homing_api::{ApiError, Plan, Schema};
use homing_control::events::summary_of;
use homing_core::io::{FleetCommand, FleetView};
use homing_core::view::PeerView;
use homing_core::{Agent, Command};
use homing_types::fleet::FleetId;
use homing_types::{NodeId, Now, Scope, Service};

use super::trust_plan::beyond;
use crate::node::Node;

/// As a service, this stands for those that no grant or rule names.
const ANY: &str = "all";

/// The services that this agent has.
pub(super) struct OwnServices {
    exposed: BTreeSet<Service>,
    has_tun: bool,
}

impl OwnServices {
    /// Lists the services to ask about: this agent's, and those that a grant or policy has `named`.
    fn candidates<'a>(&self, named: impl Iterator<Item = &'a Service>) -> BTreeSet<Service> {
        let fixed = [Service::CONTENT, Service::MESSAGE, Service::PING, Service::TOPIC, ANY];
        let fixed = fixed.into_iter().chain(self.has_tun.then_some(Service::TUN));
        let mut all: BTreeSet<_> = fixed.flat_map(str::parse::<Service>).collect();
        all.extend(named.filter(|service| !service.is_for_all_trusted()).cloned());
        &all | &self.exposed
    }

    /// Adds a service to the opening for these callers.
    fn add(&self, opens: &mut Vec<Opening>, callers: Opening, service: Service) {
        let known =
            opens.iter().position(|it| it.to == callers.to && it.excluded == callers.excluded);
        let index = known.unwrap_or_else(|| {
            opens.push(callers);
            opens.len() - 1
        });
        let opening = &mut opens[index];
        if self.exposed.contains(&service) {
            opening.services.push(service);
        } else if service.is_reserved() || service.is_console() || service.as_str() == Service::PING
        {
            opening.built_in.push(service);
        } else {
            opening.later.push(service);
        }
    }

    /// Lists what a consent to `scope` opens to a peer.
    pub(super) fn open_to_peer(
        &self,
        agent: &Agent,
        now: Now,
        peer: &PeerView,
        scope: &Scope,
    ) -> Vec<Opening> {
        let named = if let Scope::Only(named) = scope { Some(named) } else { None };
        let callers = Opening { to: vec![summary_of(peer).label()], ..Opening::default() };
        let (access, mut opens) = (agent.access(now, peer.node_id), Vec::new());
        for service in self.candidates(named.into_iter().flatten()) {
            if access.would_open(scope, &service) {
                self.add(&mut opens, callers.clone(), service);
            }
        }
        opens
    }

    fn open_to_fleet(&self, agent: &Agent, now: Now, fleet: &FleetView) -> Option<Vec<Opening>> {
        let (own, (_, policy)) = (fleet.membership.as_ref()?, fleet.ledger.policy()?);
        let rules =
            policy.rules.iter().filter(|it| !it.denies() && policy.selects(&it.to, own.party()));
        let named = rules.flat_map(|rule| &rule.services).chain(own.offers.iter().flatten());
        let mut opens = Vec::new();
        for service in self.candidates(named) {
            let callers = agent.access(now, own.node_id()).callers(own.fleet(), &service)?;
            let [to, excluded] = [callers.to, callers.except]
                .map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>());
            if !to.is_empty() {
                self.add(&mut opens, Opening { to, excluded, ..Opening::default() }, service);
            }
        }
        Some(opens)
    }
}

impl Node {
    pub(super) fn own_services(&self) -> OwnServices {
        // While the list of services cannot be read, none is served.
        let listed = self.shared.exposures.services().into_iter().flat_map(|all| all.services);
        let exposed = listed.map(|service| service.name).collect();
        OwnServices { exposed, has_tun: self.shared.config.tun.enabled }
    }

    /// Limits what this agent offers to a fleet if the request names services, and says what is open.
    pub(crate) async fn fleet_offer(&self, request: &OfferRequest) -> Result<FleetOffer, ApiError> {
        let id = self.fleet(request.fleet.as_deref()).await?.ledger.id();
        let plan = self.plan_offer(id, request.services.as_deref()).await?;
        if plan.goes_ahead(&request.apply)? {
            self.limit_offer(id, request.services.as_deref()).await?;
        }

        let (view, own) = (self.fleet(Some(&id.to_string())).await?, self.own_services());
        let fleet = view.ledger.name().clone();
        let now = self.now();
        let opens = self.query(move |agent| own.open_to_fleet(agent, now, &view)).await?;
        Ok(FleetOffer {
            schema: Schema::new(),
            fleet,
            changed: plan.changed,
            opens,
            plan: Some(plan),
        })
    }

    /// Works out what an offer would change, if there is one.
    pub(super) async fn plan_offer(
        &self,
        fleet: FleetId,
        services: Option<&[Service]>,
    ) -> Result<Plan, ApiError> {
        let before = self.query(move |agent| agent.fleet_state().offer(fleet)).await?;
        let mut plan = Plan::on(&beyond(Some(&before), None));
        let after = services.map(parse_offer).transpose()?;
        let Some(after) = after.filter(|after| *after != before) else { return Ok(plan) };

        let offered = beyond(Some(&after), None).unwrap_or_else(|| "nothing".to_owned());
        plan.change(format!("offer {offered} to the fleet"));
        let access = |services| format!("members, as far as the policy allows: {services}");
        plan.gains.extend(beyond(Some(&after), Some(&before)).map(access));
        plan.losses.extend(beyond(Some(&before), Some(&after)).map(access));
        let members = self.callers_in(fleet).await?;
        plan.cuts = self.shared.streams.describe_open(|peer, service, way| {
            way == Direction::In && members.contains(&peer) && !after.admits(service)
        });
        Ok(plan)
    }

    /// Lists the known peers that are members of a fleet.
    pub(super) async fn callers_in(&self, fleet: FleetId) -> Result<BTreeSet<NodeId>, ApiError> {
        let now = self.now();
        self.query(move |agent| {
            let is_member = |peer: &NodeId| {
                agent.memberships(now, *peer).iter().any(|it| it.membership.fleet() == fleet)
            };
            agent.peers(now).iter().map(|view| view.node_id).filter(is_member).collect()
        })
        .await
    }

    /// Applies an offer if there is one, and returns whether that has changed anything.
    pub(super) async fn limit_offer(
        &self,
        fleet: FleetId,
        services: Option<&[Service]>,
    ) -> Result<bool, ApiError> {
        let Some(services) = services else { return Ok(false) };
        let command = Command::Fleet(FleetCommand::Offer(fleet, parse_offer(services)?));
        Ok(self.done("the fleet", command).await?.changed)
    }

    pub(super) async fn with_openings(&self, joined: JoinedFleet) -> Result<JoinedFleet, ApiError> {
        let request = OfferRequest { fleet: Some(joined.fleet.id.clone()), ..Default::default() };
        Ok(JoinedFleet { opens: self.fleet_offer(&request).await?.opens, ..joined })
    }
}
