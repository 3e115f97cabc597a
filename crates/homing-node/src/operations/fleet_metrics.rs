//! The metrics that tell who is there, when memberships end and how full ledgers are.

use std::sync::Arc;

use homing_api::ApiError;
use homing_api::documents::FleetMember;
use homing_core::io::{Ending, FleetView};
use homing_http::metrics::Text;
use homing_types::fleet::limits::NEVER;
use homing_types::fleet::short_key;

use super::alert_metrics::ENDS_MAX;
use crate::node::Node;

impl Node {
    pub(super) async fn fleet_metrics(&self, text: &mut Text) -> Result<(), ApiError> {
        let fleets = self.fleet_monitor().refresh().await?;
        // Listing members takes requests to the relays, which a whole fleet must not make per scrape.
        let is_admin = fleets.iter().any(|fleet| fleet.administered);
        let members = if is_admin { self.cached_members().await } else { Arc::default() };
        let count = |fleet: &FleetView, only_online: bool| {
            let id = fleet.ledger.id().to_string();
            let all = members.iter().map(|(member, _)| member);
            let mut all = all.filter(|member| member.membership.fleet_id == id).peekable();
            all.peek().filter(|_| fleet.administered)?;
            // A host that has been replaced holds no name, and is not expected back.
            let is_expected =
                |member: &FleetMember| !only_online && member.membership.name.is_some();
            Some(all.filter(|member| member.online || is_expected(member)).count() as u64)
        };
        let mut gauge = |name, about, value: &dyn Fn(&FleetView) -> Option<u64>| {
            text.head(name, "gauge", about);
            for (fleet, value) in fleets.iter().filter_map(|fleet| Some((fleet, value(fleet)?))) {
                text.sample(name, &[("fleet", fleet.ledger.name().as_str())], value);
            }
        };
        gauge("fleet_members", "Members that are connected or hold a name.", &|fleet| {
            count(fleet, false)
        });
        gauge("fleet_members_online", "Members that are connected.", &|fleet| count(fleet, true));
        gauge("fleet_member", "1 while this agent's membership is valid.", &|fleet| {
            Some(fleet.validity.as_ref()?.is_ok().into())
        });
        gauge("fleet_confirmed", "1 if this agent's membership is confirmed.", &|fleet| {
            Some(fleet.membership.as_ref()?.is_confirmed().into())
        });
        gauge("fleet_membership_end_timestamp_seconds", "When the membership ends.", &|fleet| {
            Some(fleet.ends?.0 / 1_000)
        });
        gauge("fleet_ledger_used_percent", "Usage of the ledger's nearest limit.", &|fleet| {
            Some(fleet.ledger.usage().percent as u64)
        });
        gauge("fleet_ledger_bytes", "Size of the ledger.", &|fleet| {
            Some(fleet.ledger.usage().bytes as u64)
        });

        let mut gauge = |name, about, value: fn(&Ending) -> u64| {
            text.head(name, "gauge", about);
            for fleet in &fleets {
                for ending in &fleet.endings {
                    let id = short_key(&ending.invitation);
                    let labels =
                        [("fleet", fleet.ledger.name().as_str()), ("invitation", id.as_str())];
                    text.sample(name, &labels, value(ending));
                }
            }
        };
        gauge("fleet_members_ending", "Members that end with an invitation.", |e| e.members as u64);
        gauge("fleet_members_end_timestamp_seconds", "When they end.", |e| e.at.0 / 1_000);
        self.invitation_metrics(text, &fleets);
        Ok(())
    }

    fn invitation_metrics(&self, text: &mut Text, fleets: &[FleetView]) {
        let (name, now) = ("fleet_invitation_end_timestamp_seconds", self.now().wall);
        text.head(name, "gauge", "When an open invitation stops admitting agents.");
        for FleetView { ledger, .. } in fleets.iter().filter(|fleet| fleet.administered) {
            let all = ledger.invitations().map(|(_, invitation)| invitation);
            let mut open: Vec<_> = all
                .filter(|it| it.expires > now && it.expires < NEVER)
                .filter(|it| !ledger.is_revoked(&it.key) && !ledger.is_closed(&it.key))
                .collect();
            open.sort_by_key(|invitation| invitation.expires);
            for invitation in open.into_iter().take(ENDS_MAX) {
                let id = short_key(&invitation.key);
                let labels = [("fleet", ledger.name().as_str()), ("invitation", id.as_str())];
                text.sample(name, &labels, invitation.expires.0 / 1_000);
            }
        }
    }
}
