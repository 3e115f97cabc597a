//! Many agents in one process, each with its own runtime so that it can be killed abruptly.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use homing_api::dht::{DhtLookup, DhtLookupRequest, DhtStats};
use homing_api::documents::Resolution;
use homing_api::peers::{AddPeerRequest, ResolveRequest};
use homing_api::{ApiError, Code};
use homing_node::Node;
use homing_testing::{WAIT_LIMIT, until_async};
use homing_types::NodeId;
use tokio::runtime::{Builder, Runtime};

/// One agent. Its home stays until the swarm is dropped.
pub(crate) struct Member {
    home: PathBuf,
    pub(crate) id: NodeId,
    pub(crate) node: Option<Node>,
    runtime: Option<Runtime>,
}

impl Member {
    /// Starts an agent in `home`, in a runtime of its own.
    pub(crate) async fn start(home: &Path, peers: &[String], settings: &[(&str, &str)]) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let mut builder = Node::builder().home(home).listen("127.0.0.1:0".parse().unwrap());
        for peer in peers {
            builder = builder.peer(peer);
        }
        for (key, value) in settings {
            builder = builder.set(*key, *value);
        }
        let node = runtime.spawn(builder.without_api().start()).await.unwrap().unwrap();
        let (home, id) = (home.to_owned(), node.node_id());
        Self { home, id, node: Some(node), runtime: Some(runtime) }
    }

    pub(crate) fn node(&self) -> &Node {
        self.node.as_ref().expect("it lives")
    }

    /// Stops the agent like a crash, without closing or flushing anything.
    pub(crate) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Stop the runtime first, because dropping the handle would shut down gracefully.
            runtime.shutdown_background();
        }
        self.node = None;
    }

    /// Restarts the agent with only its stored contacts.
    pub(crate) async fn restart(&mut self) {
        self.kill();
        let home = homing_home::home::Home::at(&self.home);
        until_async("the home is unlocked", || async { home.holder().is_none() }).await;
        *self = Self::start(&self.home, &[], &[]).await;
    }

    pub(crate) fn saved_contacts(&self) -> u32 {
        let store = rusqlite::Connection::open(self.node().home().database()).unwrap();
        store.query_row("SELECT count(*) FROM dht_contacts", [], |row| row.get(0)).unwrap()
    }

    pub(crate) async fn stats(&self) -> DhtStats {
        self.node().dht_stats().await.unwrap()
    }

    /// Asks the DHT only.
    pub(crate) async fn lookup(&self, key: NodeId) -> Result<DhtLookup, ApiError> {
        let request = DhtLookupRequest { key: key.to_string(), timeout_ms: 5_000 };
        self.node().dht_lookup(request).await
    }

    /// Repeats a lookup until it finds `key`, and returns the elapsed time.
    pub(crate) async fn finds(&self, key: NodeId, within: Duration) -> Option<Duration> {
        let begun = Instant::now();
        let found = until_async("the key is found", || async {
            let found = self.lookup(key).await;
            found.is_ok_and(|f| f.values.iter().any(|v| v.peer.node_id == key))
        });
        tokio::time::timeout(within, found).await.ok().map(|()| begun.elapsed())
    }

    /// Resolves a key through all discovery layers.
    pub(crate) async fn resolve(&self, key: NodeId) -> Result<Resolution, ApiError> {
        let request = ResolveRequest { what: key.to_string(), timeout_ms: 5_000 };
        self.node().resolve(request).await
    }

    pub(crate) async fn meet(&self, ticket: String) {
        self.node().add_peer(AddPeerRequest { peer: ticket }).await.unwrap();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Configuration keys and values.
pub(crate) type Settings = &'static [(&'static str, &'static str)];

/// A network of agents with a few bootstrap nodes.
pub(crate) struct Swarm {
    pub(crate) members: Vec<Member>,
    _homes: tempfile::TempDir,
}

impl Swarm {
    /// Starts `count` agents, using the first `bootstraps` as bootstrap nodes.
    pub(crate) async fn start(count: usize, bootstraps: usize, settings: Settings) -> Self {
        let homes = tempfile::tempdir().unwrap();
        let home = |i: usize| homes.path().join(i.to_string());
        let first = Member::start(&home(0), &[], settings).await;
        let mut tickets = vec![first.node().ticket().await.unwrap()];
        let mut members = vec![first];
        for i in 1..bootstraps {
            let member = Member::start(&home(i), &tickets[..1], settings).await;
            tickets.push(member.node().ticket().await.unwrap());
            members.push(member);
        }
        let rest = (bootstraps..count).map(|i| {
            let (home, peer) = (home(i), [tickets[i % bootstraps].clone()]);
            async move { Member::start(&home, &peer, settings).await }
        });
        members.extend(join_all(rest).await);
        Self { members, _homes: homes }
    }

    /// Waits until every agent has `contacts` contacts and can be found.
    pub(crate) async fn joined(&self, contacts: u64) {
        join_all(self.members.iter().map(|member| async move {
            let has_enough = || async { member.stats().await.brief.contacts >= contacts };
            until_async("the routing table fills", has_enough).await;
        }))
        .await;
        let times = self.everybody_finds_the_next(WAIT_LIMIT).await;
        assert!(times.iter().all(Option::is_some), "not everybody was found: {times:?}");
    }

    /// Has each agent look up a later one. Returns the times, with `None` for a timeout.
    pub(crate) async fn everybody_finds_the_next(&self, within: Duration) -> Vec<Option<Duration>> {
        let count = self.members.len();
        let asks = self.members.iter().enumerate().map(|(i, asker)| {
            let wanted = self.members[(i + 3) % count].id;
            asker.finds(wanted, within)
        });
        join_all(asks).await
    }

    /// Kills the selected members simultaneously.
    pub(crate) fn kill(&mut self, doomed: impl Fn(usize) -> bool) {
        let mut i = 0;
        self.members.retain_mut(|member| {
            i += 1;
            let dies = doomed(i - 1);
            if dies {
                member.kill();
            }
            !dies
        });
    }
}

pub(crate) fn code<T>(result: Result<T, ApiError>) -> Option<Code> {
    result.err().map(|error| error.code)
}

pub(crate) fn slowest(times: &[Option<Duration>]) -> Duration {
    times.iter().flatten().max().copied().unwrap_or_default()
}
