//! One light client: the real core, and the loop that performs its outputs.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::Result;
use futures_util::future::BoxFuture;
use homing_core::io::{
    DhtSettings, DialError, DialTarget, EndpointFacts, Event, FleetCommand, GossipSettings,
    RequestId, Settings, Stored, TokenRelays,
};
use homing_core::{Agent, Command, Input, Output};
use homing_types::limits::RECORD_LIFETIME_MAX;
use homing_types::{IdentityKey, InstanceId, Mono, Now, Wall};
use iroh::SecretKey;
use tokio::time::{sleep, sleep_until, timeout};

use super::Crowd;
use super::links::Links;
use super::relay::Doors;

/// The pause after a failed attempt to connect, to which a share of the spread is added.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(750);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Member {
    crowd: Arc<Crowd>,
    agent: Box<Agent>,
    began: Instant,
    front: SecretKey,
    main: SecretKey,
    links: Links,
    doors: Option<Doors>,
    /// How many members share the relay, as the core has last said.
    relay_crowd: u32,
    is_linked: bool,
}

impl Member {
    pub fn new(crowd: Arc<Crowd>, number: u32) -> Self {
        let front = SecretKey::generate();
        let main = SecretKey::generate();
        let token = &crowd.token;
        let settings = Settings {
            name: Some(format!("client{number}").parse().expect("a label")),
            instance: InstanceId(*front.public().as_bytes()),
            main: InstanceId(*main.public().as_bytes()),
            relays: Vec::new(),
            token_relays: [(token.ledger().id(), TokenRelays::of(token))].into(),
            own_relay: None,
            peers: Vec::new(),
            public: false,
            services: Vec::new(),
            software: "homing-bench".into(),
            record_lifetime: RECORD_LIFETIME_MAX,
            takeover: false,
            dht: Some(DhtSettings::default()),
            gossip: Some(GossipSettings::default()),
            references: Default::default(),
            port_prediction: false,
            multicast_dns: false,
            public_relays: Vec::new(),
            is_sandboxed: false,
            may_have_moved: false,
            is_dht_open: false,
        };
        let began = Instant::now();
        let key = IdentityKey::from_seed(random_bytes());
        let agent = Agent::new(settings, key, Stored::default(), random_bytes(), now(began));
        let links = Links::new(&front).expect("the key suits TLS");
        let agent = Box::new(agent);
        Self {
            crowd,
            agent,
            began,
            front,
            main,
            links,
            doors: None,
            relay_crowd: 0,
            is_linked: false,
        }
    }

    pub async fn run(mut self) {
        self.report_facts();
        let token = Box::new(self.crowd.token.clone());
        let join = FleetCommand::Join { token, ephemeral: false, default_name: None };
        self.handle(Input::Command { request: RequestId(1), command: Command::Fleet(join) });
        let mut pause = Duration::ZERO;
        loop {
            let mut connecting = self.connect_after(pause);
            let connected = loop {
                self.advance();
                tokio::select! {
                    connected = &mut connecting => break connected,
                    () = until(self.next_wakeup()) => {}
                }
            };
            if let Ok(doors) = connected {
                self.doors = Some(doors);
                self.report_facts();
                while self.exchange().await.is_ok() {}
                self.doors = None;
                self.links.doubt();
                self.report_facts();
                pause = self.share_of_spread();
            } else {
                self.crowd.failed_connects.fetch_add(1, Relaxed);
                pause = ATTEMPT_PAUSE + self.share_of_spread();
            }
        }
    }

    /// Draws a pause as the daemon's transport does. That also widens the spread after a refusal.
    fn share_of_spread(&self) -> Duration {
        let [chance, ..] = random_bytes();
        homing_core::fleets::return_spread(self.relay_crowd) * u32::from(chance) / 256
    }

