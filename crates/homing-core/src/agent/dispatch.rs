//! Rate-limits, authorises and dispatches incoming messages.
//!
//! Before `Hello`, only `Bye`, pings and (self-verifying) records are accepted. An untrusted peer
//! may request trust and send lookups to a public node. Everything else needs mutual trust.

use std::collections::BTreeSet;

use homing_base::limits::{DIRECT_ADDRESSES_MAX, RECORDS_PER_MESSAGE_MAX, RELAYS_MAX};
use homing_base::{NodeId, Now, Service};

use super::attestation::{Call, Gate};
use super::protocols::PROTOCOLS;
use super::protocols::PeerEvent;
use super::{Agent, MainDoor};
use crate::io::{Event, LinkId, Output, TrustState, Write};
use crate::limits::{ANSWER_RECORDS_MAX, WATCHES_MAX};
use crate::links::hello;
use crate::message::{
    ByeReason, Candidates, EchoReply, LookupKey, LookupRequest, LookupResponse, Message, Refusal,
};

impl Agent {
    pub(super) fn on_message(&mut self, now: Now, id: LinkId, message: Message) {
        let Some(link) = self.links.link_mut(id) else { return };
        *self.counters.messages_in.entry(message.kind()).or_default() += 1;
        let routed = PROTOCOLS
            .iter()
            .find_map(|(protocol, budget)| Some((protocol, budget, (protocol.payload)(&message)?)));
        if let Some((_, Some(budget), _)) = routed {
            let bucket =
                link.budgets.entry(message.kind()).or_insert_with(|| budget.bucket(now.mono));
            if !bucket.take(now.mono) {
                return (budget.shed)(&mut self.counters);
            }
        } else if !link.messages.take(now.mono) {
            self.counters.messages_shed += 1;
            return self.close(now, id, ByeReason::Overload);
        }
        link.liveness.on_heard(now.mono);
        if let Some(peer) = link.peer() {
            self.last_seen.insert(peer, now.wall);
        }
        let first_proof = !matches!(message, Message::Hello(_) | Message::Records(_));
        if first_proof && !matches!(message, Message::Bye(_) | Message::Ping(_)) {
            self.confirm(now, id);
        }
        let Some(link) = self.links.link(id) else { return };
        if let (Some((protocol, budget, payload)), Some(peer)) = (routed, link.peer()) {
            // High-volume protocols schedule their own wakeups instead of settling the agent.
            self.dirty |= budget.is_none();
            return (protocol.on_message)(self, now, id, peer, payload);
        }
        match (message, link.peer()) {
            (Message::Ping(token), _) => self.send(id, Message::Pong(token)),
            (Message::Pong(token), peer) => {
                if let Some(link) = self.links.link_mut(id) {
                    link.liveness.on_pong(now.mono, token);
                }
                if let Some(peer) = peer {
                    self.drop_duplicates(now, peer);
                }
            }
            (message, peer) => {
                self.dirty = true;
                self.on_control_message(now, id, peer, message);
            }
        }
    }

    fn on_control_message(&mut self, now: Now, id: LinkId, peer: Option<NodeId>, message: Message) {
        match (message, peer) {
            (Message::Hello(hello), _) => self.on_hello(now, id, &hello),
            (Message::Bye(reason), _) => self.on_bye(now, id, reason),
            (Message::Records(list), _) => {
                if list.len() > RECORDS_PER_MESSAGE_MAX {
                    return self.close_for_violation(now, id, "too many records in one message");
                }
                self.on_records(now, id, &list);
            }
            (Message::Trust(sync), Some(peer)) => self.on_trust(now, id, peer, &sync),
            (Message::Candidates(c), Some(peer)) => self.on_candidates(now, id, peer, c),
            (Message::Ask(ask), Some(peer)) => self.on_ask(now, id, peer, &ask),
            (Message::Answer(answer), Some(peer)) => self.on_answer(now, id, peer, &answer),
            (Message::Watch(keys), Some(peer)) => self.on_watch(now, id, peer, keys),
            (Message::Echo(token), Some(peer)) => self.on_echo(now, id, peer, token),
            (Message::EchoReply(reply), Some(peer)) => self.on_echo_reply(now, id, peer, reply),
            _ => {}
        }
    }

    /// Marks a link as confirmed: the peer has authenticated us too.
    fn confirm(&mut self, now: Now, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        let Some(proven) = link.proven.as_mut().filter(|p| !p.confirmed) else { return };
        proven.confirmed = true;
        let peer = proven.peer;
        self.on_clocks_agree(peer);
        self.dirty = true;
        self.drop_duplicates(now, peer);
    }

    fn close_for_violation(&mut self, now: Now, id: LinkId, what: &str) {
        self.notify(Event::Misbehaviour { link: id, what: what.to_owned() });
        self.close(now, id, ByeReason::Protocol);
    }

