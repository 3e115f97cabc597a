//! The metrics that tell when memberships end and how full ledgers are.

use homing_api::ApiError;
use homing_base::fleet::short_key;
use homing_core::io::{Ending, FleetView};
use homing_http::metrics::Text;

use crate::composers::node::Node;

impl Node {
    pub(super) async fn fleet_metrics(&self, text: &mut Text) -> Result<(), ApiError> {
        let fleets = self.fleet_monitor().refresh().await?;
        let mut gauge = |name, about, value: &dyn Fn(&FleetView) -> Option<u64>| {
            text.head(name, "gauge", about);
            for (fleet, value) in fleets.iter().filter_map(|fleet| Some((fleet, value(fleet)?))) {
                text.sample(name, &[("fleet", fleet.ledger.name().as_str())], value);
            }
        };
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
        Ok(())
    }
}
