//! A simulated store that survives crashes.
//!
//! Batches are atomic, and durable once they arrive here; [`super::driver`] can delay that.
//! `homing-home` keeps the same rows in SQLite.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use homing_core::audit::witness::{Fork, StoredCheckpoint, WitnessWrite};
use homing_core::io::{Batch, Stored, StoredReferences, Write};
use homing_dht::{Contact, Reach};
use homing_types::statement::SignedStatement;
use homing_types::{Name, NodeId, Now, Rank, Record, Wall};

use super::mailbox::Mailbox;

/// The durable rows of one agent home.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The agent's latest record.
    pub own: Option<Record>,
    /// The latest known record of each peer.
    pub records: BTreeMap<NodeId, Record>,
    /// Newest statements by (from, to).
    pub statements: BTreeMap<(NodeId, NodeId), SignedStatement>,
    share_offers: Vec<homing_core::io::ShareOffer>,
    aliases: BTreeMap<Name, NodeId>,
    pins: BTreeMap<Name, NodeId>,
    last_addresses: BTreeMap<NodeId, Vec<SocketAddr>>,
    last_seen: BTreeMap<NodeId, Wall>,
    dht_contacts: Vec<Contact<Reach>>,
    pub(super) gossip: BTreeMap<NodeId, (Record, bool)>,
    /// Messages between agents.
    pub mailbox: Mailbox,
    /// Published and kept references.
    pub references: StoredReferences,
    fleets: BTreeMap<Vec<u8>, Vec<u8>>,
    heads: BTreeMap<String, StoredCheckpoint>,
    /// Evidence of forked audit logs.
    pub forks: Vec<Fork>,
}

/// A write that replaces stored data with an older version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Regression {
    #[error("own record {got:?} written over {have:?}")]
    OwnRecord { have: Rank, got: Rank },
    #[error("record {got:?} of {peer:?} written over {have:?}")]
    Record { peer: NodeId, have: Rank, got: Rank },
    #[error("statement {got:?} of {from:?} about {to:?} written over {have:?}")]
    Statement { from: NodeId, to: NodeId, have: Rank, got: Rank },
}

impl Disk {
    /// Applies a batch.
    ///
    /// # Errors
    /// Returns [`Regression`] if it overwrites newer data. The batch is still applied, as on a real
    /// disk.
    pub(super) fn write(&mut self, batch: Batch) -> Result<(), Regression> {
        let mut outcome = Ok(());
        for write in batch {
            outcome = outcome.and(self.write_one(write));
        }
        outcome
    }

    fn write_one(&mut self, write: Write) -> Result<(), Regression> {
        match write {
            Write::OwnRecord(record) => return self.write_own(record),
            Write::Record(record) => return self.write_record(record),
            Write::Statement(statement) => return self.write_statement(statement),
            // A new run does not load evidence.
            Write::Evidence { .. } => {}
            Write::Alias { name, peer: Some(peer) } => _ = self.aliases.insert(name, peer),
            Write::Alias { name, peer: None } => _ = self.aliases.remove(&name),
            Write::ShareOffers(offers) => self.share_offers = offers,
            Write::Pin { name, peer } => _ = self.pins.insert(name, peer),
            Write::LastAddresses { peer, direct } => _ = self.last_addresses.insert(peer, direct),
            Write::LastSeen { peer, at } => _ = self.last_seen.insert(peer, at),
            Write::ForgetRecord(peer) => {
                self.records.remove(&peer);
                self.last_addresses.remove(&peer);
                self.last_seen.remove(&peer);
            }
            Write::DhtContacts(contacts) => self.dht_contacts = contacts,
            Write::GossipEntry { record, local } => {
                _ = self.gossip.insert(record.node_id(), (record, local))
            }
            Write::ForgetGossip(peer) => _ = self.gossip.remove(&peer),
            Write::Message(write) => self.mailbox.write(write),
            Write::Reference(write) => self.references.apply(write),
            Write::Fleet(write) => write.apply(&mut self.fleets),
            Write::Witness(WitnessWrite::Head { origin, held }) => {
                _ = self.heads.insert(origin, held)
            }
            Write::Witness(WitnessWrite::Fork(fork)) => self.forks.push(fork),
        }
        Ok(())
    }

    /// Stores the agent's record. A superseded run stores its successor's, which may have the same
    /// sequence.
    fn write_own(&mut self, record: Record) -> Result<(), Regression> {
        let got = record.rank();
        let Some(old) = self.own.replace(record.clone()) else { return Ok(()) };
        let reused = old.equivocates(&record) && old.instance == record.instance;
        if reused || record.precedence(&old).is_lt() {
            return Err(Regression::OwnRecord { have: old.rank(), got });
        }
        Ok(())
    }

    fn write_record(&mut self, record: Record) -> Result<(), Regression> {
        let (peer, got) = (record.node_id(), record.rank());
        let older = self.records.get(&peer).filter(|old| record.precedence(old).is_lt());
        let have = older.map(|old| old.rank());
        self.records.insert(peer, record);
        have.map_or(Ok(()), |have| Err(Regression::Record { peer, have, got }))
    }

    fn write_statement(&mut self, statement: SignedStatement) -> Result<(), Regression> {
        let (from, to, got) = (statement.from.node_id(), statement.to, statement.rank());
        match self.statements.insert((from, to), statement) {
            Some(old) if old.rank() > got => {
                Err(Regression::Statement { from, to, have: old.rank(), got })
            }
            _ => Ok(()),
        }
    }

    /// Returns the state that a new run loads at startup.
    pub(crate) fn stored(&self) -> Stored {
        Stored {
            own_record: self.own.clone(),
            records: self.records.values().cloned().collect(),
            statements: self.statements.values().cloned().collect(),
            share_offers: self.share_offers.clone(),
            aliases: self.aliases.iter().map(|(n, p)| (n.clone(), *p)).collect(),
            pins: self.pins.iter().map(|(n, p)| (n.clone(), *p)).collect(),
            last_addresses: self.last_addresses.iter().map(|(p, d)| (*p, d.clone())).collect(),
            last_seen: self.last_seen.iter().map(|(p, at)| (*p, *at)).collect(),
            dht_contacts: self.dht_contacts.clone(),
            gossip: self.gossip.values().cloned().collect(),
            fleets: self.fleets.clone(),
            messages: self.mailbox.stored(),
            references: self.references.clone(),
            heads: self.heads.values().cloned().collect(),
            forks: self.forks.clone(),
        }
    }

    /// Returns whether the stored statements show mutual trust between `me` and `peer`.
    pub(crate) fn mutual(&self, me: NodeId, peer: NodeId, now: Now) -> bool {
        let consents = |from, to| {
            self.statements.get(&(from, to)).is_some_and(|statement| statement.consents(now))
        };
        consents(me, peer) && consents(peer, me)
    }
}
