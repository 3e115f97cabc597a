//! The administrator of fleets, and how it finds their ledgers and members.

use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::{Fleet, FleetList};
use homing_api::peers::AliasKind;
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_control::agent::peer_ref;
use homing_control::problem::fleet as problem;
use homing_core::io::PeerRef;
use homing_core::limits::PREFIX_DIGITS_MIN;
use homing_home::config::keys::nearest;
use homing_os::boxed;
use homing_types::fleet::Ledger;
use homing_types::{Name, NodeId, RelayRef};
use parking_lot::Mutex;

use crate::Daemon;
use crate::delivery::Delivery;
use crate::desk::client::Hearings;
use crate::keyring::Keyring;
use crate::{clock, update, view};

/// Signs changes to fleets, and publishes them if a daemon is running.
///
/// Methods that take a `fleet` accept its name or ID, or `None` if only one fleet is known. They
/// fail with `not_found` for an unknown fleet, and with `permission_denied` if they need a key that
/// the keyring lacks.
pub struct Admin<'a> {
    pub(crate) keyring: Keyring,
    pub(crate) daemon: Option<&'a dyn Daemon>,
    /// The agent's relays while no daemon is running.
    pub(crate) configured_relays: Vec<RelayRef>,
    /// The relays that have no node, and so know nothing of a fleet.
    pub(crate) public_relays: Vec<RelayRef>,
    /// The agent on this machine, which is not away just because its daemon is stopped.
    pub(crate) own_agent: Option<NodeId>,
    /// Whether it may contact the fleets' relays.
    pub(crate) is_online: bool,
    pub(crate) hearings: Mutex<Hearings>,
    pub(crate) delivery: Mutex<Delivery>,
}

impl<'a> Admin<'a> {
    /// Signs with the keys in `keyring`. Without a daemon, changes are only stored there.
    #[must_use]
    pub fn new(keyring: Keyring, daemon: Option<&'a dyn Daemon>) -> Self {
        Self {
            keyring,
            daemon,
            configured_relays: Vec::new(),
            public_relays: Vec::new(),
            own_agent: None,
            is_online: false,
            hearings: Mutex::default(),
            delivery: Mutex::default(),
        }
    }

    /// Lets it contact a fleet's relays itself: it hears from them before it signs, and publishes
    /// to them afterwards, also without a daemon.
    #[must_use]
    pub fn online(self) -> Self {
        Self { is_online: true, ..self }
    }

    /// Sets the relays that a fleet without a list gets while no daemon is running.
    #[must_use]
    pub fn with_relays(self, configured_relays: Vec<RelayRef>) -> Self {
        Self { configured_relays, ..self }
    }

    /// Names the relays that `--relay public` stands for.
    #[must_use]
    pub fn with_public_relays(self, public_relays: Vec<RelayRef>) -> Self {
        Self { public_relays, ..self }
    }

    /// Returns whether one of these relays has a node, which a public one has not.
    #[must_use]
    pub fn has_node(&self, relays: &[RelayRef]) -> bool {
        relays.iter().any(|relay| !relay.is_among(&self.public_relays))
    }

    /// Names the agent on this machine.
    #[must_use]
    pub fn with_own_agent(self, own_agent: Option<NodeId>) -> Self {
        Self { own_agent, ..self }
    }

    /// Returns the keyring.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Adds the fleets in the keyring to a daemon's list.
    pub fn list(&self, mut fleets: Vec<Fleet>) -> Result<FleetList, ApiError> {
        for ledger in self.keyring.ledgers()? {
            let stored = view::of_ledger(&ledger, &self.keyring);
            match fleets.iter_mut().find(|fleet| fleet.id == stored.id) {
                Some(fleet) => fleet.can_sign |= stored.can_sign,
                None => fleets.push(stored),
            }
        }
        fleets.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(FleetList { schema: Schema::new(), fleets })
    }

    /// Like [`Admin::list`], but does not count a key that the daemon knows to have been replaced.
    #[boxed]
    pub async fn current_list(&self, fleets: Vec<Fleet>) -> Result<FleetList, ApiError> {
        let mut list = self.list(fleets)?;
        for mut ledger in self.keyring.ledgers()? {
            let Some(theirs) = self.daemon_ledger(ledger.id()).await? else { continue };
            ledger.merge(clock::wall(), theirs.notices().cloned().collect());
            let id = ledger.id().to_string();
            let is_replaced =
                self.keyring.public_key(&ledger).is_some() && !self.keyring.can_sign(&ledger);
            for fleet in list.fleets.iter_mut().filter(|fleet| fleet.id == id) {
                fleet.can_sign &= !is_replaced;
            }
        }
        Ok(list)
    }

    /// Fails unless the keyring has a key for the fleet.
    #[boxed]
    pub async fn require_key(&self, fleet: Option<&str>) -> Result<(), ApiError> {
        self.keyring.merge(&mut self.ledger(fleet).await?)
    }

