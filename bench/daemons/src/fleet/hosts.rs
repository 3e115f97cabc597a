//! Starts the relays and members of a fleet, each on a host of its own.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_testing::daemon::{Daemon, Signal};
use serde_json::json;

use super::network::{Host, Network};
use super::options::Options;
use super::usage::{Meter, Metrics};

/// The name that stands for all of a fleet's `members`.
pub const TAG: &str = "tag:worker";
/// How long a fleet is left alone before the first call.
pub const SETTLE: Duration = Duration::from_secs(5);
const FLEET: &str = "bench";
/// How long any step of the set-up may take.
const SETUP_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// How many members start at once.
const BATCH: usize = 4;

pub struct Fleet<'a> {
    network: &'a Network,
    binary: PathBuf,
    /// The binary of the members with odd numbers, if it is another.
    mixed: Option<PathBuf>,
    token: String,
    /// The member with the fleet's key, which is not one of `members`.
    pub admin: Member,
    pub members: Vec<Member>,
    /// These stop last. Otherwise hundreds of members would dial each other and hold up the end.
    pub relays: Vec<Relay>,
}

pub struct Member {
    pub daemon: Daemon,
    pub host: Host,
    name: String,
}

pub struct Relay {
    pub daemon: Daemon,
    pub host: Host,
    pub url: String,
}

impl<'a> Fleet<'a> {
    /// Starts the relays and the key holder, and creates the fleet.
    pub fn create(
        network: &'a Network,
        binary: &Path,
        mixed: Option<&Path>,
        relays: usize,
    ) -> Result<Self> {
        let relays: Vec<_> =
            (0..relays).map(|_| Relay::new(network, binary)).collect::<Result<_>>()?;
        let mut admin = Member::new(network, binary)?;
        let flags: Vec<&str> = relays.iter().flat_map(|relay| ["--relay", &relay.url]).collect();
        admin.spawn(&flags)?;
        admin.wait_online()?;
        admin.daemon.json(&["fleet", "create", FLEET])?;
        let token = admin.invite("worker")?;
        let mixed = mixed.map(Path::to_owned);
        Ok(Self {
            network,
            binary: binary.to_owned(),
            mixed,
            token,
            admin,
            members: Vec::new(),
            relays,
        })
    }

    /// Starts a fleet with one relay and `size` members.
    pub fn of_size(network: &'a Network, options: &Options, size: usize) -> Result<Self> {
        let mut fleet = Self::create(network, &options.binaries[0], options.mixed.as_deref(), 1)?;
        fleet.grow(size)?;
        Ok(fleet)
    }

    /// Adds members until there are `size`.
    pub fn grow(&mut self, size: usize) -> Result<()> {
        while self.members.len() < size {
            let first = self.members.len();
            for index in first..size.min(first + BATCH) {
                self.members.push(Member::new(self.network, self.binary_of(index))?);
                self.start(index)?;
            }
            self.members[first..].iter().try_for_each(Member::wait_online)?;
            if first / 50 != self.members.len() / 50 {
                eprintln!("         {} of {size} members are online", self.members.len());
            }
        }
        Ok(())
    }

    /// Returns the token with which `members` join.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Starts a member's daemon without waiting for it.
    pub fn start(&mut self, index: usize) -> Result<()> {
        self.members[index].spawn(&["--join", &self.token])
    }

    /// Kills a member and starts it on `host` with only its key and the token. Returns the
    /// time of that start.
    pub fn relocate(&mut self, index: usize, host: Host) -> Result<Instant> {
        let member = &mut self.members[index];
        let next = Daemon::new(&member.daemon.binary, self.network.scratch(), &host.name)?;
        next.copy_key_of(&member.daemon)?;
        member.daemon.kill()?;
        (member.daemon, member.host) = (next.in_namespace(&host.namespace), host);
        let started = Instant::now();
        self.start(index)?;
        Ok(started)
    }

    /// Starts a relay that the fleet does not know yet.
    pub fn spare_relay(&self) -> Result<Relay> {
        Relay::new(self.network, &self.binary)
    }

    /// Starts a member that is not one of `members`, and does not have their tag.
    pub fn hub(&self) -> Result<Member> {
        let mut hub = Member::new(self.network, &self.binary)?;
        hub.spawn(&["--join", &self.admin.invite("hub")?])?;
        hub.wait_online()?;
        Ok(hub)
    }

