//! Creates, lists and updates fleets. Operations that sign are on [`Node::fleet_admin`].

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::documents::{ApplyUpdate, FleetMember, FleetMembers, JoinedFleet};
use homing_api::fleet_admin::{CheckUpdate, FleetLosses};
use homing_api::fleet_services::FleetServices;
use homing_api::fleet_upkeep::FleetMemberships;
use homing_api::fleets::{CreateFleet, FleetChange, FleetLedgers, FleetList};
use homing_api::peers::Path;
use homing_api::{ApiError, Code, Plan, Schema};
use homing_control::problem::fleet as problem;
use homing_core::Command;
use homing_core::io::{FleetCommand, FleetView, Roster, RosterEntry};
use homing_fleet::monitor::Monitor;
use homing_fleet::{Admin, Keyring, losses, roster, select, services, update, view};
use homing_os::clock;
use homing_transport::paths;
use homing_types::fleet::{FleetId, Invitation, Ledger, Notice};
use homing_types::{NodeId, RelayRef};
use tracing::warn;

use crate::node::Node;

/// How long to wait for another node to confirm a join or a change.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest and the longest time between two looks for changes that are held back.
const HELD_BACK_PAUSE: Duration = Duration::from_secs(1);
const HELD_BACK_RETRY: Duration = Duration::from_secs(30);

homing_fleet::implement_daemon!(Node);