    /// Returns everything that the fleet has signed, from the keyring and the daemon or the relays.
    #[boxed]
    pub async fn ledger(&self, fleet: Option<&str>) -> Result<Ledger, ApiError> {
        let mut ledger = self.local_ledger(fleet).await?;
        if self.daemon.is_none() {
            self.refresh(&mut ledger).await;
        }
        Ok(ledger)
    }

    async fn local_ledger(&self, fleet: Option<&str>) -> Result<Ledger, ApiError> {
        select(self.ledgers().await?, |ledger| ledger, fleet).map_err(|error| {
            match (self.daemon, error.code) {
                (None, Code::NotFound) => error
                    .why("the daemon is not running, so only fleets with a local key are known")
                    .hint(format!("{HOMING} up, or create a fleet: {HOMING} fleet create NAME")),
                _ => error,
            }
        })
    }

    /// Works like [`Admin::ledger`], but a `NAME.FLEET` among `members` also selects the fleet.
    pub(crate) async fn ledger_for(
        &self,
        fleet: Option<&str>,
        members: &[String],
    ) -> Result<Ledger, ApiError> {
        let named = members.iter().find_map(|text| match peer_ref(text) {
            Ok(PeerRef::Member(name)) => Some(name.fleet),
            _ => None,
        });
        self.ledger(fleet.or(named.as_ref().map(Name::as_str))).await
    }

    pub(crate) async fn ledgers(&self) -> Result<Vec<Ledger>, ApiError> {
        let mut ledgers = self.keyring.ledgers()?;
        let Some(daemon) = self.daemon else { return Ok(ledgers) };
        for text in daemon.export_fleets().await?.updates {
            let now = clock::wall();
            let live = update::ledger(&text)?;
            match ledgers.iter_mut().find(|ledger| ledger.id() == live.id()) {
                Some(stored) => drop(stored.merge(now, live.notices().cloned().collect())),
                None => ledgers.push(live),
            }
        }
        Ok(ledgers)
    }

    /// Lists the members, as a running daemon or a relay knows them.
    #[boxed]
    pub async fn member_list(&self, fleet: Option<&str>) -> Result<FleetMembers, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let mut list =
            self.known_roster(&ledger).await?.ok_or_else(|| self.members_unknown(&ledger))?;
        list.complete &= !self.is_incomplete(ledger.name());
        Ok(list)
    }

    /// Lists the members. The list is empty unless a daemon or a relay knows them.
    pub(crate) async fn members(&self, ledger: &Ledger) -> Result<Vec<FleetMember>, ApiError> {
        Ok(self.roster(ledger).await?.members)
    }

    /// Works like [`Admin::members`], and says whether the list is complete.
    pub(crate) async fn roster(&self, ledger: &Ledger) -> Result<FleetMembers, ApiError> {
        let fleet = ledger.name().clone();
        let empty =
            FleetMembers { schema: Schema::new(), fleet, members: Vec::new(), complete: false };
        Ok(self.known_roster(ledger).await?.unwrap_or(empty))
    }

    /// Lists the members if a running daemon follows the fleet, or a relay has answered.
    pub(crate) async fn known_roster(
        &self,
        ledger: &Ledger,
    ) -> Result<Option<FleetMembers>, ApiError> {
        let mut listed = None;
        if let Some(daemon) = self.daemon {
            listed = match daemon.fleet_members(Some(&ledger.id().to_string())).await {
                Err(error) if error.code == Code::NotFound => None,
                listed => Some(listed?),
            };
        }
        if listed.as_ref().is_some_and(|listed| listed.complete) {
            return Ok(listed);
        }
        let entries = self.relay_roster(ledger).await;
        Ok(entries.map(|entries| view::members(ledger, &entries)).or(listed))
    }

    /// Finds a member by its name, alias, address, node ID or a unique prefix of the node ID.
    pub(crate) async fn find<'m>(
        &self,
        fleet: &Name,
        members: &'m [FleetMember],
        text: &str,
    ) -> Result<&'m FleetMember, ApiError> {
        let named = |name: &Name| members.iter().find(|m| m.membership.name.as_ref() == Some(name));
        let has_prefix = |id: NodeId, prefix: &Name| is_prefix(prefix.as_str(), &id.to_string());
        let found = match peer_ref(text)? {
            PeerRef::NodeId(id) => members.iter().find(|m| m.node_id == id),
            PeerRef::Address(address) => members.iter().find(|m| m.address == address),
            PeerRef::Member(name) => named(&name.member).filter(|_| name.fleet == *fleet),
            PeerRef::Name(name) => {
                let by_prefix = only(members.iter().filter(|m| has_prefix(m.node_id, &name)));
                match (by_prefix.or_else(|| named(&name)), self.alias(&name).await?) {
                    // What is signed cannot be taken back, so the alias does not win silently.
                    (Some(member), Some(id)) if member.node_id != id => {
                        let message = format!("{name} is both a member and another agent's alias");
                        return Err(ApiError::new(Code::AmbiguousName, message)
                            .hint(format!("use {name}.{fleet} or a node ID")));
                    }
                    (member, id) => member.or(members.iter().find(|m| Some(m.node_id) == id)),
                }
            }
        };

        // A member that is missing from a partial list may still exist, so that is not `not_found`.
        if found.is_none() && self.is_incomplete(fleet) {
            return Err(problem::incomplete(&format!("whether fleet {fleet} has {text}")));
        }
        if found.is_none() && self.is_cut_off(fleet).await {
            return Err(problem::members_unknown(fleet, self.daemon.is_some())
                .hint("retry when a relay answers; a full node ID always works"));
        }

        found.ok_or_else(|| {
            let error =
                ApiError::new(Code::NotFound, format!("fleet {fleet} has no known member {text}"));
            let names = members.iter().filter_map(|m| m.membership.name.as_ref());
            let similar = nearest(text, names.map(Name::as_str));
            let similar = similar.map_or_default(|name| format!("did you mean {name}? "));
            let is_heard = self.hearings.lock().values().any(|it| !it.desks.is_empty());
            if self.daemon.is_none() && !is_heard {
                return error
                    .why("neither a daemon nor a relay has answered, so names cannot be looked up")
                    .hint(format!("use the full node ID, or start the daemon: {HOMING} up"));
            }
            error
                .why("it has not joined, was renamed or removed, has expired, or its relay is unreachable")
                .hint(format!(
                    "{similar}{HOMING} fleet members {fleet}; a full node ID always works"
                ))
        })
    }

    /// Returns whether the relays were asked in vain, and no daemon has the whole list either.
    async fn is_cut_off(&self, fleet: &Name) -> bool {
        let is_unheard = self.hearings.lock().values().any(|it| !it.silences.is_empty());
        match self.daemon.filter(|_| is_unheard) {
            Some(daemon) => {
                !daemon.fleet_members(Some(fleet.as_str())).await.is_ok_and(|it| it.complete)
            }
            None => is_unheard,
        }
    }

    /// Returns the agent that has this alias in the running daemon.
    async fn alias(&self, name: &Name) -> Result<Option<NodeId>, ApiError> {
        let Some(daemon) = self.daemon else { return Ok(None) };
        let mut names = daemon.aliases().await?.names.into_iter();
        let found = names.find(|entry| entry.kind == AliasKind::Alias && entry.name == *name);
        Ok(found.map(|entry| entry.peer.node_id))
    }
}

