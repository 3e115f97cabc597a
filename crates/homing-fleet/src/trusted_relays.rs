//! Lets relays look after a fleet, so that no administrator has to be online.

use std::collections::BTreeMap;

use homing_api::documents::RevokeInvitation;
use homing_api::fleet_relays::AddFleetRelay;
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING};
use homing_os::boxed;
use homing_types::fleet::{Body, FleetError, Ledger, Token, confirmer_name, short_key};
use homing_types::{Name, PublicKey, RelayRef};

use crate::admin::{Admin, is_prefix};
use crate::desk::client;
use crate::ending::Ending;
use crate::losses::is_dismissed;
use crate::relays::{empty_plan, is_named};
use crate::signer::Signer;

impl Admin<'_> {
    /// Lets a relay confirm the members of every tag and keep their audit logs. Without a `relay`, it
    /// does that for all that the fleet lists. Returns the change and those relays.
    ///
    /// A relay that was rebuilt takes the place of its predecessor, whose members stay.
    #[boxed]
    pub async fn trust_relays(
        &self,
        fleet: Option<&str>,
        relay: Option<&str>,
        apply: &Apply,
    ) -> Result<(FleetChange, Vec<RelayRef>), ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        let mut plan = empty_plan(&ledger);

        // A rebuilt relay has to be listed with its new certificate before it is asked for its key.
        let given = relay.and_then(|text| text.trim().parse::<RelayRef>().ok());
        let given = given.filter(|given| has_new_pin(&ledger, given));
        let mut rebuilt = self.rebuilt_relays(&ledger).await?;
        rebuilt.retain(|relay| given.as_ref().is_none_or(|given| !given.is_same_relay(relay)));
        for relay in given.iter().chain(&rebuilt) {
            plan.change(format!("list and trust relay {} as it is now", relay.authority()));
        }
        if plan.changed && !plan.goes_ahead(apply)? {
            return Ok((self.planned(plan, &ledger), Vec::new()));
        }
        if let Some(relay) = given {
            let fleet = Some(ledger.id().to_string());
            let request = AddFleetRelay { fleet, relay, no_check: false, apply: Apply::default() };
            self.add_relay(&request).await?;
            self.hear(&mut ledger).await?;
        }
        self.follow_rebuilt_relays(&mut ledger, rebuilt)?;

        let mut relays = self.relays_of(&ledger).await?;
        relays.retain(|listed| relay.is_none_or(|text| is_named(listed, text.trim())));
        if relays.is_empty() {
            let which = relay.map_or_default(|text| format!(" {text:.128}"));
            let message = format!("fleet {} has no relay{which}", ledger.name());
            return Err(ApiError::new(Code::NotFound, message)
                .hint(format!("add it first: {HOMING} fleet relay add URL")));
        }
        let keys = self.confirmers(&ledger, &relays).await?;
        let mut predecessors = Vec::new();
        for (relay, (key, _)) in relays.iter().zip(&keys) {
            if !ledger.is_trusted_relay(key) {
                plan.change(format!("trust relay {} to confirm members", relay.authority()));
            }
            predecessors.extend(earlier_keys(&ledger, relay, key));
        }
        for key in predecessors.iter().map(short_key) {
            plan.change(format!("retire the relay's key {key}"));
            plan.notes.push(format!(
                "the relay's earlier key is retired, and its members stay; if it was stolen: \
                 {HOMING} fleet revoke {key} --stolen"
            ));
        }
        if !plan.goes_ahead(apply)? {
            return Ok((self.planned(plan, &ledger), relays));
        }

        self.keyring.edit(&mut ledger, |signer| signer.trust_relays(keys))?;
        let mut change = self.publish(&ledger).await?;
        if !predecessors.is_empty() {
            change = self.carry_out(&self.plan_end(ledger, &predecessors, false).await?).await?;
        }
        Ok((self.applied(plan, change), relays))
    }

    /// Works out the revocation of a relay's keys, or returns `None` if the request names no relay.
    /// A relay's name stands for every key that it has had.
    #[boxed]
    pub(crate) async fn plan_relay_revocation(
        &self,
        request: &RevokeInvitation,
    ) -> Result<Option<Ending>, ApiError> {
        let text = request.invitation.trim().to_ascii_lowercase();
        if text.contains(Token::PREFIX) {
            return Ok(None);
        }
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let mut named = relay_keys(&ledger);
        named.retain(|key, name| name.as_str() == text || is_prefix(&text, &key.to_string()));
        if named.is_empty() {
            return Ok(None);
        }
        named.retain(|key, _| request.stolen || ledger.is_trusted_relay(key));
        let keys: Vec<_> = named.into_keys().collect();
        self.plan_end(ledger, &keys, request.stolen).await.map(Some)
    }

    /// Plans the end of relays' keys. A thief can backdate a confirmation, so after a theft only
    /// those stand that are listed now. A retired key gets that list too, because it may yet turn
    /// out stolen.
    async fn plan_end(
        &self,
        ledger: Ledger,
        keys: &[PublicKey],
        is_stolen: bool,
    ) -> Result<Ending, ApiError> {
        let roster = self.roster(&ledger).await?;
        let entries = self.signed_roster(&ledger).await?.unwrap_or_default();
        let mut ending = Ending::new(ledger, &roster);
        ending.is_of_relay = true;
        ending.needs_review = is_stolen;

        for &key in keys {
            ending.retain(&roster, &entries, key);
            let end =
                if is_stolen { ending.ledger.dismissal(key) } else { Body::Retirement { key } };
            ending.bodies.push(end);
        }

        let fleet = ending.ledger.name();
        if is_stolen {
            ending.warnings.push(format!(
                "of the members that the relay confirmed, only those stay that are listed now; \
                 check them for strangers: {HOMING} fleet members {fleet}"
            ));
        } else {
            ending.warnings.extend(keys.iter().map(|key| {
                format!(
                    "this does not stop a thief of the relay's key; if it was stolen: {HOMING} \
                     fleet revoke {} --stolen",
                    short_key(key)
                )
            }));
        }
        Ok(ending)
    }

    /// Asks relays for their keys, and returns one for each, with its name as a delegate.
    pub(crate) async fn confirmers(
        &self,
        ledger: &Ledger,
        relays: &[RelayRef],
    ) -> Result<Vec<(PublicKey, Name)>, ApiError> {
        let mut chosen = Vec::new();
        for relay in relays {
            let refusal = |code| {
                ApiError::new(
                    code,
                    format!("relay {} cannot confirm the fleet's members", relay.authority()),
                )
            };

            if relay.is_among(&self.public_relays) {
                return Err(refusal(Code::Usage)
                    .why("a public relay only forwards packets")
                    .hint(format!("move to a relay of your own: {HOMING} fleet relay add URL")));
            }
            if !relay.url.starts_with("https:") && !relay.is_loopback() {
                return Err(refusal(Code::Usage)
                .why(
                    "it is reached without TLS, so anyone on the way could send a key of their own",
                )
                .hint(format!("list it by an https:// URL: {HOMING} fleet relay add URL")));
            }

            let keys = client::confirmers(relay).await.map_err(|cause| {
                refusal(Code::RelayUnavailable).why(cause).hint(format!(
                    "start or upgrade it, then retry; if it has a new URL: {HOMING} fleet relay \
                     add URL"
                ))
            })?;
            let key =
                keys.into_iter().find(|key| !is_dismissed(ledger, *key)).ok_or_else(|| {
                    refusal(Code::LimitReached).why("the fleet has revoked all its keys").hint(
                        "give the relay a new identity, by moving identity.json out of its home",
                    )
                })?;

            chosen.push((key, confirmer_name(relay)));
        }
        Ok(chosen)
    }
}

