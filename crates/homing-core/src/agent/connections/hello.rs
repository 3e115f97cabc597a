//! Authenticates links: both sides send `Hello`, whose record must name the link's endpoint.

use homing_types::{Generation, NodeId, Record, RecordError, UnverifiedRecord};
use tracing::debug;

use super::Connections;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::dialer;
use crate::agent::protocols::{dht, gossip, introductions};
use crate::agent::state::State;
use crate::io::{Door, Event, LinkId, LinkUp, Reach};
use crate::limits::{LINKS_PER_PEER_MAX, LINKS_STRANGERS_MAX, LINKS_UNPROVEN_MAX};
use crate::links::hello::{self, HelloError};
use crate::links::{Link, PeerIdentity};
use crate::message::{ByeReason, Hello, MESH_VERSION, Message, Socket};
use crate::records::cache::Freshness;

/// Returns the `Hello` for an ordinary link of the main door, once this agent has a record.
pub(crate) fn own_hello(state: &State) -> Option<Hello> {
    Some(Hello {
        version: MESH_VERSION,
        record: state.instance.own.record()?.bytes().to_vec(),
        proof: state.instance.main_proof.clone(),
        public: state.settings.public.then_some(true),
        software: Some(state.settings.software.clone()),
        dht: dht::announced_role(state),
        brief: None,
        leaf: gossip::is_leaf(state).then_some(true),
        pace: super::pace::to_announce(state),
        seen: None,
    })
}