    fn on_candidates(&mut self, now: Now, id: LinkId, peer: NodeId, candidates: Candidates) {
        // The peer resends its candidates once trust is mutual here too.
        if !self.is_admitted(now, peer) {
            return;
        }
        let Some(record) = self.known.record(peer) else { return };
        let (key, instance) = (record.public_key, record.instance);
        if candidates.direct.len() > DIRECT_ADDRESSES_MAX
            || candidates.relays.len() > RELAYS_MAX
            || !candidates.relays.iter().all(homing_base::RelayRef::is_well_formed)
        {
            return self.close_for_violation(now, id, "invalid or too many candidates");
        }
        let over = self.links.link(id).and_then(|l| l.proven).map(|p| p.instance);
        if over != Some(instance) {
            return;
        }
        if !hello::binds(&key, instance, candidates.endpoint, candidates.proof.as_deref()) {
            return self.close_for_violation(now, id, "candidates lack a valid endpoint proof");
        }
        if !candidates.direct.is_empty()
            && self.last_addresses.get(&peer) != Some(&candidates.direct)
        {
            self.persist(vec![Write::LastAddresses { peer, direct: candidates.direct.clone() }]);
            self.last_addresses.insert(peer, candidates.direct.clone());
        }
        if self.admission.note(candidates.endpoint, peer, true) {
            self.outputs.push_back(Output::Admit { endpoint: candidates.endpoint, peer });
        }
        let port_prediction = candidates.port_prediction == Some(true);
        let Candidates { endpoint, direct, relays, network, .. } = candidates;
        let is_same = |old: &&MainDoor| old.endpoint == endpoint && old.direct == direct;
        let since = self.candidates.get(&peer).filter(is_same).map_or(now.mono, |old| old.since);
        let door = MainDoor { endpoint, direct, relays, network, port_prediction, since };
        self.candidates.insert(peer, door);
        self.on_peer_event(now, PeerEvent::Changed);
        self.drop_duplicates(now, peer);
    }

    fn on_ask(&mut self, now: Now, id: LinkId, peer: NodeId, ask: &LookupRequest) {
        if !self.settings.public && !self.is_admitted(now, peer) {
            return;
        }
        let records = self.records_for(now, &ask.key);
        if records.is_empty() && self.start_delegated_lookup(now, id, ask) {
            return;
        }
        self.counters.asks_answered += 1;
        self.send(id, Message::Answer(LookupResponse { id: ask.id, records }));
    }

    pub(super) fn records_for(&self, now: Now, key: &LookupKey) -> Vec<minicbor::bytes::ByteVec> {
        let own = self.own.superseded().or(self.own.record());
        let mut found: Vec<&homing_base::Record> = Vec::new();
        match key {
            LookupKey::NodeId(id) => found.extend(self.known.valid(now, *id)),
            LookupKey::Address(prefix) => {
                found.extend(
                    self.known.by_address(*prefix).and_then(|id| self.known.valid(now, id)),
                );
            }
            LookupKey::Name(name) => {
                let ids = self.known.claimants(now, name);
                found.extend(ids.into_iter().filter_map(|id| self.known.valid(now, id)));
            }
        }
        found.extend(own.filter(|r| key.is_about(r)));
        let gossiped = self.gossiped_about(key);
        let is_new = |r: &&homing_base::Record| found.iter().all(|f| f.node_id() != r.node_id());
        let gossiped: Vec<_> = gossiped.iter().filter(is_new).collect();
        found.extend(gossiped);
        found.truncate(ANSWER_RECORDS_MAX);
        found.into_iter().map(|r| r.bytes().to_vec().into()).collect()
    }

    fn on_watch(&mut self, now: Now, id: LinkId, peer: NodeId, keys: Vec<NodeId>) {
        if !self.settings.public && !self.is_admitted(now, peer) {
            return;
        }
        if let Some(link) = self.links.link_mut(id) {
            link.watches = keys.into_iter().take(WATCHES_MAX).collect::<BTreeSet<_>>();
        }
    }

    pub(super) fn on_echo(&mut self, now: Now, id: LinkId, peer: NodeId, token: u64) {
        let refused = match self.effective_trust(now, peer) {
            TrustState::Mutual if self.allows(peer, &ping()) => {
                match self.link_gate(now, id, Some(Service::PING)) {
                    Gate::Open => None,
                    Gate::Wait => return self.hold_call(now, peer, Call::Echo { link: id, token }),
                    Gate::Closed(_) => Some(Refusal::ScopeDenied),
                }
            }
            TrustState::Mutual => Some(Refusal::ScopeDenied),
            TrustState::Expired => Some(Refusal::TrustExpired),
            _ => Some(Refusal::NotTrusted),
        };
        self.send(id, Message::EchoReply(EchoReply { token, refused }));
    }
}

/// Returns the service that a peer needs in its grant to ping this agent.
fn ping() -> Service {
    Service::PING.parse().expect("a service name")
}
