//! The signer's end: asks one relay, and verifies what it says.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_transport::relay_node;
use homing_types::fleet::{FleetId, Ledger, Membership, Notice, NoticeId};
use homing_types::{IdentityKey, Mono, NodeId, PublicKey, RelayRef, Wall, cbor};
use minicbor::bytes::ByteVec;

use super::wire::{
    AUTHORITY_MAX, BATCH_BYTES_MAX, Credential, Member, PAGE_MEMBERS_MAX, PATH, Proof,
    REPLY_BYTES_MAX, Reply, Request, State,
};
use crate::{clock, roster};

/// The time for one request. A user waits this long on a machine that has no network.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why a relay has not told a signer about its fleet.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Silence {
    /// It cannot be reached. The text is for the user.
    Unavailable(String),
    /// It does not carry the fleet.
    UnknownFleet,
    /// The fleet no longer accepts the key.
    UnknownKey,
    /// This machine's clock is ahead of the relay's, which shows this time.
    ClockAhead(Wall),
}

/// A relay that has answered, and what it has.
#[derive(Clone, Debug)]
pub(crate) struct Desk {
    pub relay: RelayRef,
    /// The fleet's ledger at that relay.
    pub ledger: Ledger,
    /// The connected nodes that have the same, and all that are connected.
    pub spread: (u32, u32),
    /// Whether it says that it may lack members.
    pub is_incomplete: bool,
    /// How far this machine's clock is behind the relay's, if that is more than nodes tolerate.
    pub lag: Duration,
    /// The key that signs the requests.
    key: IdentityKey,
}

/// What the relays have told one command, by fleet.
pub(crate) type Hearings = BTreeMap<FleetId, Hearing>;

/// The result of asking a fleet's relays.
#[derive(Clone, Debug)]
pub(crate) struct Hearing {
    /// The relays that have answered.
    pub desks: Vec<Desk>,
    /// The others, if none has.
    pub silences: Vec<(RelayRef, Silence)>,
    pub at: Mono,
}

impl Desk {
    /// Stands for a relay that has nothing of a fleet yet.
    pub(crate) fn empty(relay: RelayRef, ours: &Ledger, key: IdentityKey) -> Self {
        let ledger = Ledger::new(ours.id(), ours.name().clone());
        Self { relay, ledger, spread: (0, 0), is_incomplete: false, lag: Duration::ZERO, key }
    }

    /// Fetches what a relay has beyond `ours`.
    #[boxed]
    pub(crate) async fn open(
        relay: RelayRef,
        ours: &Ledger,
        key: IdentityKey,
    ) -> Result<Self, Silence> {
        let mut desk = Self::empty(relay, ours, key);
        match desk.sync(ours, Vec::new()).await {
            Err(Silence::ClockAhead(theirs)) if theirs > clock::wall() => {
                desk.lag = theirs.since(clock::wall());
                desk.sync(ours, Vec::new()).await?;
            }
            synced => synced?,
        }
        Ok(desk)
    }

    /// Hands over what the relay lacks of `ours`, and these confirmations. `key` signs from now on,
    /// because a relay that has a rotation refuses the key with which it was first asked.
    #[boxed]
    pub(crate) async fn publish(
        &mut self,
        ours: &Ledger,
        confirmations: &[Notice],
        key: IdentityKey,
    ) -> Result<(), Silence> {
        self.key = key;
        let missing: Vec<_> = ours.notices().filter(|it| !self.ledger.contains(it.id())).collect();
        let mut batch = Vec::new();
        let mut size = 0;
        for notice in missing.into_iter().chain(confirmations) {
            if size + notice.bytes().len() > BATCH_BYTES_MAX {
                self.sync(ours, std::mem::take(&mut batch)).await?;
                size = 0;
            }
            size += notice.bytes().len();
            batch.push(encoded(notice));
        }
        self.sync(ours, batch).await
    }

    async fn sync(&mut self, ours: &Ledger, notices: Vec<ByteVec>) -> Result<(), Silence> {
        let have = ours.notices().map(Notice::id).collect();
        let request = Request::Sync { credential: self.credential(ours), have, notices };
        self.update(ours, &request).await
    }

    /// Tells the relay that its list of members is complete.
    #[boxed]
    pub(crate) async fn declare_complete(&mut self, ours: &Ledger) -> Result<(), Silence> {
        let request =
            Request::Complete(self.credential(ours), ours.notices().map(Notice::id).collect());
        self.update(ours, &request).await
    }

