//! Tests of fleets, with a relay that is not a member.

mod absences;
mod access;
mod crowds;
mod failover;
mod first_calls;
mod handshakes;
mod idle;
mod joins;
mod keys;
mod lan;
mod lifecycle;
mod link_changes;
mod messages;
mod names;
mod outages;
mod own_name;
mod peering;
mod permits;
mod relays;
mod replicas;
mod restarts;
mod slow_relay;
mod tickets;
mod years;

use homing_types::fleet::{Body, FleetError, FleetId, Invitation, KeyProof, Ledger, Token};
use homing_types::{IdentityKey, NodeId, Wall};

use super::world::*;
use crate::io::*;

const ADMIN: u8 = 8;
const DB: u8 = 1;
const WORKER: u8 = 2;

const POLICY: &str = r#"{"default": "deny", "rule": [
    {"from": "*", "to": "*", "services": ["ping", "message", "topic"]},
    {"from": "tag:worker", "to": "tag:db", "services": [5432, "http"]}]}"#;

struct Fleet {
    world: World,
    ledger: Ledger,
    signer: IdentityKey,
    settings: fn(u8, u64) -> Settings,
    runs: u8,
}

fn relayed(n: u8, run: u64) -> Settings {
    Settings { gossip: Some(GossipSettings::default()), ..member(n, run) }
}

fn lasting(invitation: &mut Invitation) {
    invitation.lasting = Some(true);
}

impl Fleet {
    fn empty(settings: fn(u8, u64) -> Settings) -> Self {
        let mut world = World::new();
        world.start(9, Settings { public: true, main: instance(9, 1, 1), ..relayed(9, 1) });
        let ledger = Ledger::new(FleetId(key(100).public()), "research".parse().unwrap());
        let mut fleet = Self { world, ledger, signer: key(100), settings, runs: 0 };
        fleet.start(ADMIN, "laptop");
        fleet.set_policy(POLICY);
        fleet
    }

    /// Starts `postgres` and `worker-1`, and returns their tokens.
    fn new(settings: fn(u8, u64) -> Settings) -> (Self, Token, Token) {
        let mut fleet = Self::empty(settings);
        let (db, worker) = (fleet.invite("db", |_| {}), fleet.invite("worker", |_| {}));
        fleet.add(DB, "postgres", &db);
        fleet.add(WORKER, "worker-1", &worker);
        (fleet, db, worker)
    }

    fn start(&mut self, n: u8, name: &str) {
        self.runs += 1;
        self.world.kill(n);
        self.world
            .start(n, Settings { name: name.parse().ok(), ..(self.settings)(n, self.runs.into()) });
    }

    fn publish(&mut self, body: Body) {
        self.ledger.sign(self.world.clock(ADMIN).wall, &self.signer, body).unwrap();
        self.administer(ADMIN);
        self.world.run_for(millis(200));
    }

    /// Does what the shell does on a machine with the fleet key, at each start and each change.
    fn administer(&mut self, n: u8) {
        let proof = KeyProof::sign(self.world.clock(n).wall, self.ledger.id(), &self.signer, id(n));
        self.command(n, FleetCommand::ShowKey(self.ledger.id(), proof)).unwrap();
        self.command(n, FleetCommand::Publish(self.ledger.notices().cloned().collect())).unwrap();
    }

    fn set_policy(&mut self, json: &str) {
        self.publish(self.ledger.next_policy(serde_json::from_str(json).unwrap()));
    }

    fn invite(&mut self, tag: &str, limit: impl FnOnce(&mut Invitation)) -> Token {
        self.runs += 1;
        let secret = key(150 + self.runs);
        let mut invitation = Invitation::new(secret.public(), Wall(WALL).after(secs(7 * 86_400)));
        invitation.tags = vec![tag.parse().unwrap()];
        limit(&mut invitation);
        self.publish(Body::Invitation(invitation));
        Token::new(&self.ledger, secret).unwrap()
    }

    fn command(&mut self, n: u8, command: FleetCommand) -> Result<Answer, Failure> {
        self.world.command(n, Command::Fleet(command))
    }

    fn join(&mut self, n: u8, token: &Token) -> Result<Answer, Failure> {
        self.command(
            n,
            FleetCommand::Join {
                token: Box::new(token.clone()),
                ephemeral: false,
                default_name: None,
            },
        )
    }

    fn add(&mut self, n: u8, name: &str, token: &Token) {
        self.start(n, name);
        self.join(n, token).unwrap();
        self.world.run_for(millis(1_200));
    }

    fn view(&self, n: u8) -> FleetView {
        self.world.agent(n).fleets(self.world.clock(n)).remove(0)
    }

    fn validity(&self, n: u8) -> Result<(), FleetError> {
        self.view(n).validity.unwrap()
    }

    fn connect(&mut self, n: u8, to: &str, service: &str) -> Result<NodeId, Failure> {
        let (peer, service) = (to.parse().unwrap(), service.parse().unwrap());
        match self.world.command(n, Command::Connect { peer, service, timeout: secs(1) })? {
            Answer::Connected { peer, .. } => Ok(peer),
            other => panic!("{other:?}"),
        }
    }

    fn authorizes(&mut self, host: u8, caller: u8, service: &str) -> bool {
        let (endpoint, service) =
            (self.world.nodes[&caller].settings.main, service.parse().unwrap());
        self.world.command(host, Command::Authorize { endpoint, service }).is_ok()
    }

    /// Opens a stream from a worker to the database, as both shells do.
    #[track_caller]
    fn open_stream(&mut self, n: u8) {
        assert_eq!(self.connect(n, "postgres.research", "5432"), Ok(id(DB)));
        assert!(self.authorizes(DB, n, "5432"));
    }

    fn has_severed(&self, n: u8, other: u8) -> bool {
        let severs =
            |output: &Output| matches!(output, Output::Sever { peer } if *peer == id(other));
        self.world.log.iter().any(|(who, output)| *who == n && severs(output))
    }

    fn set_draining(&mut self, n: u8, draining: bool) {
        self.world.command(n, Command::SetDraining(draining)).unwrap();
        self.world.run_for(millis(100));
    }

    /// Restarts the relay's node.
    fn restart_relay(&mut self) {
        self.runs += 1;
        let run = self.runs.into();
        self.world.kill(9);
        self.world
            .start(9, Settings { public: true, main: instance(9, run, 1), ..relayed(9, run) });
    }

    fn roster(&mut self, n: u8) -> Vec<RosterEntry> {
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            let answer = self.command(n, FleetCommand::Roster { fleet: self.ledger.id(), after });
            let Ok(Answer::Roster(page)) = answer else { panic!("{answer:?}") };
            entries.extend(page.entries);
            after = page.next;
            if after.is_none() {
                return entries;
            }
        }
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Failure>, text: &str) {
    let Err(Failure::Fleet(failure)) = result else { panic!("{result:?}") };
    assert!(failure.to_string().contains(text), "{failure}");
}
