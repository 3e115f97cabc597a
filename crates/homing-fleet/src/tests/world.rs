//! A relay, its members and the signer's clock, in memory. Each test thread has one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use homing_core::fleets::wire::FleetMessage;
use homing_core::fleets::{Fleets, FleetsOutput, Need, PeerInfo};
use homing_core::io::{FleetView, RequestId, RosterEntry};
use homing_core::message::LookupKey;
use homing_types::fleet::{FleetId, Ledger, Token};
use homing_types::{IdentityKey, Mono, Name, NodeId, Now, Wall, cbor};

use crate::desk::server;
use crate::desk::wire::{Reply, Request};
use crate::late_join::{self, Outcome};

/// The number of the relay's host.
pub(crate) const RELAY: u32 = 0;

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
    /// How many relays have been lost with their keys.
    static LOST_RELAYS: Cell<u32> = const { Cell::new(0) };
}

pub(crate) struct World {
    pub(crate) now: Now,
    /// How far the signer's clock is ahead.
    pub(crate) signer_lead: Duration,
    hosts: BTreeMap<u32, Host>,
}

#[derive(Default)]
struct Host {
    disk: BTreeMap<Vec<u8>, Vec<u8>>,
    stored_since: Option<Wall>,
    running: Option<Fleets>,
}

/// Gives this thread a new world, with a relay that runs.
pub(crate) fn create() {
    let now = Now { mono: Mono::default(), wall: Wall(1_800_000_000_000) };
    WORLD.set(Some(World { now, signer_lead: Duration::ZERO, hosts: BTreeMap::new() }));
    with(|world| world.start(RELAY, None));
}

pub(crate) fn with<T>(act: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| act(world.as_mut().expect("the test has created a world")))
}

/// Reads the signer's clock, if this thread has a world.
pub(crate) fn signer_time() -> Option<Wall> {
    WORLD.with_borrow(|world| world.as_ref().map(|it| it.now.wall.after(it.signer_lead)))
}

/// Answers a request to the relay's desk, if this thread has a world.
pub(crate) fn post(request: &[u8]) -> Option<Result<Vec<u8>, String>> {
    WORLD.with_borrow_mut(|world| {
        let world = world.as_mut()?;
        if !world.is_running(RELAY) {
            return Some(Err("its port is closed".to_owned()));
        }
        let (Ok(reply) | Err(reply)) = world.answer(Request::parse(request).unwrap());
        Some(Ok(cbor::encode(&reply)))
    })
}

pub(crate) fn key(host: u32) -> IdentityKey {
    let mut seed = [7; 32];
    seed[..4].copy_from_slice(&host.to_be_bytes());
    if host == RELAY {
        seed[4..8].copy_from_slice(&LOST_RELAYS.get().to_be_bytes());
    }
    IdentityKey::from_seed(seed)
}

