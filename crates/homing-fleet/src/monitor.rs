//! Keeps health items and relay credentials up to date.

use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Stamp};
use homing_control::events::Events;
use homing_control::problem::fleet::is_untimely;
use homing_core::io::{FleetView, NameObstacle};
use homing_home::health;
use homing_home::home::Home;
use homing_os::{boxed, clock};
use homing_streams::dialer::Dialer;
use homing_types::fleet::{FleetError, Membership};
use homing_types::{Name, Wall};
use serde_json::json;
use tracing::{info, warn};

use crate::keyring::Keyring;
use crate::policy_conflict::describe_conflict;
use crate::warnings::{self, Reminders, Warning};
use crate::{fleet_pass, view};

/// The interval between updates while a fleet is changing.
const INTERVAL: Duration = Duration::from_secs(3);
/// The time between updates while nothing happens and nothing is about to end.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// How close to an end the updates stay frequent, before and after it.
const END_IS_NEAR: Duration = Duration::from_secs(3_600);

/// The background task of a node's fleets.
#[derive(Clone)]
pub struct Monitor {
    /// Gives access to the agent and signals changes to its fleets.
    pub dialer: Dialer,
    /// The directory that holds the agent's fleet keys and files.
    pub home: Home,
    /// The channel that carries the node's events.
    pub events: Arc<Events>,
}

impl Monitor {
    /// Runs until the agent stops.
    #[boxed]
    pub async fn run(self) {
        let mut reminders = Reminders::default();
        let mut activity = self.dialer.fleet_activity.subscribe();
        let mut is_changing = true;
        while let Ok(fleets) = self.refresh().await {
            self.announce(&fleets, &mut reminders);
            let was_settled = self.is_settled(&fleets);
            if is_changing || !was_settled {
                tokio::time::sleep(INTERVAL).await;
            }
            // A warning may have come up in the meantime.
            let is_settled = was_settled && self.is_settled(&fleets);
            is_changing = !is_settled || clock::news_or_beat(&mut activity, IDLE_INTERVAL).await;
            activity.mark_unchanged();
        }
    }

    /// Returns whether the passing of time alone changes nothing soon.
    fn is_settled(&self, fleets: &[FleetView]) -> bool {
        let (now, health) = (self.dialer.agent.now().wall, &self.dialer.health);
        let mut ends =
            fleets.iter().flat_map(|f| f.endings.iter().map(|ending| ending.at).chain(f.ends));
        let is_far = |end: Wall| u128::from(end.0.abs_diff(now.0)) > END_IS_NEAR.as_millis();
        let visible = health.visible();
        let awaits_announcement =
            |code: &&str| health.holds(code) && !visible.iter().any(|item| item.code == *code);
        ends.all(is_far)
            && !warnings::CODES.iter().any(awaits_announcement)
            && !fleets.iter().any(|it| it.is_incomplete || matches!(it.validity, Some(Err(_))))
    }

    /// Reads the fleets from the core and updates everything that depends on them.
    #[boxed]
    pub async fn refresh(&self) -> Result<Vec<FleetView>, ApiError> {
        let now = self.dialer.agent.now();
        let fleets = self.dialer.agent.query(move |agent| agent.fleets(now)).await?;

        // A fleet whose members reach each other needs no relay.
        let has_relay = !self.dialer.transport.relays().is_empty();
        let is_connected = fleets.iter().any(|fleet| fleet.peers > 0);
        self.dialer.health.set("no_relay", !has_relay && !is_connected, String::new);

        *self.dialer.fleet_names.write() =
            fleets.iter().map(|fleet| fleet.ledger.name().clone()).collect();
        self.dialer.fleets_refreshed.notify_one();
        let pass = |f: &FleetView| {
            Some((f.ledger.id(), fleet_pass::encode(&f.ledger, f.membership.as_ref()?)))
        };
        self.dialer.transport.set_fleet_passes(fleets.iter().filter_map(pass).collect());
        self.update_health(&fleets, now.wall);
        Ok(fleets)
    }