impl Context<'_, Connections> {
    pub(crate) fn on_link_up(&mut self, up: LinkUp) {
        let links = &self.connections.links;
        let crowded = links.len() >= self.links_max()
            || (up.dial.is_none() && links.unproven_inbound() >= LINKS_UNPROVEN_MAX);

        // Even a link that is refused enters the table, because it is closed like any other.
        let link = Link::new(self.now.mono, up, !self.has_two_doors() || up.door == Door::Main);
        let welcome = introductions::hello_for(self, &link);
        self.own().links.insert(link);

        if up.dial.is_none() && self.instance.own.replaced == Some(up.remote) {
            self.own().taken_over = Some(up.remote);
        }

        match self.instance.own.superseded().cloned() {
            _ if self.instance.stopped => self.close(up.link, ByeReason::Stopping),
            _ if crowded => self.close(up.link, ByeReason::Overload),
            None => {
                self.send_hello(up.link);
                self.send_candidates_early(up.link);
                // The host has admitted us already, so streams need not wait for its `Hello`.
                if let Some(hello) = welcome {
                    self.take_hello(up.link, &hello, true);
                }
            }
            // A superseded run waits for its successor's `Hello`, and redirects everyone else.
            // QUIC shows the successor the link's stream only once something is sent on it.
            Some(successor) if up.remote == successor.instance && up.dial.is_some() => {
                self.send(up.link, Message::Ping(0))
            }
            Some(successor) => {
                self.emit(Change::StandbyReached);
                self.send_record(up.link, successor.bytes());
                self.close(up.link, ByeReason::Idle);
            }
        }
    }

    /// Sends `Hello`, provided this agent already has a record.
    pub(super) fn send_hello(&mut self, id: LinkId) {
        let Some((record, link)) = self.instance.own.record().zip(self.connections.links.link(id))
        else {
            return;
        };
        let is_for_dht = link.dial.is_some_and(|dial| self.dialer.is_for_dht(dial));
        let is_for_inquiry = link.dial.is_some_and(|dial| self.dialer.is_for_inquiry(dial));
        let brief = link.brief || is_for_inquiry || (is_for_dht && link.proven.is_none());
        let Some(mut hello) = own_hello(self) else { return };
        hello.proof.take_if(|_| !link.local_main);
        hello.dht.take_if(|_| is_for_inquiry);
        hello.seen = link.dial_back.theirs.map(Socket);
        hello.brief = (brief && link.dial.is_some()).then_some(true);
        let (sequence, peer) = (record.sequence, link.peer());
        if let Some(link) = self.link_mut(id) {
            (link.brief, link.last_sent.record) = (brief, Some(sequence));
        }
        self.send(id, Message::Hello(hello));
        if let Some(peer) = peer {
            self.emit(Change::PeerChanged(peer));
        }
    }

    pub(crate) fn on_hello(&mut self, id: LinkId, hello: &Hello) {
        self.take_hello(id, hello, false);
    }

    fn take_hello(&mut self, id: LinkId, hello: &Hello, confirmed: bool) {
        let now = self.now;
        let Some(link) = self.link_mut(id) else { return };
        if let Some(peer) = link.peer() {
            // A repeated `Hello` can carry a new record, DHT role or gossip role.
            let stopped_serving = link.dht == Some(true) && hello.dht != Some(true);
            link.dht = hello.dht;
            link.is_leaf = hello.leaf == Some(true);
            self.on_records(id, &[hello.record.clone().into()]);
            return self.emit(Change::HelloRepeated { link: id, peer, stopped_serving });
        }

        let Link { dial, remote, .. } = *link;
        let verified = hello::verify(now, hello, remote, |it| self.directory.known.valid(now, it));
        let record = match verified {
            Ok(record) => Box::new(record),
            Err(error) => return self.refuse_hello(id, hello, &error),
        };

        let (peer, instance) = (record.node_id(), record.instance);
        if peer == self.me && instance == self.settings.instance {
            debug!(link = id.0, "dialled ourselves");
            if let Some(dial) = dial {
                self.emit(Change::DialledSelf(dial));
            }
            return self.close(id, ByeReason::Idle);
        }

        // A record verifies itself, so it counts even if the link is refused below.
        self.emit(Change::RecordFound { record: record.clone(), from: Some(id) });
        if peer == self.me {
            return self.emit(Change::OwnInstanceGreeted { link: id, record });
        }

        if let Some(known) = self.directory.known.record(peer) {
            let is_replaced = (known.instance != instance
                || known.generation() > record.generation())
                && self.directory.known.freshness(&record) == Freshness::Older;
            // An identity that lost its store needs to learn its trust floor and what it offered.
            let has_moved = known.instance != instance
                && self.instance.own.record().is_some()
                && (self.settings.public || self.is_related(peer));
            if is_replaced || has_moved || known.trust_floor > record.trust_floor {
                let bytes = known.bytes().to_vec();
                self.send_record(id, &bytes);
            }
            if is_replaced {
                return self.close(id, ByeReason::Superseded);
            }
        }

        let is_for_inquiry = dial.is_some_and(|dial| self.dialer.is_for_inquiry(dial));
        if let Some(link) = self.link_mut(id) {
            link.brief |= link.dial.is_none() && hello.brief == Some(true);
            link.dht = hello.dht.filter(|_| !is_for_inquiry);
            link.is_leaf = hello.leaf == Some(true);
            if let Some(millis) = hello.pace {
                link.liveness.set_pace(now.mono, millis);
            }
            if hello.public == Some(true) {
                link.liveness.tolerate_delays(now.mono.since(link.up_at));
            }
            link.liveness.on_answer(now.mono, now.mono.since(link.up_at));
            link.place = Some(Reach::of(&record));
            link.dial_back.ours = hello.seen.map(|seen| seen.0);
            link.software = hello.software.as_deref().map(hello::software);
        }

        // A working key may have been replaced, which is checked before the link counts as proven.
        let public = hello.public == Some(true);
        let identity = PeerIdentity { peer, instance, public, at: now.mono, confirmed };
        self.emit(match record.generation() {
            Generation::ROOT => Change::HelloVerified { link: id, identity },
            generation => Change::WorkingKeyGreeted { link: id, identity, generation },
        });
    }

    fn refuse_hello(&mut self, id: LinkId, hello: &Hello, error: &HelloError) {
        debug!(link = id.0, %error, "hello refused");
        if let HelloError::Record(error) = error {
            self.count_refused(error);
            // A running agent renews its record long before it expires.
            if let RecordError::FromTheFuture { .. } | RecordError::Expired { .. } = error
                && let Ok(record) = UnverifiedRecord::parse(&hello.record)
                    .and_then(UnverifiedRecord::verify_signature)
            {
                self.report_untimely_record(record.node_id(), record.issued);
            }
        }
        if let HelloError::Version { peer, version } = *error {
            self.report_other_version(id, peer, version);
        }
        if error.is_misbehaviour() {
            self.notify(Event::Misbehaviour { link: id, what: error.to_string() });
        }
        self.close(id, error.bye());
    }

    /// Closes a link to another instance of this identity, and tells it if it has been superseded.
    pub(super) fn dismiss_own_instance(&mut self, id: LinkId, theirs: &Record) {
        match self.instance.newest_record().filter(|r| r.precedence(theirs).is_gt()).cloned() {
            Some(newest) => {
                self.send_record(id, newest.bytes());
                self.close(id, ByeReason::Superseded);
            }
            None => self.close(id, ByeReason::Idle),
        }
    }

    pub(super) fn on_proven(&mut self, id: LinkId, identity: PeerIdentity) {
        let (peer, now) = (identity.peer, self.now);
        let Some(link) = self.connections.links.link(id) else { return };
        let (dial, remote) = (link.dial, link.remote);
        let is_first = !self.connections.links.has_persistent(peer) && !link.brief;
        if let Some(reason) = self.objection(link, peer) {
            return self.close(id, reason);
        }

        self.own().links.prove(id, identity);
        self.own().other_versions.forget(peer);

        // A peer that dials again may have lost the link that is quiet here.
        self.use_links_of(peer);
        self.own().last_seen.insert(peer, now.wall);
        self.counters().links_proven += 1;

        if let Some(dial) = dial {
            self.note_answer(id, dial, peer);
            self.emit(Change::DialSucceeded { dial, peer });
        }
        debug!(peer = %peer.fmt_short(), link = id.0, "link proven");
        if is_first {
            self.notify(Event::PeerConnected { peer, link: id });
        }

        self.note_endpoint(remote, peer);
        self.send_own_record(id);
        self.send_trust(peer);
        self.send_candidates(peer);

        self.emit(Change::LinkUp { link: id, peer });
        self.emit(Change::PeerChanged(peer));
    }

    /// Returns the reason to refuse a link whose `Hello` was valid, if there is one.
    fn objection(&self, link: &Link, peer: NodeId) -> Option<ByeReason> {
        let links = &self.connections.links;
        if link.dial.is_some_and(|dial| !dialer::is_expected(self, dial, peer)) {
            debug!(peer = %peer.fmt_short(), link = link.id.0, "an unexpected peer answered");
            return Some(ByeReason::Idle);
        }
        if links.of(peer).count() >= LINKS_PER_PEER_MAX {
            return Some(ByeReason::Duplicate);
        }
        if self.settings.public || link.brief || self.is_related(peer) {
            return None;
        }
        (self.connections.strangers.len() >= LINKS_STRANGERS_MAX).then_some(ByeReason::Overload)
    }
}
