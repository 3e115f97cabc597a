//! Members that stay away, the content that they leave behind, and relays that are lost meanwhile.

use homing_api::fleet_relays::AddFleetRelay;

use super::shelves::Shelves;
use super::*;

/// Publishes on the first day, and stops for good.
const TRAINER: u32 = u32::MAX;
/// Keeps the trainer's reference. It is switched on and off, but never loses its disk.
const KEEPER: u32 = TRAINER - 1;
/// Meets nobody, loses its disk on the first day, and returns on the last.
const SLEEPER: u32 = TRAINER - 2;
/// The first of the guests, each of which looks at the fleet once.
const GUEST: u32 = 1 << 31;
const MODEL: &[u8] = b"the last weights";

/// What is left of the first day. No action of the administrator is aimed at these hosts.
pub(super) struct Elders {
    token: Token,
    shelves: Shelves,
    guests: u32,
}

fn start(host: u32, name: &str, token: &Token) {
    world::with(|world| world.start(host, Some((token, name.parse().ok()))));
}

fn is_running(host: u32) -> bool {
    world::with(|world| world.is_running(host))
}

impl History {
    async fn token_for(&self, tag: &str, lifetime_s: Option<u64>) -> Token {
        let request =
            InviteRequest { tags: vec![tag.to_owned()], lifetime_s, ..Default::default() };
        self.laptop().invite(&request).await.unwrap().token.parse().unwrap()
    }

    fn elders(&mut self) -> &mut Elders {
        self.elders.as_mut().expect("the history has elders")
    }

    pub(super) async fn add_elders(&mut self) {
        self.audit().await;
        let token = self.token_for("elder", None).await;
        for (host, name) in [(TRAINER, "trainer"), (SLEEPER, "sleeper")] {
            start(host, name, &token);
            world::with(|world| world.wipe(host));
        }
        start(KEEPER, "keeper", &token);
        self.elders = Some(Elders {
            token,
            shelves: Shelves::publish(TRAINER, KEEPER, &[b"early weights", MODEL]),
            guests: 0,
        });
    }

    pub(super) fn switch_keeper(&mut self) {
        self.note("the keeper is switched on or off".to_owned());
        world::with(|world| {
            if world.is_running(KEEPER) { world.stop(KEEPER) } else { world.start(KEEPER, None) }
        });
    }

    /// Loses the relay's disk, and that of `host`, in a week in which the keeper and others are off.
    pub(super) async fn lose_relay(&mut self, host: u32) {
        self.audit().await;
        let has_backup = self.below(2) == 0;
        let members = self.promises.members.keys().copied().chain([KEEPER]);
        let informed: Vec<_> = members.filter(|it| *it != host && is_running(*it)).collect();
        let mut off: Vec<_> = self.hosts.keys().copied().chain([KEEPER]).collect();
        off.retain(|it| [host, KEEPER].contains(it) || self.below(4) > 0);
        self.note(format!("the relay and host {host} lose their disks; backup: {has_backup}"));
        self.note(format!("  off: {off:?}; informed: {informed:?}"));
        world::with(|world| {
            for host in &off {
                world.stop(*host);
            }
            // A membership cannot outlast every disk that it was on.
            if !informed.is_empty() {
                world.wipe(host);
            }
            world.rebuild_relay(has_backup);
        });
        self.elders().shelves.lose_relay();
        if !has_backup {
            let laptop = self.laptop();
            let relay = laptop.ledger(None).await.unwrap().relays().remove(0);
            laptop
                .add_relay(&AddFleetRelay { fleet: None, relay, no_check: true, apply: AT_ONCE })
                .await
                .unwrap();
            self.laptop().trust_relays(None, None, &AT_ONCE).await.unwrap();
        }
        world::with(|world| world.pass(DAY * 7));
        self.bring_back(off).await;
    }

    /// Starts hosts in any order. Whenever the relay calls its list complete, it has to be.
    async fn bring_back(&mut self, mut off: Vec<u32>) {
        while !off.is_empty() {
            self.ask_as_guest().await;
            let host = off.swap_remove(self.below(off.len() as u64) as usize);
            self.note(format!("host {host} returns"));
            if host == KEEPER { self.switch_keeper() } else { self.boot(host) }
        }
        world::with(|world| world.pass(Duration::from_secs(61)));
        if world::with(|world| world.is_incomplete(RELAY, self.fleet)) {
            self.note("the administrator declares the list complete".to_owned());
            self.laptop().declare_complete(None, &AT_ONCE).await.unwrap();
        }
        self.audit().await;
    }

    /// Checks that everyone who is away is known, whether the keeper runs or not.
    pub(super) async fn check_absent(&mut self) {
        let is_incomplete = world::with(|world| world.is_incomplete(RELAY, self.fleet));
        self.check(!is_incomplete, "the relay doubts its list");
        self.ask_as_guest().await;
    }

    /// Has a new member ask for the trainer's name and its model, and look up those who are away.
    async fn ask_as_guest(&mut self) {
        let Some(elders) = &mut self.elders else { return };
        elders.guests += 1;
        let guest = GUEST + elders.guests;
        start(guest, "trainer", &self.token_for("guest", Some(3_600)).await);
        if !world::with(|world| world.is_incomplete(guest, self.fleet)) {
            self.check_names(guest);
        }
        if is_running(KEEPER) {
            let bytes = self.elders().shelves.fetch(guest, KEEPER, TRAINER);
            self.check(bytes.as_deref() == Some(MODEL), &format!("the model is lost: {bytes:?}"));
        }
        world::with(|world| world.wipe(guest));
    }

    fn check_names(&self, guest: u32) {
        let elders = [(TRAINER, "trainer"), (SLEEPER, "sleeper"), (KEEPER, "keeper")];
        let mut names = BTreeMap::from(elders.map(|(host, name)| (host, name.to_owned())));
        for (host, invitations) in &self.promises.members {
            let is_revoked = invitations
                .iter()
                .chain([&self.hosts[host].invitation().key])
                .any(|it| self.promises.revoked.contains(it));
            if !is_revoked && !is_running(*host) {
                let entry = world::with(|world| world.listing(self.fleet, *host));
                self.check(
                    entry.is_some_and(|it| it.holds_name),
                    &format!("host {host} has lost its place"),
                );
                names.extend(self.promises.names.get(host).map(|name| (*host, name.to_string())));
            }
        }
        for (host, name) in names {
            let holder = world::with(|world| world.resolve(guest, &name));
            self.check(holder == Some(key(host).node_id()), &format!("{name} has lost its name"));
        }
    }

    /// Ends every history with another lost relay, 400 days, and the sleeper's first boot line.
    pub(super) async fn recall_elders(&mut self) {
        let host = self.any_host();
        self.lose_relay(host).await;
        world::with(|world| world.pass(DAY * 400));
        self.audit().await;
        start(SLEEPER, "sleeper", &self.elders().token);
        self.check(world::with(|world| world.is_member(SLEEPER)), "the sleeper is locked out");
    }
}