impl Node {
    /// Returns the operations that sign with the fleet keys in this node's home.
    #[must_use]
    pub fn fleet_admin(&self) -> Admin<'_> {
        let public = self.shared.pointers.servers.relays.clone();
        Admin::new(Keyring::of(self.home()), Some(self)).with_public_relays(public).online()
    }

    /// Lists the fleets that this agent has joined or administers.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn fleets(
        &self,
        query: &homing_api::documents::FleetQuery,
    ) -> Result<FleetList, ApiError> {
        let mut fleets = Vec::new();
        for fleet in self.fleet_monitor().refresh().await? {
            let members = if query.brief {
                0
            } else {
                self.roster(&fleet).await.map_or(0, |roster| roster.len())
            };
            fleets.push(view::fleet(&fleet, &Keyring::of(self.home()), members));
        }
        Ok(FleetList { schema: Schema::new(), fleets })
    }

    /// Creates a fleet with this agent as its first member.
    pub async fn create_fleet(&self, request: &CreateFleet) -> Result<JoinedFleet, ApiError> {
        let created = self.fleet_admin().create(request, true, false).await?;
        if request.apply.dry_run { Ok(created) } else { self.with_openings(created).await }
    }

    /// Lists the members that this agent and its neighbours know.
    pub async fn fleet_members(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        let FleetView { ledger, peers, administered, .. } = self.fleet(fleet).await?;
        if peers == 0 && !administered {
            // Without the ledger, a refused agent would take itself for the only member.
            self.check_admission(&ledger, |_| true)?;
        }
        let (roster, complete) = roster::all(&self.shared.agent, ledger.id()).await?;
        let mut paths = BTreeMap::new();
        for peer in self.views().await? {
            let best = paths::best(&peer, &self.shared.transport);
            paths.extend(best.link.map(|_| (peer.node_id, best.path)));
        }
        let describe = |entry: &RosterEntry| {
            self.member(&ledger, entry, paths.remove(&entry.membership.node_id()))
        };
        let mut members: Vec<FleetMember> = roster.iter().map(describe).collect();
        members.sort_by(|a, b| a.membership.name.cmp(&b.membership.name));
        Ok(FleetMembers { schema: Schema::new(), fleet: ledger.name().clone(), members, complete })
    }

    /// Lists the members' signed memberships, and the confirmations that they do not use yet.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet.
    pub async fn fleet_memberships(
        &self,
        fleet: Option<&str>,
    ) -> Result<FleetMemberships, ApiError> {
        let id = self.fleet(fleet).await?.ledger.id();
        let (entries, complete) = roster::all(&self.shared.agent, id).await?;
        Ok(roster::encode(&entries, complete))
    }

    /// Publishes the rotations and dismissals that wait for the fleet, until the agent stops.
    pub(crate) async fn publish_held_back(self) {
        let mut activity = self.shared.dialer.fleet_activity.subscribe();
        let mut had_news = true;
        loop {
            if had_news {
                tokio::time::sleep(HELD_BACK_PAUSE).await;
            }
            activity.mark_unchanged();
            let admin = self.fleet_admin();
            if let Err(error) = admin.publish_held_back().await {
                warn!(%error, "cannot publish the stored fleet changes");
                tokio::time::sleep(HELD_BACK_RETRY).await;
            }
            for note in admin.take_delivery().notes {
                warn!("{note}");
            }
            had_news = clock::news_or_beat(&mut activity, HELD_BACK_RETRY).await;
        }
    }

    /// Lists the services that members offer, in one fleet or in all of this agent's.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet, or in none.
    pub async fn fleet_services(&self, fleet: Option<&str>) -> Result<FleetServices, ApiError> {
        let mut fleets = self.fleet_monitor().refresh().await?;
        if fleet.is_some() || fleets.is_empty() {
            fleets = vec![select(fleets, |fleet| &fleet.ledger, fleet)?];
        }
        let (mut all, mut complete) = (Vec::new(), true);
        for FleetView { ledger, .. } in fleets {
            let (roster, is_whole) = roster::all(&self.shared.agent, ledger.id()).await?;
            let paused = self.shared.dialer.paused_replicas();
            all.extend(services::of_roster(ledger.name(), &roster, self.node_id(), &paused));
            complete &= is_whole;
        }
        Ok(FleetServices { schema: Schema::new(), services: all, complete })
    }

    /// Exports everything that this agent's fleets have signed.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn export_fleets(&self) -> Result<FleetLedgers, ApiError> {
        let fleets = self.fleet_monitor().refresh().await?;
        let uses = fleets.iter().flat_map(|fleet| &fleet.uses);
        Ok(FleetLedgers {
            schema: Schema::new(),
            updates: fleets.iter().map(|fleet| update::encode(fleet.ledger.notices())).collect(),
            uses: uses.map(|(invitation, count)| (invitation.to_string(), *count)).collect(),
        })
    }

    /// Lists the removals, policy and members that publishing an update would undo.
    ///
    /// # Errors
    /// As [`Node::apply_fleet_update`], except for `would_undo`.
    pub async fn check_fleet_update(&self, request: &CheckUpdate) -> Result<FleetLosses, ApiError> {
        losses::of_update(&self.shared.agent, &update::ledger(&request.update)?).await
    }

    /// Publishes signed changes, and waits briefly for another node to confirm them.
    pub async fn apply_fleet_update(&self, request: &ApplyUpdate) -> Result<FleetChange, ApiError> {
        let ledger = update::ledger(&request.update)?;
        let losses = losses::of_update(&self.shared.agent, &ledger).await?;
        let held = self.fleet(Some(&ledger.id().to_string())).await.ok().map(|it| it.ledger);
        let mut plan = Plan::on(&held.as_ref().map(|held| held.digest().0));
        let is_news = |notice: &Notice| held.as_ref().is_none_or(|it| !it.contains(notice.id()));
        if ledger.notices().any(is_news) || !losses.descriptions.is_empty() {
            plan.change(format!("publish changes to fleet {}", ledger.name()));
        }
        plan.undoes.clone_from(&losses.descriptions);
        let goes_ahead = plan.goes_ahead(&request.apply).map_err(|error| match error.code {
            Code::WouldUndo => problem::would_undo(ledger.name(), &losses, false),
            _ => error,
        })?;
        if !goes_ahead {
            let change = view::change(held.as_ref().unwrap_or(&ledger));
            return Ok(FleetChange { changed: plan.changed, plan: Some(plan), ..change });
        }

        let keyring = Keyring::of(self.home());
        if let Some(show) = keyring.show_key(self.now().wall, &ledger, self.node_id()) {
            self.done(ledger.name().as_str(), show).await?;
        }
        let publish = Command::Fleet(FleetCommand::Publish(ledger.notices().cloned().collect()));
        let earlier = self.query(|agent| agent.unaware_relays()).await?;
        let published = self.done(ledger.name().as_str(), publish).await;
        let changed = published.map_err(|error| problem::of_update(ledger.name(), error))?.changed;
        let mut confirmations = update::decode(&request.update)?;
        confirmations.retain(|it| it.invitation().and_then(Invitation::confirmed).is_some());
        if !confirmations.is_empty() {
            self.done("the fleet", Command::Fleet(FleetCommand::Confirm(confirmations))).await?;
        }
        self.wait_for_new_relays(&earlier).await?;
        // Without a relay, an idle member links to a stand-in only now.
        let is_alone = |fleet: &FleetView| {
            fleet.peers == 0 && fleet.stand_ins.iter().all(|(node, _)| *node == self.node_id())
        };
        let is_settled = |fleet: &FleetView| fleet.synced > 0 || is_alone(fleet);
        let fleet = self.wait_for_fleet(ledger.id(), SYNC_TIMEOUT, &is_settled).await?;
        let confirmed_by = fleet.synced as u64;

        // A notice that this agent lacks may be one that a later one has made void.
        if !changed {
            plan = Plan { basis: plan.basis, ..Plan::default() };
        }
        plan.note_unforeseen(changed, "publish changes");
        let change = view::change(&fleet.ledger);
        Ok(FleetChange { changed, published: true, confirmed_by, plan: Some(plan), ..change })
    }

    pub(crate) fn fleet_monitor(&self) -> Monitor {
        let (dialer, events) = (self.shared.dialer.clone(), self.shared.events.clone());
        Monitor { dialer, home: self.home().clone(), events }
    }

    pub(super) async fn fleet(&self, wanted: Option<&str>) -> Result<FleetView, ApiError> {
        select(self.fleet_monitor().refresh().await?, |fleet| &fleet.ledger, wanted)
    }

    /// Waits briefly until the newly listed relays have their ledger, except the `earlier` ones.
    async fn wait_for_new_relays(&self, earlier: &[RelayRef]) -> Result<(), ApiError> {
        let deadline = self.now().mono.after(SYNC_TIMEOUT);
        loop {
            let unaware = self.query(|agent| agent.unaware_relays()).await?;
            if unaware.iter().all(|relay| earlier.contains(relay)) || self.now().mono >= deadline {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the fleet once `done` holds or the timeout has passed.
    pub(super) async fn wait_for_fleet(
        &self,
        id: FleetId,
        timeout: Duration,
        done: &(dyn Fn(&FleetView) -> bool + Sync),
    ) -> Result<FleetView, ApiError> {
        let deadline = self.now().mono.after(timeout);
        loop {
            let fleet = self.fleet(Some(&id.to_string())).await?;
            if done(&fleet) || self.now().mono >= deadline {
                return Ok(fleet);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn roster(&self, fleet: &FleetView) -> Result<Vec<RosterEntry>, ApiError> {
        Ok(roster::all(&self.shared.agent, fleet.ledger.id()).await?.0)
    }

    pub(super) async fn roster_page(
        &self,
        fleet: FleetId,
        after: Option<NodeId>,
    ) -> Result<Roster, ApiError> {
        roster::page(&self.shared.agent, fleet, after).await
    }

    pub(super) fn member(
        &self,
        ledger: &Ledger,
        entry: &RosterEntry,
        path: Option<Path>,
    ) -> FleetMember {
        let is_self = entry.membership.node_id() == self.node_id();
        FleetMember { is_self, path, ..view::member(ledger, entry) }
    }
}
