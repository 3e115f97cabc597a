//! Shows and changes a fleet's signed list of relays.

use homing_api::agent::RelayLink;
use homing_api::documents::RevokeInvitation;
use homing_api::fleet_relays::{AddFleetRelay, FleetRelay, FleetRelays, RemoveFleetRelay};
use homing_api::fleets::FleetChange;
use homing_api::hint::shell_quote;
use homing_api::{ApiError, Code, HOMING, Plan, Schema};
use homing_os::boxed;
use homing_transport::relay_node;
use homing_types::fleet::limits::FLEET_RELAYS_MAX;
use homing_types::fleet::{Ledger, confirmer_name, rank_relays};
use homing_types::limits::RELAYS_MAX;
use homing_types::{PublicKey, RelayRef};

use crate::admin::Admin;

impl Admin<'_> {
    /// Lists a fleet's relays with their state at this agent.
    #[boxed]
    pub async fn relays(&self, fleet: Option<&str>) -> Result<FleetRelays, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let links = self.relay_links().await?;
        let relays = self.relays_of(&ledger).await?.into_iter();
        Ok(FleetRelays {
            schema: Schema::new(),
            fleet: ledger.name().clone(),
            signed: !ledger.relays().is_empty(),
            relays: relays.map(|relay| describe(relay, links.as_deref())).collect(),
        })
    }

    /// Adds a relay to the list, or replaces the one with the same host and port. A relay of the
    /// fleet's own replaces the public ones.
    ///
    /// It fails with `relay_unavailable` if the relay does not answer, unless `no_check` is set.
    #[boxed]
    pub async fn add_relay(&self, request: &AddFleetRelay) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let relay = &request.relay;
        let label = relay.authority();
        let replaced = ledger.relays().into_iter().find(|listed| listed.is_same_relay(relay));

        let mut plan = empty_plan(&ledger);
        let mut added = Vec::new();
        if replaced.as_ref() != Some(relay) {
            added = self.additions(&ledger, std::slice::from_ref(relay)).await?;
            if !request.no_check && !relay.is_among(&self.public_relays) {
                check(relay).await?;
            }
            let verb = if replaced.is_some() { "replace the URL of" } else { "add" };
            plan.change(format!("{verb} relay {label}"));
        }
        if let Some(old) = &replaced
            && ((old.pin.is_some() && relay.pin.is_none())
                || (old.quic_port.is_some() && relay.quic_port.is_none()))
        {
            plan.notes.push(format!(
                "the new URL lacks the pin or the UDP port of the old one; to go back: {HOMING} \
                 fleet relay add '{old}'"
            ));
        }
        let removed = self.displaced(&ledger, &added);
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        if plan.changed {
            self.keyring.sign(&mut ledger, |ledger| ledger.relay_change(&added, &removed))?;
            // The new relay has not been asked yet.
            self.hearings.lock().remove(&ledger.id());
        }
        if replaced.is_some() {
            self.brief_rebuilt_relay(&ledger, relay).await;
        }
        Ok(self.applied(plan, self.publish(&ledger).await?))
    }

    /// Returns the public relays that leave the list when `added` join it. Members use only two
    /// relays, so some would otherwise never connect to the new one.
    pub(crate) fn displaced(&self, ledger: &Ledger, added: &[RelayRef]) -> Vec<RelayRef> {
        let mut public = ledger.relays();
        public.retain(|relay| relay.is_among(&self.public_relays) && self.has_node(added));
        if let Some(relay) = added.first().filter(|_| !public.is_empty()) {
            self.delivery.lock().notes.push(format!(
                "the fleet leaves the public relays. An agent that was started with --relay public \
                 also stays on them, where absent members and earlier tokens find it; to end that, \
                 on its machine: homing restart --relay {}",
                shell_quote(&relay.to_string())
            ));
        }
        public
    }

    /// Removes a relay from the list, unless it is the last one, or the last one that works.
    #[boxed]
    pub async fn remove_relay(&self, request: &RemoveFleetRelay) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let (fleet, text) = (ledger.name().clone(), request.relay.trim());
        let (removed, mut others): (Vec<_>, Vec<_>) =
            self.relays_of(&ledger).await?.into_iter().partition(|relay| is_named(relay, text));
        if removed.is_empty() {
            let message = format!("fleet {fleet} has no relay {text:.128}");
            return Err(ApiError::new(Code::NotFound, message)
                .hint(format!("{HOMING} fleet relay list {fleet}")));
        }
        if others.is_empty() {
            let message = format!("{} is the last relay of fleet {fleet}", removed[0].authority());
            return Err(ApiError::new(Code::Usage, message)
                .why("members would have no way to reach each other")
                .hint(format!("add its replacement first: {HOMING} fleet relay add URL")));
        }
        let links = self.relay_links().await?;
        let is = |relay: &RelayRef, state: &str| {
            describe(relay.clone(), links.as_deref()).state == state
        };
        if is(&removed[0], "connected") && others.iter().all(|relay| is(relay, "down")) {
            let label = removed[0].authority();
            let message = format!("{label} is the only relay of fleet {fleet} that works");
            return Err(ApiError::new(Code::Usage, message)
                .why("members would have no way to reach each other, or to hear of a new relay")
                .hint(format!("repair or replace the others first: {HOMING} fleet relay list")));
        }

        // A relay that has been given up must not go on confirming members.
        let mut plan = empty_plan(&ledger);
        plan.change(format!("remove relay {}", removed[0].authority()));
        let name = confirmer_name(&removed[0]);
        let is_trusted = ledger.trusted_relays().any(|(_, trusted)| *trusted == name);
        let revokes = is_trusted && self.keyring.public_key(&ledger) == Some(ledger.root());
        if revokes {
            plan.change("retire its key; the members that it has confirmed stay");
        } else if is_trusted {
            plan.notes.push(format!(
                "the relay can still confirm members; on the machine with the fleet key: homing \
                 fleet revoke {name}"
            ));
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        let listed = ledger.relays();
        others.retain(|relay| !listed.contains(relay));
        self.keyring.sign(&mut ledger, |ledger| ledger.relay_change(&others, &removed))?;
        let mut change = self.publish(&ledger).await?;
        let revocation = RevokeInvitation {
            fleet: Some(ledger.id().to_string()),
            invitation: name.to_string(),
            ..RevokeInvitation::default()
        };
        if revokes && let Some(ending) = self.plan_relay_revocation(&revocation).await? {
            change = self.carry_out(&ending).await?;
        }
        Ok(self.applied(plan, change))
    }

    /// Finds the relays whose listed pin no longer works, by the URL with which this agent reaches them.
    pub(crate) async fn rebuilt_relays(&self, ledger: &Ledger) -> Result<Vec<RelayRef>, ApiError> {
        let mut rebuilt = Vec::new();
        let links = self.relay_links().await?.unwrap_or_default();
        for link in links.into_iter().filter(|link| link.connected) {
            let is_replaced = |it: &RelayRef| it.is_same_relay(&link.relay) && *it != link.relay;
            let Some(listed) = ledger.relays().into_iter().find(is_replaced) else { continue };
            if self.is_online && check(&listed).await.is_err() && check(&link.relay).await.is_ok() {
                rebuilt.push(link.relay);
            }
        }
        Ok(rebuilt)
    }

    /// Lists relays under their new URLs. Otherwise no host could use a new token.
    pub(crate) fn follow_rebuilt_relays(
        &self,
        ledger: &mut Ledger,
        rebuilt: Vec<RelayRef>,
    ) -> Result<(), ApiError> {
        for relay in rebuilt {
            let label = relay.authority();
            let note = format!("relay {label} has a new certificate, which the fleet now lists");
            self.keyring.sign(ledger, |ledger| ledger.relay_change(&[relay], &[]))?;
            self.hearings.lock().remove(&ledger.id());
            self.delivery.lock().notes.push(note);
        }
        Ok(())
    }

    /// Returns the signed list or, without one, the relays that this agent uses.
    pub(crate) async fn relays_of(&self, ledger: &Ledger) -> Result<Vec<RelayRef>, ApiError> {
        let listed = ledger.relays();
        if !listed.is_empty() {
            return Ok(listed);
        }
        let mut own: Vec<RelayRef> = match self.relay_links().await? {
            Some(links) => links.into_iter().map(|link| link.relay).collect(),
            None => self.configured_relays.clone(),
        };
        if self.has_node(&own) {
            own.retain(|relay| !relay.is_among(&self.public_relays));
        }
        Ok(own.into_iter().take(RELAYS_MAX).collect())
    }

    /// Returns the state of the daemon's relays, if one is running.
    async fn relay_links(&self) -> Result<Option<Vec<RelayLink>>, ApiError> {
        let Some(daemon) = self.daemon else { return Ok(None) };
        Ok(Some(daemon.info().await?.relays))
    }

    /// Returns what to sign to add `new`. A first list also has the relays in use so far.
    pub(crate) async fn additions(
        &self,
        ledger: &Ledger,
        new: &[RelayRef],
    ) -> Result<Vec<RelayRef>, ApiError> {
        let mut all = self.relays_of(ledger).await?;
        for relay in new {
            all.retain(|other| !other.is_same_relay(relay));
            all.push(relay.clone());
        }
        if self.has_node(&all) {
            if new.iter().any(|relay| relay.is_among(&self.public_relays)) {
                let message = "a fleet with a relay of its own cannot list a public one";
                return Err(ApiError::new(Code::Usage, message)
                    .why("members there would not hear from the others")
                    .hint("use the URL that `homing relay serve` prints"));
            }
            all.retain(|relay| !relay.is_among(&self.public_relays));
        }
        if all.len() > FLEET_RELAYS_MAX {
            let message = format!("a fleet has at most {FLEET_RELAYS_MAX} relays");
            return Err(ApiError::new(Code::LimitReached, message)
                .hint(format!("remove one first: {HOMING} fleet relay remove HOST:PORT")));
        }
        let listed = ledger.relays();
        all.retain(|relay| !listed.contains(relay));
        Ok(all)
    }
}

