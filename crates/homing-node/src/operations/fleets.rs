//! Joins, leaves and lists fleets. Operations that sign are on [`Node::fleet_admin`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use homing_api::agent::Done;
use homing_api::documents::{ApplyUpdate, FleetMember, FleetMembers, JoinFleet, JoinedFleet};
use homing_api::fleet_admin::{CheckUpdate, FleetLosses};
use homing_api::fleet_services::FleetServices;
use homing_api::fleet_upkeep::FleetMemberships;
use homing_api::fleets::{CreateFleet, Fleet, FleetChange, FleetLedgers, FleetList, LeaveFleet};
use homing_api::peers::Path;
use homing_api::{ApiError, Schema};
use homing_control::problem::fleet as problem;
use homing_core::Command;
use homing_core::io::{FleetCommand, FleetView, Roster, RosterEntry};
use homing_fleet::fleet_pass::refusal;
use homing_fleet::monitor::Monitor;
use homing_fleet::oidc::limits::SHORT_WAIT;
use homing_fleet::oidc::workload::Workload;
use homing_fleet::startup::{Credential, Join};
use homing_fleet::{Admin, Keyring, losses, roster, select, services, startup, update, view};
use homing_home::identity_file;
use homing_os::clock;
use homing_transport::paths;
use homing_types::fleet::{FleetError, FleetId, Invitation, Ledger, short_key};
use homing_types::{NodeId, RelayRef};
use tracing::warn;

use crate::node::Node;

