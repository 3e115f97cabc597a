//! Summarises what a fleet's keys have signed.

use std::collections::BTreeMap;

use homing_api::documents::{FleetDelegate, FleetDetails, FleetMember, InvitationStatus};
use homing_api::fleet_admin::LedgerUsage;
use homing_api::fleets::FleetRemoval;
use homing_api::{ApiError, Schema, Stamp};
use homing_os::boxed;
use homing_types::fleet::{Invitation, Ledger};
use homing_types::{Name, PublicKey};

use crate::admin::Admin;
use crate::view;

impl Admin<'_> {
    /// Lists a fleet's keys, invitations and removals.
    #[boxed]
    pub async fn fleet_details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        let ledger = self.ledger(fleet).await?;
        Ok(self.details_and_members(&ledger).await?.0)
    }

    /// Works like [`Admin::fleet_details`], and also returns the members that it has counted.
    #[boxed]
    pub async fn details_and_members(
        &self,
        ledger: &Ledger,
    ) -> Result<(FleetDetails, Vec<FleetMember>), ApiError> {
        let uses = match self.daemon {
            Some(daemon) => daemon.export_fleets().await?.uses,
            None => BTreeMap::new(),
        };
        let roster = self.known_roster(ledger).await?;
        let mut counts = BTreeMap::<String, (u32, u32)>::new();
        for member in roster.iter().flat_map(|roster| &roster.members) {
            let Some(id) = member.membership.invitation.clone() else { continue };
            let (members, unconfirmed) = counts.entry(id).or_default();
            *members += 1;
            *unconfirmed += u32::from(member.confirmed != Some(true));
        }
        let mut status = |invitation: &Invitation| {
            let id = invitation.key.to_string();
            let count = roster.is_some().then(|| counts.remove(&id).unwrap_or_default());
            InvitationStatus {
                invitation: view::invitation(ledger, invitation),
                revoked: ledger.is_revoked(&invitation.key),
                used: uses.get(&id).copied(),

                lasting: invitation.is_lasting(),
                closed: ledger.is_closed(&invitation.key),
                members: count.map(|(members, _)| members),
                unconfirmed: count.filter(|_| invitation.is_lasting()).map(|(_, count)| count),
            }
        };
        let invitations = ledger.invitations().map(|(_, invitation)| status(invitation)).collect();
        let removals =
            ledger.removals().map(|(node_id, at)| FleetRemoval { node_id, at: Stamp(at) });
        let details = FleetDetails {
            schema: Schema::new(),
            name: ledger.name().clone(),
            id: ledger.id().to_string(),
            key: ledger.root(),
            relays: ledger.relays(),
            delegates: ledger.delegates().map(|(key, name)| delegate(ledger, *key, name)).collect(),
            invitations,
            earlier_invitations: counts.into_iter().map(|(id, (count, _))| (id, count)).collect(),
            removals: removals.collect(),
            ledger: Some(usage(ledger)),
        };
        Ok((details, roster.map_or_default(|roster| roster.members)))
    }
}

fn delegate(ledger: &Ledger, key: PublicKey, name: &Name) -> FleetDelegate {
    let confirmed = ledger.confirmer_tags(&key);
    let tags = confirmed.or(ledger.invite_limits(&key).map(|limits| &limits.tags[..]));
    FleetDelegate {
        key,
        name: name.clone(),
        confirm_only: confirmed.is_some(),
        tags: if ledger.is_trusted_relay(&key) {
            vec!["*".to_owned()]
        } else {
            tags.into_iter().flatten().map(ToString::to_string).collect()
        },
    }
}

fn usage(ledger: &Ledger) -> LedgerUsage {
    let usage = ledger.usage();
    LedgerUsage {
        notices: usage.notices as u64,
        size_bytes: usage.bytes as u64,
        folded: usage.folded as u64,
        percent: usage.percent as u64,
    }
}