/// Starts a plan that rests on the list of relays.
pub(crate) fn empty_plan(ledger: &Ledger) -> Plan {
    Plan::on(&ledger.relays())
}

/// Picks the listed relays for a token. Different invitations start at different relays.
pub(crate) fn for_token(ledger: &Ledger, invitation: &PublicKey) -> Vec<RelayRef> {
    let mut relays = ledger.relays();
    rank_relays(&invitation.0, &mut relays);
    relays.truncate(RELAYS_MAX);
    relays
}

async fn check(relay: &RelayRef) -> Result<(), ApiError> {
    relay_node::fetch(relay).await.map(drop).map_err(|cause| {
        let message = format!("relay {} cannot be used", relay.authority());
        ApiError::new(Code::RelayUnavailable, message).why(cause).hint(
            "use the URL that `homing relay serve` prints; if only this machine cannot reach it, \
             add --no-check (in the API: no_check)",
        )
    })
}

/// Returns whether `text` is the relay's URL, or its host and port.
pub(crate) fn is_named(relay: &RelayRef, text: &str) -> bool {
    let parsed = text.parse::<RelayRef>();
    let given = parsed.as_ref().map_or(text, |parsed| parsed.authority());
    let default_port = if relay.url.starts_with("https:") { 443 } else { 80 };
    given.eq_ignore_ascii_case(relay.authority())
        || given.eq_ignore_ascii_case(&format!("{}:{default_port}", relay.authority()))
}

fn describe(relay: RelayRef, links: Option<&[RelayLink]>) -> FleetRelay {
    let label = relay.authority().to_owned();
    let link = links.into_iter().flatten().find(|link| link.label == label);
    let state = match link {
        Some(link) if link.connected => "connected",
        Some(link) if link.error.is_none() => "connecting",
        Some(_) => "down",
        None if links.is_some() => "unused",
        None => "unknown",
    };
    FleetRelay {
        relay,
        label,
        state: state.to_owned(),
        latency_ms: link.and_then(|link| link.latency_ms),
        error: link.and_then(|link| link.error.clone()),
    }
}