    fn warnings(&self, fleets: &[FleetView], now: Wall) -> Vec<Warning> {
        let of_fleet = |fleet: &FleetView| {
            let blames_clock = matches!(&fleet.validity, Some(Err(error)) if is_untimely(error))
                && self.dialer.health.holds("clock_skew");
            let can_extend = || {
                let key = Keyring::of(&self.home).public_key(&fleet.ledger);
                key.is_some_and(|key| fleet.ledger.may_administer(key))
            };
            let mut all = warnings::of(now, fleet, can_extend);
            all.retain(|warning| !(blames_clock && warning.code == warnings::MEMBERSHIP_ENDED));
            all
        };
        fleets.iter().flat_map(of_fleet).collect()
    }

    /// Writes the warnings that `status` shows to the log and the event stream.
    fn announce(&self, fleets: &[FleetView], reminders: &mut Reminders) {
        let (now, visible) = (self.dialer.agent.now().wall, self.dialer.health.visible());
        let item = |warning: &Warning| visible.iter().find(|item| item.code == warning.code);
        let mut current = self.warnings(fleets, now);
        current.retain(|warning| item(warning).is_some());
        let detail = |w: &Warning| {
            json!({"code": w.code, "fleet": w.fleet, "invitation": w.invitation,
                "ends": w.ends.map(Stamp), "members": w.members})
        };
        let announcements = reminders.update(now, current);
        for warning in &announcements.cleared {
            let message =
                format!("fleet {}: the warning {} has cleared", warning.fleet, warning.code);
            info!("{message}");
            self.events.fleet_warning(false, message, detail(warning));
        }
        for warning in &announcements.raised {
            let title = item(warning).map_or("", |item| item.title.as_str());
            let message = format!("{title}: {}; {}", warning.text, health::advice(warning.code));
            warn!("{message}");
            self.events.fleet_warning(true, message, detail(warning));
        }
    }

    fn update_health(&self, fleets: &[FleetView], now: Wall) {
        let report = |code, problem: &dyn Fn(&FleetView) -> Option<String>| {
            let describe = |f: &FleetView| Some(format!("{}: {}", f.ledger.name(), problem(f)?));
            self.dialer.health.set_all(code, fleets.iter().filter_map(describe));
        };

        // Every code is set, even without a cause, because that clears an item that has passed.
        let current = self.warnings(fleets, now);
        for code in warnings::CODES {
            let causes = current.iter().filter(|warning| warning.code == code);
            self.dialer.health.set_all(code, causes.map(|warning| warning.text.clone()));
        }

        report("fleet_admission_pending", &|fleet| match fleet.validity.as_ref()? {
            Err(error @ FleetError::Uncounted) => Some(error.to_string()),
            _ => None,
        });

        report("fleet_name_taken", &|fleet| {
            let name = valid_membership(fleet)?.name.as_ref()?;
            Some(format!("{name} refers to {}", view::lost_name(fleet)?.fmt_short()))
        });
        let is_pending = |obstacle: &NameObstacle| matches!(obstacle, NameObstacle::Unanswered);
        report("hostname_unused", &|fleet| {
            let name = valid_membership(fleet)?.name.as_ref().map_or("nameless", Name::as_str);
            let obstacle = fleet.name_obstacle.as_ref().filter(|it| !is_pending(it))?;
            Some(format!("it stays {name}, because {obstacle}"))
        });
        report("hostname_pending", &|fleet| {
            fleet.name_obstacle.as_ref().filter(|it| is_pending(it)).map(ToString::to_string)
        });

        report("fleet_policy_conflict", &|fleet| {
            describe_conflict(&fleet.ledger).filter(|_| fleet.administered)
        });
        report("fleet_list_incomplete", &|fleet| {
            let effect = if view::is_waiting(fleet) {
                "this agent's token has expired, so it waits for its membership"
            } else {
                "a name that is taken meanwhile may return to one of them"
            };
            fleet.is_incomplete.then(|| effect.to_owned())
        });
        report("fleet_unreachable", &|fleet| {
            if view::is_waiting(fleet) && fleet.peers == 0 {
                return Some("this agent is not a member until the fleet has answered".to_owned());
            }
            valid_membership(fleet).filter(|_| fleet.peers == 0 && !fleet.administered)?;
            Some("removals and policy changes cannot arrive".to_owned())
        });
    }
}

fn valid_membership(fleet: &FleetView) -> Option<&Membership> {
    fleet.membership.as_ref().filter(|_| matches!(fleet.validity, Some(Ok(()))))
}
