//! Passes sealed applications from workloads to a fleet's signers, and their decisions back.
//!
//! Both ends use plain requests, so neither has to be a client of the relay or be reachable. The
//! relay can read neither message. See `spec/25-oidc.md`.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::OnceLock;

use axum::body::Body;
use homing_control::agent::AgentHandle;
use homing_fleet::oidc::limits::{
    BATCH_MAX, DECISION_TIMEOUT, FLEET_WAITING_MAX, POLL_HOLD, REQUEST_BYTES_MAX, SIGNERS_MAX,
    WAITING_MAX,
};
use homing_fleet::oidc::wire::{Parcel, Poll, Reply, Request};
use homing_os::random::random_seed;
use homing_types::fleet::FleetId;
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{Mono, PublicKey, cbor};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Response, StatusCode};
use minicbor::bytes::{ByteArray, ByteVec};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

const BUSY: &str = "too many others are waiting";

/// The signers and applications that wait at a relay.
#[derive(Default)]
pub(crate) struct JoinDesk {
    /// The relay's node, which knows the fleets' ledgers.
    pub(crate) agent: OnceLock<AgentHandle>,
    fleets: Mutex<BTreeMap<FleetId, Signers>>,
    waiting: Mutex<Vec<Waiting>>,
    arrivals: watch::Sender<()>,
}

#[derive(Default)]
struct Signers {
    keys: BTreeMap<PublicKey, Presence>,
    /// The notices that determine who may sign, as of the latest poll.
    authority: Vec<ByteVec>,
}

#[derive(Default)]
struct Presence {
    open_polls: usize,
    /// Until when the signer is expected back from its last poll.
    expected: Mono,
}

struct Waiting {
    id: ByteArray<16>,
    to: (FleetId, PublicKey),
    /// `None` once the signer has taken it.
    sealed: Option<ByteVec>,
    decision: oneshot::Sender<ByteVec>,
}

impl JoinDesk {
    pub(crate) async fn respond(&self, body: Incoming) -> Response<Body> {
        let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.ok();
        let response = match body.and_then(|body| Request::parse(&body.to_bytes())) {
            Some(request) => {
                let reply = self.handle(request).await;
                let reply = reply.unwrap_or_else(|reason| Reply::Unavailable(reason.to_owned()));
                let response = Response::builder().header(CONTENT_TYPE, "application/cbor");
                response.body(cbor::encode(&reply).into())
            }
            None => Response::builder().status(StatusCode::BAD_REQUEST).body(Body::empty()),
        };
        response.expect("the headers are valid")
    }

    async fn handle(&self, request: Request) -> Result<Reply, &'static str> {
        let agent = self.agent.get().ok_or("it has no node yet")?;
        let now = agent.now().mono;
        self.fleets.lock().retain(|_, signers| {
            signers.keys.retain(|_, signer| signer.open_polls > 0 || signer.expected > now);
            !signers.keys.is_empty()
        });
        match request {
            Request::Signers(fleet) => Ok(match self.fleets.lock().get(&fleet) {
                Some(it) => Reply::Signers(it.keys.keys().copied().collect(), it.authority.clone()),
                None => Reply::Signers(Vec::new(), Vec::new()),
            }),
            Request::Apply(fleet, key, sealed) => self.apply((fleet, key), sealed).await,
            Request::Poll(proof, decisions) => self.poll(agent, &proof, decisions).await,
        }
    }

    async fn apply(
        &self,
        to: (FleetId, PublicKey),
        sealed: ByteVec,
    ) -> Result<Reply, &'static str> {
        if !self.fleets.lock().get(&to.0).is_some_and(|signers| signers.keys.contains_key(&to.1)) {
            return Err("it is no longer connected");
        }
        let id = ByteArray::from(*random_seed().first_chunk().expect("a seed has 32 bytes"));
        let (decision, decided) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            let of_fleet = waiting.iter().filter(|other| other.to.0 == to.0).count();
            if waiting.len() >= WAITING_MAX || of_fleet >= FLEET_WAITING_MAX {
                return Err(BUSY);
            }
            waiting.push(Waiting { id, to, sealed: Some(sealed), decision });
        }
        // A request is dropped when its client has gone.
        let _withdrawal =
            DropGuard::new((), |()| self.waiting.lock().retain(|other| other.id != id));
        self.arrivals.send_replace(());
        let decision = timeout(DECISION_TIMEOUT, decided).await.ok().and_then(Result::ok);
        decision.map(Reply::Decision).ok_or("it did not answer in time")
    }

    async fn poll(
        &self,
        agent: &AgentHandle,
        proof: &[u8],
        decisions: Vec<Parcel>,
    ) -> Result<Reply, &'static str> {
        // The signed time keeps a recorded poll from being replayed for long.
        let Poll { fleet, key, signed } = Poll::parse(proof).ok_or("the signature is invalid")?;
        let now = agent.now().wall;
        if now.since(signed).max(signed.since(now)) > CLOCK_SKEW_MAX {
            return Err("its clock differs from this machine's");
        }

        let authority = agent.query(move |agent| {
            let ledger = agent.fleet_ledger(fleet)?;
            ledger.accepts_confirmer(key).then(|| {
                ledger
                    .authority()
                    .map(|notice| notice.bytes().to_vec().into())
                    .collect::<Vec<ByteVec>>()
            })
        });
        let authority =
            authority.await.ok().flatten().ok_or("it does not know this signing key")?;

        // A signer can decide only the applications that were addressed to its own key.
        for Parcel { id, sealed } in decisions {
            let mut waiting = self.waiting.lock();
            if let Some(at) =
                waiting.iter().position(|entry| entry.id == id && entry.to == (fleet, key))
            {
                let _ = waiting.remove(at).decision.send(sealed);
            }
        }

        {
            let mut fleets = self.fleets.lock();
            let signers = fleets.entry(fleet).or_default();
            if signers.keys.len() >= SIGNERS_MAX && !signers.keys.contains_key(&key) {
                return Err(BUSY);
            }
            signers.authority = authority;
            let presence = signers.keys.entry(key).or_default();
            (presence.open_polls, presence.expected) = (presence.open_polls + 1, Mono::default());
        }

        // The guard also runs if the request is dropped because its client has gone.
        let _departure =
            DropGuard::new((), |()| self.update(fleet, key, |signer| signer.open_polls -= 1));
        let batch = timeout(POLL_HOLD, self.next_batch((fleet, key))).await.unwrap_or_default();

        // The signer stays listed while it decides on the batch and has no poll open.
        self.update(fleet, key, |signer| {
            signer.expected = agent.now().mono.after(DECISION_TIMEOUT)
        });
        Ok(Reply::Applications(batch))
    }

    async fn next_batch(&self, to: (FleetId, PublicKey)) -> Vec<Parcel> {
        let mut arrivals = self.arrivals.subscribe();
        loop {
            let batch = self.take_batch(to);
            if !batch.is_empty() || arrivals.changed().await.is_err() {
                return batch;
            }
        }
    }

    fn take_batch(&self, to: (FleetId, PublicKey)) -> Vec<Parcel> {
        let mut waiting = self.waiting.lock();
        let own = waiting.iter_mut().filter(|it| it.to == to);
        own.filter_map(|it| Some(Parcel { id: it.id, sealed: it.sealed.take()? }))
            .take(BATCH_MAX)
            .collect()
    }

    fn update(&self, fleet: FleetId, key: PublicKey, change: impl FnOnce(&mut Presence)) {
        if let Some(signer) =
            self.fleets.lock().get_mut(&fleet).and_then(|it| it.keys.get_mut(&key))
        {
            change(signer);
        }
    }
}