/// Picks the fleet specified by `wanted`, or the only one.
pub fn select<T>(
    fleets: Vec<T>,
    ledger_of: fn(&T) -> &Ledger,
    wanted: Option<&str>,
) -> Result<T, ApiError> {
    let label = |ledger: &Ledger| format!("{} ({})", ledger.name(), ledger.id().fmt_short());
    let known = fleets.iter().map(|fleet| label(ledger_of(fleet))).collect::<Vec<_>>().join(", ");
    let wanted = wanted.map(|text| text.trim().to_ascii_lowercase());
    let mut matching = fleets.into_iter().filter(|fleet| {
        let (name, id) = (ledger_of(fleet).name(), ledger_of(fleet).id().to_string());
        wanted.as_deref().is_none_or(|text| name.as_str() == text || is_prefix(text, &id))
    });
    match (matching.next(), matching.next()) {
        (Some(fleet), None) => Ok(fleet),
        (Some(_), Some(_)) => {
            Err(ApiError::new(Code::Usage, "this agent knows more than one fleet")
                .why(known)
                .hint("select one by name or ID with --fleet"))
        }
        (None, _) if known.is_empty() => Err(problem::unknown(wanted.as_deref())),
        (None, _) => Err(problem::unknown(wanted.as_deref()).why(format!("known fleets: {known}"))),
    }
}

/// Checks that a fleet named by a token, a file or an argument is also the `wanted` one.
///
/// # Errors
/// `usage` if `wanted` is the name or ID of another fleet.
pub fn expect_fleet(ledger: &Ledger, wanted: Option<&str>) -> Result<(), ApiError> {
    let Some(wanted) = wanted else { return Ok(()) };
    select(vec![ledger], |ledger| *ledger, Some(wanted)).map(drop).map_err(|_| {
        let name = ledger.name();
        ApiError::new(Code::Usage, format!("the argument is for fleet {name}, not {wanted}"))
            .hint("correct the argument, or omit --fleet")
    })
}

/// Returns whether `text` is a long enough prefix of a hexadecimal ID.
pub(crate) fn is_prefix(text: &str, id: &str) -> bool {
    text.len() >= PREFIX_DIGITS_MIN && id.starts_with(text)
}

/// Returns the item of an iterator that has exactly one.
pub(crate) fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
