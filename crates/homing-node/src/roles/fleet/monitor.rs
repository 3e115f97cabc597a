//! Keeps health items, relay credentials and the core's list of busy peers up to date.

use std::time::Duration;

use homing_api::ApiError;
use homing_base::Wall;
use homing_base::fleet::{FleetError, Membership};
use homing_core::Command;
use homing_core::io::{FleetCommand, FleetView};

use super::{routes, view};
use crate::handles::dialer::Dialer;
use crate::resources::home::Home;
use crate::roles::relay::fleet_pass;

/// The interval between updates; well below the time after which the core closes an idle link.
const INTERVAL: Duration = Duration::from_secs(3);
/// The warning period before an invitation expires, capped at a quarter of its lifetime.
const WARNING_MAX: Duration = Duration::from_secs(14 * 86_400);

/// The background task of a node's fleets.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(crate) dialer: Dialer,
    pub(crate) home: Home,
}

impl Monitor {
    /// Runs until the agent stops.
    pub(crate) async fn run(self) {
        while let Ok(fleets) = self.refresh().await {
            if !fleets.is_empty() {
                let busy = Command::Fleet(FleetCommand::InUse(self.dialer.streams.peers()));
                let _ = self.dialer.agent.raw_command(busy).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Reads the fleets from the core and updates everything that depends on them.
    pub(crate) async fn refresh(&self) -> Result<Vec<FleetView>, ApiError> {
        let now = self.dialer.agent.now();
        let fleets = self.dialer.agent.query(move |agent| agent.fleets(now)).await?;
        *self.dialer.fleet_names.write() =
            fleets.iter().map(|fleet| fleet.ledger.name().clone()).collect();
        let pass = |f: &FleetView| {
            Some((f.ledger.id(), fleet_pass::encode(&f.ledger, f.membership.as_ref()?)))
        };
        self.dialer.transport.set_fleet_passes(fleets.iter().filter_map(pass).collect());
        self.update_health(&fleets, now.wall);
        Ok(fleets)
    }

    fn update_health(&self, fleets: &[FleetView], now: Wall) {
        let report = |code, problem: &dyn Fn(&FleetView) -> Option<String>| {
            let describe = |f: &FleetView| Some(format!("{}: {}", f.ledger.name(), problem(f)?));
            self.dialer.health.set_all(code, fleets.iter().filter_map(describe));
        };
        report("fleet_membership_ended", &|fleet| match fleet.validity.as_ref()? {
            Ok(()) | Err(FleetError::Uncounted | FleetError::Left) => None,
            Err(error)
                if crate::handles::problem::fleet::is_untimely(error)
                    && self.dialer.health.holds("clock_skew") =>
            {
                None
            }
            Err(error) => Some(error.to_string()),
        });
        report("fleet_admission_pending", &|fleet| match fleet.validity.as_ref()? {
            Err(error @ FleetError::Uncounted) => Some(error.to_string()),
            _ => None,
        });
        report("fleet_invitation_expiring", &|fleet| {
            let membership = valid_membership(fleet)?;
            let expires = membership.invitation().expires;
            let warning = (expires.since(membership.notice().issued()) / 4).min(WARNING_MAX);
            (expires.since(now) < warning).then(|| format!("the membership ends at {expires}"))
        });
        report("fleet_name_taken", &|fleet| {
            let name = valid_membership(fleet)?.name.as_ref()?;
            Some(format!("{name} refers to {}", view::lost_name(fleet)?.fmt_short()))
        });
        report("fleet_unreachable", &|fleet| {
            valid_membership(fleet).filter(|_| fleet.peers == 0 && !fleet.administered)?;
            Some("removals and policy changes cannot arrive".to_owned())
        });
        report("fleet_relay_unused", &|fleet| {
            let route = routes::read(&self.home).remove(&fleet.ledger.id().to_string())?;
            let relay =
                route.relays.first().filter(|_| self.dialer.transport.relays().is_empty())?;
            Some(format!("members behind a NAT need {}", relay.authority()))
        });
    }
}

fn valid_membership(fleet: &FleetView) -> Option<&Membership> {
    fleet.membership.as_ref().filter(|_| matches!(fleet.validity, Some(Ok(()))))
}