    /// Starts an ephemeral member on `host`. Its local API answers, but it may still be joining.
    pub fn ephemeral(&self, host: &Host, number: usize) -> Result<Member> {
        let name = format!("job{number}");
        let daemon = Daemon::new(self.binary_of(number), self.network.scratch(), &name)?;
        let daemon = daemon.in_namespace(&host.namespace);
        let mut member = Member { daemon, host: host.clone(), name };
        member.spawn(&["--join", &self.token, "--ephemeral"])?;
        let answer = until(|| member.daemon.request("/v1/info", None));
        answer
            .with_context(|| format!("starting {}\n{}", member.name, member.daemon.log_tail()))?;
        Ok(member)
    }

    fn binary_of(&self, number: usize) -> &Path {
        self.mixed.as_deref().filter(|_| number % 2 == 1).unwrap_or(&self.binary)
    }
}

impl Member {
    fn new(network: &Network, binary: &Path) -> Result<Self> {
        let (daemon, host) = place(network, binary)?;
        Ok(Self { daemon, name: host.name.clone(), host })
    }

    fn spawn(&mut self, flags: &[&str]) -> Result<()> {
        self.daemon.spawn(&[&["daemon", "run", "--hostname", &self.name], flags].concat())
    }

    fn invite(&self, tag: &str) -> Result<String> {
        let invited = self.daemon.json(&["fleet", "invite", FLEET, "--tag", tag])?;
        Ok(invited["token"].as_str().context("the invitation has no token")?.to_owned())
    }

    /// Stops the daemon cleanly, and starts it again without waiting for it.
    pub fn restart(&mut self) -> Result<()> {
        self.daemon.signal(Signal::SIGTERM)?;
        self.daemon.wait_exit()?;
        self.spawn(&[])
    }

    pub fn meter(&self) -> Result<Meter<'_>> {
        Meter::start(&self.daemon, &self.host)
    }

    pub fn wait_online(&self) -> Result<()> {
        let online = until(|| {
            ensure!(self.daemon.read("/v1/info")?["online"] == true, "it is offline");
            Ok(())
        });
        online.with_context(|| format!("starting {}\n{}", self.host.name, self.daemon.log_tail()))
    }

    /// Returns the name by which other members call this one.
    pub fn full_name(&self) -> String {
        format!("{}.{FLEET}", self.name)
    }

    pub fn node_id(&self) -> Result<String> {
        let info = self.daemon.read("/v1/info")?;
        Ok(info["node_id"].as_str().context("the daemon reports no node ID")?.to_owned())
    }

    /// Pings another member by name.
    pub fn call(&self, peer: &Self, timeout: Duration) -> Result<()> {
        let request = json!({ "peer": peer.full_name(), "timeout_ms": timeout.as_millis() });
        self.daemon.request("/v1/ping", Some(&request)).map(drop)
    }
}

impl Relay {
    fn new(network: &Network, binary: &Path) -> Result<Self> {
        let (daemon, host) = place(network, binary)?;
        let mut relay = Self { daemon, host, url: String::new() };
        relay.start()?;
        Ok(relay)
    }

    /// Starts the relay and waits for its URL.
    pub fn start(&mut self) -> Result<()> {
        let address = self.host.address.to_string();
        self.url = self.daemon.start_relay(&["--hostname", &address])?;
        Ok(())
    }

    /// Stops the relay cleanly.
    pub fn stop(&mut self) -> Result<()> {
        self.daemon.signal(Signal::SIGTERM)?;
        self.daemon.wait_exit()
    }

    /// Returns the number of links of the relay's node.
    pub fn links(&self) -> Result<usize> {
        Ok(Metrics::of(&self.daemon)?.sum("links") as usize)
    }
}

fn place(network: &Network, binary: &Path) -> Result<(Daemon, Host)> {
    let host = network.host()?;
    Ok((Daemon::new(binary, network.scratch(), &host.name)?.in_namespace(&host.namespace), host))
}

/// Repeats a step of the set-up until it succeeds, or returns its last error.
pub fn until<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < SETUP_LIMIT => std::thread::sleep(POLL),
            result => return result,
        }
    }
}