impl World {
    pub(crate) fn is_running(&self, host: u32) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.running.is_some())
    }

    fn fleets(&mut self, host: u32) -> &mut Fleets {
        self.hosts.get_mut(&host).and_then(|host| host.running.as_mut()).expect("it runs")
    }

    /// Starts a host from its disk. Like a daemon, it uses its boot line before any link is up.
    pub(crate) fn start(&mut self, host: u32, boot_line: Option<(&Token, Option<Name>)>) {
        self.stop(host);
        let now = self.now;
        let entry = self.hosts.entry(host).or_default();
        let mut fleets = Fleets::new(now, key(host), host == RELAY, String::new());
        fleets.set_stored_since(*entry.stored_since.get_or_insert(now.wall));
        fleets.restore(now, &entry.disk);
        fleets.handle_wakeup(now);
        if let Some((token, name)) = boot_line {
            // A member starts whatever has become of its token.
            let _ = fleets.join(now, token, name, false);
        }
        entry.running = Some(fleets);
        for other in self.neighbours(host) {
            for (side, peer) in [(host, other), (other, host)] {
                let is_relay = peer == RELAY;
                let info = PeerInfo { seed: is_relay, public: is_relay, software: None };
                self.fleets(side).handle_peer_up(key(peer).node_id(), info);
            }
        }
        self.settle();
    }

    pub(crate) fn stop(&mut self, host: u32) {
        if self.hosts.get_mut(&host).and_then(|host| host.running.take()).is_some() {
            let now = self.now;
            for other in self.neighbours(host) {
                self.fleets(other).handle_peer_down(now, key(host).node_id());
            }
            self.settle();
        }
    }

    /// Stops a host, and leaves it nothing but its key.
    pub(crate) fn wipe(&mut self, host: u32) {
        self.stop(host);
        self.hosts.remove(&host);
    }

    /// Starts the relay with an empty disk, and with its key only if there is a backup.
    pub(crate) fn rebuild_relay(&mut self, has_backup: bool) {
        self.wipe(RELAY);
        self.pass(Duration::from_secs(5));
        LOST_RELAYS.set(LOST_RELAYS.get() + u32::from(!has_backup));
        self.start(RELAY, None);
    }

    /// Returns whether a host says, or has been told, that the relay may lack members.
    pub(crate) fn is_incomplete(&mut self, host: u32, fleet: FleetId) -> bool {
        self.fleets(host).is_incomplete(fleet)
    }

    /// Has a host look up a name, as every command does.
    pub(crate) fn resolve(&mut self, host: u32, name: &str) -> Option<NodeId> {
        let (now, key) = (self.now, LookupKey::Name(name.parse().unwrap()));
        self.fleets(host).find(now, RequestId(1), None, &key, Need::Answer);
        self.settle();
        self.fleets(host).resolve(now, None, &key).unwrap()
    }

    /// Returns a host's entry in the relay's list of members.
    pub(crate) fn listing(&mut self, fleet: FleetId, host: u32) -> Option<RosterEntry> {
        let (now, id) = (self.now, key(host).node_id());
        let all = self.fleets(RELAY).known_members(now, fleet, NodeId([0; 32]), usize::MAX);
        all.into_iter().find(|entry| entry.membership.node_id() == id)
    }

    /// Gives a running host a token, as a watched file does.
    pub(crate) fn join(&mut self, host: u32, token: &Token) {
        let now = self.now;
        let _ = self.fleets(host).join(now, token, None, false);
        self.settle();
    }

    /// Undoes a join with an expired token that the fleet has not taken up, as a daemon does.
    pub(crate) fn undo_late_join(&mut self, host: u32) {
        let Some(view) = self.view(host) else { return };
        if late_join::outcome(&view, true) == Outcome::Undone {
            self.fleets(host).leave(view.ledger.id());
            self.settle();
        }
    }

    /// Lets time pass, and has every node do a round of its regular work.
    pub(crate) fn pass(&mut self, time: Duration) {
        self.now.wall = self.now.wall.after(time);
        self.now.mono = self.now.mono.after(time);
        let now = self.now;
        // Members renew first. They would have done so all along.
        for host in self.running().into_iter().rev() {
            self.fleets(host).handle_wakeup(now);
            self.settle();
        }
    }

    pub(crate) fn view(&mut self, host: u32) -> Option<FleetView> {
        let now = self.now;
        self.fleets(host).views(now).pop()
    }

    pub(crate) fn relay_ledger(&mut self, fleet: FleetId) -> Ledger {
        self.fleets(RELAY).ledger(fleet).unwrap().clone()
    }

    /// Returns whether both a member and the relay take its membership for valid.
    pub(crate) fn is_member(&mut self, host: u32) -> bool {
        let now = self.now;
        let is_known = !self.fleets(RELAY).memberships(now, key(host).node_id()).is_empty();
        is_known && self.view(host).is_some_and(|view| view.validity == Some(Ok(())))
    }

    fn running(&self) -> Vec<u32> {
        self.hosts.keys().copied().filter(|host| self.is_running(*host)).collect()
    }

    fn neighbours(&self, host: u32) -> Vec<u32> {
        let mut running = self.running();
        running.retain(|other| (*other == RELAY) != (host == RELAY));
        running
    }

    /// Delivers messages until there are none.
    fn settle(&mut self) {
        let numbers: BTreeMap<NodeId, u32> =
            self.running().into_iter().map(|host| (key(host).node_id(), host)).collect();
        for _ in 0..1_000 {
            let mut messages = Vec::new();
            for (id, number) in &numbers {
                let Host { disk, running, .. } = self.hosts.get_mut(number).unwrap();
                while let Some(output) = running.as_mut().unwrap().poll_output() {
                    match output {
                        FleetsOutput::Persist(write) => write.apply(disk),
                        FleetsOutput::Send(to, message) => messages.push((*id, to, message)),
                        _ => {}
                    }
                }
            }
            if messages.is_empty() {
                return;
            }
            let now = self.now;
            for (from, to, message) in messages.into_iter().filter(|it| numbers.contains_key(&it.1))
            {
                let message = FleetMessage::decode(&message.encode()).unwrap();
                self.fleets(numbers[&to]).handle_message(now, from, message);
            }
        }
        panic!("the nodes never stop talking");
    }

    fn answer(&mut self, request: Request) -> Result<Reply, Reply> {
        let now = self.now;
        let credential = match &request {
            Request::Confirmers => {
                return Ok(Reply::Confirmers(self.fleets(RELAY).confirmers().collect()));
            }
            Request::Sync { credential, .. }
            | Request::Members(credential, _)
            | Request::Complete(credential, _) => credential,
        };
        let proof = server::proof(now.wall, credential)?;
        let may_be_new = matches!(&request, Request::Sync { notices, .. } if !notices.is_empty());
        let known = server::authority(self.fleets(RELAY), proof.fleet)
            .or_else(|| may_be_new.then(Vec::new));
        let fleet = server::admit(&proof, credential, known)?;
        Ok(match request {
            Request::Sync { have, notices, .. } => {
                let (notices, confirmations) = server::published(fleet, &notices);
                self.fleets(RELAY).pass_on(now, notices);
                self.fleets(RELAY).confirm(now, confirmations);
                self.settle();
                server::state(self.fleets(RELAY), fleet, &have)
            }
            Request::Complete(_, have) => {
                self.fleets(RELAY).declare_complete(now, fleet);
                self.settle();
                server::state(self.fleets(RELAY), fleet, &have)
            }
            Request::Members(_, after) => server::members(now, self.fleets(RELAY), fleet, after),
            Request::Confirmers => unreachable!("it needs no credential"),
        })
    }
}
