//! Lets relays look after a fleet, so that no administrator has to be online.

use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING};
use homing_base::fleet::{FleetError, Ledger, confirmer_name};
use homing_base::{Name, PublicKey, RelayRef};
use homing_system::boxed;

use crate::admin::Admin;
use crate::desk::client;
use crate::losses::is_dismissed;
use crate::relays::is_named;
use crate::signer::Signer;

impl Admin<'_> {
    /// Lets a relay confirm the members of every tag and keep their audit logs. Without a `relay`, it
    /// does that for all that the fleet lists. Returns the change and those relays.
    #[boxed]
    pub async fn trust_relays(
        &self,
        fleet: Option<&str>,
        relay: Option<&str>,
    ) -> Result<(FleetChange, Vec<RelayRef>), ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        let mut relays = self.relays_of(&ledger).await?;
        relays.retain(|listed| relay.is_none_or(|text| is_named(listed, text.trim())));
        if relays.is_empty() {
            let which = relay.map(|text| format!(" {text:.128}")).unwrap_or_default();
            let message = format!("fleet {} has no relay{which}", ledger.name());
            return Err(ApiError::new(Code::NotFound, message)
                .hint(format!("add it first: {HOMING} fleet relay add URL")));
        }
        let keys = self.confirmers(&ledger, &relays).await?;
        let changed = keys.iter().any(|(key, _)| !ledger.is_trusted_relay(key));
        self.keyring.edit(&mut ledger, |signer| signer.trust_relays(keys, &[]))?;
        Ok((FleetChange { changed, ..self.publish(&ledger).await? }, relays))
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
                    format!("relay {} cannot look after the fleet", relay.authority()),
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
                refusal(Code::RelayUnavailable).why(cause).hint("start or upgrade it, then retry")
            })?;
            let key =
                keys.into_iter().find(|key| !is_dismissed(ledger, *key)).ok_or_else(|| {
                    refusal(Code::LimitReached).why("the fleet has revoked all its keys").hint(
                        "give the relay a new identity, by moving identity.json out of its home",
                    )
                })?;
            let name = confirmer_name(relay);
            if ledger.delegates().any(|(other, known)| *known == name && *other != key) {
                return Err(refusal(Code::AlreadyExists)
                    .why("the fleet trusts another key at this address, so the relay was rebuilt")
                    .hint(format!(
                        "end the old key, which keeps its members: {HOMING} fleet revoke {name}"
                    )));
            }
            chosen.push((key, name));
        }
        Ok(chosen)
    }
}

impl Signer<'_> {
    /// Trusts these keys of relays with the tags in use and `more`.
    pub(crate) fn trust_relays(
        &mut self,
        keys: Vec<(PublicKey, Name)>,
        more: &[Name],
    ) -> Result<(), FleetError> {
        let trust = |(key, name)| self.ledger.relay_trust(key, name, more);
        let bodies = keys.into_iter().filter_map(trust).collect();
        self.sign_all(bodies)
    }

    /// Lists new tags for the trusted relays, because members of version 0.2 go by that list. Only the
    /// fleet key can, and later versions do not need it.
    pub(crate) fn announce_tags(&mut self, tags: &[Name]) -> Result<(), FleetError> {
        if self.key.public() != self.ledger.root() {
            return Ok(());
        }
        let keys = self.ledger.trusted_relays().map(|(key, name)| (*key, name.clone())).collect();
        self.trust_relays(keys, tags)
    }
}