    fn connect_after(&self, pause: Duration) -> BoxFuture<'static, Result<Doors>> {
        let crowd = self.crowd.clone();
        let front = self.front.clone();
        let main = self.main.clone();
        Box::pin(async move {
            sleep(pause).await;
            timeout(CONNECT_TIMEOUT, crowd.connector.connect(front, main)).await?
        })
    }

    /// Sends what is ready, and waits for one frame or deadline. Fails when the relay is lost.
    async fn exchange(&mut self) -> Result<()> {
        let packets = self.advance();
        let wakeup = self.next_wakeup();
        let doors = self.doors.as_mut().expect("it is connected");
        doors.send(packets).await?;
        let (is_front, frame) = tokio::select! {
            biased;
            frame = doors.next() => frame?,
            () = until(wakeup) => return Ok(()),
        };
        for packet in doors.open(is_front, frame).await? {
            self.links.on_packet(Instant::now(), &packet);
        }
        Ok(())
    }

    /// Lets the core and the links work until neither has news, and returns the packets to send.
    fn advance(&mut self) -> Vec<(iroh::EndpointId, Vec<u8>)> {
        if self.agent.next_wakeup().is_some_and(|due| due <= now(self.began).mono) {
            self.handle(Input::Wakeup);
        }
        let mut packets = Vec::new();
        loop {
            packets.extend(self.links.poll(Instant::now()));
            if self.links.inputs.is_empty() {
                return packets;
            }
            while let Some(input) = self.links.inputs.pop_front() {
                self.handle(input);
            }
        }
    }

    fn next_wakeup(&self) -> Option<Instant> {
        let core = self.agent.next_wakeup().map(|due| self.began + due.since(Mono(0)));
        core.into_iter().chain(self.links.next_wakeup()).min()
    }

    fn report_facts(&mut self) {
        self.handle(Input::Endpoint(Box::new(EndpointFacts {
            relays: vec![self.crowd.connector.relay.clone()],
            // A relay names only members with an address as its stand-ins (RFC 5737).
            direct: vec![SocketAddr::from(([192, 0, 2, 1], 9))],
            online: self.doors.is_some(),
            ..EndpointFacts::default()
        })));
    }

    fn handle(&mut self, input: Input) {
        self.agent.handle(now(self.began), input);
        while let Some(output) = self.agent.poll_output() {
            match output {
                Output::Dial { dial, target } => match self.node_behind(&target) {
                    Ok(node) => self.links.dial(Instant::now(), dial, node),
                    Err(error) => self.links.inputs.push_back(Input::DialFailed { dial, error }),
                },
                Output::Send { link, message } => self.links.send(Instant::now(), link, &message),
                Output::Close { link, .. } => self.links.close(Instant::now(), link),
                Output::RelayCrowd(crowd) => self.relay_crowd = crowd,
                Output::Notify(Event::PeerConnected { .. }) if !self.is_linked => {
                    self.is_linked = true;
                    self.crowd.linked.fetch_add(1, Relaxed);
                }
                Output::Notify(Event::PeerDisconnected { .. }) if self.is_linked => {
                    self.is_linked = false;
                    self.crowd.linked.fetch_sub(1, Relaxed);
                    self.crowd.lost_links.fetch_add(1, Relaxed);
                }
                _ => {}
            }
        }
    }

    fn node_behind(&self, target: &DialTarget) -> Result<iroh::EndpointId, DialError> {
        let node = self.doors.as_ref().map(|doors| doors.node);
        match target {
            DialTarget::Relay(_) => node.ok_or_else(|| DialError::Relay("it is down".into())),
            DialTarget::Endpoint { endpoint, .. } => {
                node.filter(|node| *node.as_bytes() == endpoint.0).ok_or(DialError::NoAddress)
            }
            _ => Err(DialError::NoAddress),
        }
    }
}

fn now(began: Instant) -> Now {
    let wall = UNIX_EPOCH.elapsed().expect("the clock is set");
    Now { mono: Mono(0).after(began.elapsed()), wall: Wall(0).after(wall) }
}

fn random_bytes() -> [u8; 32] {
    SecretKey::generate().to_bytes()
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline.into()).await,
        None => pending().await,
    }
}