    async fn update(&mut self, ours: &Ledger, request: &Request) -> Result<(), Silence> {
        let Reply::State(State { ids, notices, synced, connected, is_incomplete }) =
            send(&self.relay, request).await?
        else {
            return Err(malformed());
        };
        let ids: BTreeSet<NoticeId> = ids.into_iter().collect();
        let shared = ours.notices().filter(|notice| ids.contains(&notice.id())).cloned();
        let new = notices.iter().filter_map(|bytes| Notice::parse(bytes).ok());
        self.ledger = Ledger::new(ours.id(), ours.name().clone());
        self.ledger.merge(self.now(), shared.chain(new).collect());
        self.spread = (synced, connected);
        self.is_incomplete = is_incomplete;
        Ok(())
    }

    /// Lists the members that the relay knows, as far as its own ledger bears them out.
    #[boxed]
    pub(crate) async fn members(&self, ours: &Ledger) -> Result<Vec<RosterEntry>, Silence> {
        let mut entries = Vec::<RosterEntry>::new();
        let mut after = NodeId([0; 32]);
        for _ in 0..=roster::MEMBERS_MAX / PAGE_MEMBERS_MAX {
            let request = Request::Members(self.credential(ours), after);
            let Reply::Members(page) = send(&self.relay, &request).await? else {
                return Err(malformed());
            };
            let is_last = page.len() < PAGE_MEMBERS_MAX;
            for entry in page.into_iter().filter_map(parse_member) {
                if entry.membership.node_id() > after {
                    after = entry.membership.node_id();
                    entries.extend(roster::verified(&self.ledger, entry));
                }
            }
            if is_last {
                return Ok(entries);
            }
        }
        Err(Silence::Unavailable("the fleet has too many members to list".to_owned()))
    }

    fn now(&self) -> Wall {
        clock::wall().after(self.lag)
    }

    fn credential(&self, ours: &Ledger) -> Credential {
        // The relay has the older ones, unless it knows nothing of the fleet.
        let mut authority: Vec<_> = ours.authority().collect();
        authority.sort_by_key(|notice| std::cmp::Reverse(notice.issued()));
        let authority = authority.into_iter().take(AUTHORITY_MAX).map(encoded).collect();
        Credential { proof: Proof::sign(self.now(), ours.id(), &self.key), authority }
    }
}

/// Asks a relay for the keys with which it would confirm members.
#[boxed]
pub(crate) async fn confirmers(relay: &RelayRef) -> Result<Vec<PublicKey>, String> {
    match send(relay, &Request::Confirmers).await {
        Ok(Reply::Confirmers(keys)) => Ok(keys),
        Err(Silence::Unavailable(cause)) => Err(cause),
        _ => Err("its response is malformed".to_owned()),
    }
}

fn parse_member(member: Member) -> Option<RosterEntry> {
    let Member { membership, pending, holds_name, presence } = member;
    let membership = Membership::parse(&membership).ok()?;
    let pending = pending.and_then(|bytes| Notice::parse(&bytes).ok());
    Some(RosterEntry {
        membership,
        confirmation: None,
        pending,
        holds_name,
        record: None,
        presence,
    })
}

fn encoded(notice: &Notice) -> ByteVec {
    notice.bytes().to_vec().into()
}

fn malformed() -> Silence {
    Silence::Unavailable("its response is malformed".to_owned())
}

async fn send(relay: &RelayRef, request: &Request) -> Result<Reply, Silence> {
    let body = post(relay, cbor::encode(request)).await.map_err(Silence::Unavailable)?;
    match Reply::parse(&body).ok_or_else(malformed)? {
        Reply::Clock(theirs) => Err(Silence::ClockAhead(theirs)),
        Reply::UnknownKey => Err(Silence::UnknownKey),
        Reply::UnknownFleet => Err(Silence::UnknownFleet),
        reply => Ok(reply),
    }
}

async fn post(relay: &RelayRef, request: Vec<u8>) -> Result<Vec<u8>, String> {
    #[cfg(test)]
    if let Some(reply) = crate::tests::world::post(&request) {
        return reply;
    }
    let posted = relay_node::post(relay, None, PATH, request, REPLY_BYTES_MAX);
    let posted = tokio::time::timeout(TIMEOUT, posted).await;
    let (status, body) = posted.map_err(|_| "it did not answer in time")??;
    match status.as_u16() {
        200 => Ok(body.into()),
        404 => Err(format!("it needs a newer version, or a proxy does not pass on {PATH}")),
        _ => Err(format!("it returned HTTP {status}")),
    }
}