/// Lists the other keys that the fleet trusts at a relay's address.
fn earlier_keys(ledger: &Ledger, relay: &RelayRef, current: &PublicKey) -> Vec<PublicKey> {
    let name = confirmer_name(relay);
    let mut keys: Vec<_> =
        ledger.trusted_relays().filter(|it| *it.1 == name).map(|it| *it.0).collect();
    // Long host names can give two relays one name, and the key may then be the other's.
    let is_shared = ledger.relays().iter().any(|it| it != relay && confirmer_name(it) == name);
    keys.retain(|key| key != current && !is_shared);
    keys
}

/// Returns whether a URL names a listed relay with a pin that the fleet has never listed. A script
/// may pass an old one, or none.
fn has_new_pin(ledger: &Ledger, given: &RelayRef) -> bool {
    given.pin.is_some()
        && ledger.relay_successor(given).is_none()
        && ledger.relays().iter().any(|it| it.is_same_relay(given) && it.pin != given.pin)
}

/// Lists the keys of relays whose confirmations stand, with the relays' names.
fn relay_keys(ledger: &Ledger) -> BTreeMap<PublicKey, Name> {
    let stands = |key: &PublicKey| ledger.is_trusted_relay(key) || ledger.retirement(key).is_some();
    let keys = ledger.authority().filter_map(|notice| match notice.body() {
        Body::Confirmer { key, name, .. } if stands(key) => Some((*key, name.clone())),
        _ => None,
    });
    keys.collect()
}

impl Signer<'_> {
    /// Trusts these keys of relays.
    pub(crate) fn trust_relays(&mut self, keys: Vec<(PublicKey, Name)>) -> Result<(), FleetError> {
        let trust = |(key, name)| self.ledger.relay_trust(key, name);
        let bodies = keys.into_iter().filter_map(trust).collect();
        self.sign_all(bodies)
    }
}
