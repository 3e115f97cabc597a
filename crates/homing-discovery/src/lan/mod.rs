//! Carries the core's notes to peers on the local network, by multicast DNS.
//!
//! The core decides when to listen, whom to ask and whom to answer. `seal` encrypts a note, `packet`
//! puts it into a DNS message, and `interface` has the sockets. See `spec/31-local-network.md`.

mod interface;
mod packet;
mod seal;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::task::Poll;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_core::io::{LanRequest, LeadCommand};
use homing_types::IdentityKey;
use homing_types::rate::Bucket;
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, warn};

use interface::Interface;

/// The requests that wait. Further ones are lost like packets, and the asker repeats its question.
const REQUESTS_MAX: usize = 256;
/// RFC 6762 §17.
const PACKET_BYTES_MAX: usize = 9_000;
/// Each note costs a key exchange, whoever it is for. Those beyond this rate are dropped.
const NOTES_PER_SECOND: u64 = 500;
/// How often to retry a port that was taken, and to look for interfaces that nothing has reported.
const RESCAN: Duration = Duration::from_secs(60);

/// The handle of an agent's task for the local network.
#[derive(Clone)]
pub struct Lan(mpsc::Sender<LanRequest>);

impl Lan {
    /// Starts the task, which opens no socket before the first request. It keeps to the interface
    /// of `listen`, if that is one address.
    #[must_use]
    pub fn start(agent: &AgentHandle, key: IdentityKey, listen: Option<IpAddr>) -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let task = Task {
            agent: agent.clone(),
            key,
            only: listen.filter(|ip| !ip.is_unspecified()),
            sockets: BTreeMap::new(),
            budget: Bucket::new(agent.now().mono, 4 * NOTES_PER_SECOND, 60 * NOTES_PER_SECOND),
            has_warned: false,
        };
        agent.spawn(task.run(requests));
        Self(sender)
    }

    /// Performs a request of the core without waiting.
    pub fn perform(&self, request: LanRequest) {
        let _ = self.0.try_send(request);
    }
}

/// Checks that whatever a packet carries can be sent again unchanged, and opens for no new key.
///
/// # Panics
/// If not.
pub fn fuzz_packet(data: &[u8]) {
    let Some(sealed) = packet::decode(data).filter(|it| (1..PACKET_BYTES_MAX).contains(&it.len()))
    else {
        return;
    };
    assert_eq!(seal::open(&IdentityKey::from_seed([1; 32]), &sealed), None);
    assert_eq!(packet::encode(0, true, &sealed).and_then(|it| packet::decode(&it)), Some(sealed));
}

struct Task {
    agent: AgentHandle,
    key: IdentityKey,
    only: Option<IpAddr>,
    sockets: BTreeMap<Interface, UdpSocket>,
    budget: Bucket,
    has_warned: bool,
}

impl Task {
    async fn run(mut self, mut requests: mpsc::Receiver<LanRequest>) {
        let Some(first) = requests.recv().await else { return };
        self.perform(first);
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        let mut rescans = interval(RESCAN);
        rescans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(request) = requests.recv() => self.perform(request),
                _ = rescans.tick() => self.rescan(),
                (interface, received) = self.receive(&mut buffer) => match received {
                    Ok((length, source)) => self.on_packet(&buffer[..length], source).await,
                    Err(error) => {
                        debug!(?interface, %error, "cannot read multicast DNS");
                        self.sockets.remove(&interface);
                    }
                },
            }
        }
    }

    fn perform(&mut self, request: LanRequest) {
        self.rescan();
        let LanRequest::Send { to, id, is_answer, note } = request else { return };
        let Some(sealed) = seal::seal(&to, &note) else { return };
        let Some(packet) = packet::encode(id, is_answer, &sealed) else { return };
        for interface in self.sockets.keys() {
            if let Err(error) = interface.send(&packet) {
                debug!(?interface, %error, "cannot send multicast DNS");
            }
        }
    }

    /// Makes the sockets follow the host's interfaces.
    fn rescan(&mut self) {
        let mut current = Interface::list(self.only);
        self.sockets.retain(|interface, _| current.contains(interface));
        current.retain(|interface| !self.sockets.contains_key(interface));
        for interface in current {
            match interface.listen() {
                Ok(socket) => drop(self.sockets.insert(interface, socket)),
                Err(error) if !self.has_warned => {
                    self.has_warned = true;
                    warn!(%error, "cannot use UDP port 5353 to find peers on the local network");
                }
                Err(_) => {}
            }
        }
    }

    /// Waits for a packet on any interface, and returns its length and source.
    async fn receive(&self, buffer: &mut [u8]) -> (Interface, io::Result<(usize, IpAddr)>) {
        poll_fn(|context| {
            for (interface, socket) in &self.sockets {
                let mut read = ReadBuf::new(&mut buffer[..]);
                if let Poll::Ready(source) = socket.poll_recv_from(context, &mut read) {
                    let received = source.map(|source| (read.filled().len(), source.ip()));
                    return Poll::Ready((*interface, received));
                }
            }
            Poll::Pending
        })
        .await
    }

    async fn on_packet(&mut self, packet: &[u8], source: IpAddr) {
        let Some(sealed) = packet::decode(packet) else { return };
        if self.budget.take(self.agent.now().mono)
            && let Some(note) = seal::open(&self.key, &sealed)
        {
            let _ = self.agent.raw_command(Command::Lead(LeadCommand::Note { note, source })).await;
        }
    }
}