/// How long to wait for another node to confirm a join or a change.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the agent that counts an invitation's uses.
const COUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a join waits to hear whether its name is taken.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it waits for a running signer to confirm the new member.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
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
    pub async fn fleets(&self) -> Result<FleetList, ApiError> {
        let mut fleets = Vec::new();
        for fleet in self.fleet_monitor().refresh().await? {
            let members = self.roster(&fleet).await.map_or(0, |roster| roster.len());
            fleets.push(view::fleet(&fleet, &Keyring::of(self.home()), members));
        }
        Ok(FleetList { schema: Schema::new(), fleets })
    }

    /// Creates a fleet with this agent as its first member.
    pub async fn create_fleet(&self, request: &CreateFleet) -> Result<JoinedFleet, ApiError> {
        self.with_openings(self.fleet_admin().create(request, true).await?).await
    }

    /// Joins a fleet, and says what that opens.
    pub async fn join_fleet(&self, request: &JoinFleet) -> Result<JoinedFleet, ApiError> {
        self.with_openings(self.join_and_wait(request).await?).await
    }

    /// Joins a fleet, and waits briefly for its latest policy and revocations. Given the
    /// ID of the invitation that the node joined with at its start, it only waits.
    async fn join_and_wait(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
        let mut first = self.shared.first_join.get().into_iter().flatten();
        let first = first.find(|join| join.invitation.to_string() == request.token).cloned();
        let is_start = first.is_some();
        let Join { fleet: id, route, invitation } = match first {
            Some(join) => {
                self.limit_offer(join.fleet, request.offer.as_deref()).await?;
                join
            }
            None => match self.join_by_token(request).await? {
                ControlFlow::Continue(join) => join,
                ControlFlow::Break(kept) => return Ok(kept),
            },
        };
        let has_route = !(route.relays.is_empty() && route.peers.is_empty());
        let is_counted = |f: &FleetView| !matches!(f.validity, Some(Err(FleetError::Uncounted)));
        self.wait_for_fleet(id, COUNT_TIMEOUT, &is_counted).await?;
        let is_settled = |f: &FleetView| {
            let is_alone = f.peers == 0 && (f.administered || !has_route);
            // A membership that the fleet refuses may give way to one that it still holds.
            // An invitation that has expired may have been extended.
            let has_failed = f.peers == 0
                && !matches!(f.validity, Some(Ok(()) | Err(FleetError::InvitationExpired { .. })));
            f.synced > 0 || is_alone || has_failed
        };
        let fleet = self.wait_for_fleet(id, SYNC_TIMEOUT, &is_settled).await?;
        if let Some(Err(error)) = fleet.validity.as_ref().filter(|_| !view::is_waiting(&fleet)) {
            return Err(problem::of_membership(self.node_id(), fleet.ledger.name(), error));
        }
        if fleet.peers == 0 {
            // A relay for one fleet keeps its ledger from those it refuses, and only says why. While
            // the agent runs, a refusal can be left over from another token.
            let is_current = |cause: &&str| is_start || cause.contains(&short_key(&invitation));
            self.check_admission(&fleet.ledger, is_current)?;
        }
        self.hear_of_name(&fleet).await;

        // The answer shows whether anybody can confirm this member now.
        let has_heard = |fleet: &FleetView| fleet.synced == 0 || !view::needs_signer(fleet);
        let fleet = self.wait_for_fleet(id, CONFIRMATION_TIMEOUT, &has_heard).await?;

        // Fetching the roster at every join would cost a large fleet quadratic traffic.
        Ok(view::fleet(&fleet, &Keyring::of(self.home()), 1))
    }

    /// Fails if a relay of the fleet has turned this agent away, for a cause that `is_current`.
    fn check_admission(
        &self,
        ledger: &Ledger,
        is_current: impl Fn(&&str) -> bool,
    ) -> Result<(), ApiError> {
        let relays = self.shared.transport.relays();
        let denials = relays.iter().filter_map(|relay| relay.error.as_deref());
        let cause = denials.filter_map(|text| refusal(text, ledger.id())).find(is_current);
        cause.map_or(Ok(()), |cause| Err(problem::refused_by_relay(ledger.name(), cause)))
    }

    /// Waits until the fleet has had its chance to say that another member holds this agent's
    /// name. The ledgers can agree before that, but a link keeps its order, so the answer to any
    /// later question will do. The empty end of the roster is the cheapest.
    async fn hear_of_name(&self, fleet: &FleetView) {
        if fleet.synced > 0 && fleet.name_holder == Some(self.node_id()) {
            let question = self.roster_page(fleet.ledger.id(), Some(NodeId([0xff; 32])));
            let _ = tokio::time::timeout(NAME_TIMEOUT, question).await;
        }
    }

    /// Breaks with the fleet if a join code is older than the membership.
    async fn join_by_token(
        &self,
        request: &JoinFleet,
    ) -> Result<ControlFlow<Fleet, Join>, ApiError> {
        let ephemeral = request.ephemeral || self.shared.config.ephemeral;
        let credential = Credential::parse(&request.token)?;
        self.limit_offer(credential.ledger().id(), request.offer.as_deref()).await?;
        let token = match credential {
            Credential::Token(token) => *token,
            Credential::Code(application) => {
                let id = application.code.ledger().id().to_string();
                let key =
                    identity_file::load(&self.home().identity()).map_err(|e| ApiError::from(&e))?;
                let (held, name) =
                    (self.fleet(Some(&id)).await.ok(), self.shared.config.name.as_ref());
                let workload = Workload { application: &application, key: &key, name, ephemeral };
                match workload.token(held.as_ref(), SHORT_WAIT).await? {
                    Some(token) => token,
                    None => {
                        let kept = self.fleet(Some(&id)).await?;
                        return Ok(ControlFlow::Break(view::fleet(
                            &kept,
                            &Keyring::of(self.home()),
                            1,
                        )));
                    }
                }
            }
        };
        if let Ok(held) = self.fleet(Some(&token.ledger().id().to_string())).await {
            // The agent may have been readmitted while it was stopped.
            let is_current = |f: &FleetView| match f.validity {
                Some(Err(FleetError::Removed { .. } | FleetError::Reassigned { .. })) => {
                    f.synced > 0
                }
                _ => true,
            };
            self.wait_for_fleet(held.ledger.id(), SYNC_TIMEOUT, &is_current).await?;
        }
        startup::join(&self.shared.agent, self.home(), &token, ephemeral)
            .await
            .map(ControlFlow::Continue)
    }

    /// Leaves a fleet and closes the streams that depend on it.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet.
    pub async fn leave_fleet(&self, request: &LeaveFleet) -> Result<Done, ApiError> {
        let id = match self.fleet(request.fleet.as_deref()).await {
            Ok(fleet) => fleet.ledger.id(),
            Err(error) => self.withheld_fleet(request.fleet.as_deref()).await?.ok_or(error)?,
        };
        let done = self.done("the fleet", Command::Fleet(FleetCommand::Leave(id))).await?;
        startup::mark_left(self.home(), id)?;
        self.fleet_monitor().refresh().await?;
        Ok(done)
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
        if !request.force && !losses.descriptions.is_empty() {
            return Err(problem::would_undo(ledger.name(), &losses, false));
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
        Ok(FleetChange { changed, published: true, confirmed_by, ..view::change(&fleet.ledger) })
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
    async fn wait_for_fleet(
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
