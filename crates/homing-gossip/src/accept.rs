//! Admits records to the table after checking novelty, rate limits, signature and lifetime.

use homing_types::{InvalidValue, NodeId, Now, Seq};

use super::limits::{FORGED_MAX, MUTE, OFFENDERS_MAX, PASSING_MAX};
use super::message::RecordInTransit;
use super::table::{Freshness, Put};
use super::value::{Claim, Value, announced, prefix};
use super::{ForwardedRecord, Gossip, GossipInput, GossipOutput};

/// The result of receiving a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reception {
    /// The record was new, and has been verified and forwarded.
    Fresh,
    /// The record was already known.
    Again,
    /// The record was rejected.
    Refused,
}

impl<V: Value> Gossip<V> {
    /// Publishes this node's own value or one registered with it.
    pub(super) fn publish(&mut self, now: Now, value: V) {
        let id = value.signer();
        if value.expires() <= now.wall {
            return;
        }
        if let Put::Kept { contradicts } = self.table.put(now, value.clone(), 0, true) {
            self.outputs.push_back(GossipOutput::Persist { value: value.clone(), local: true });
            self.changed = Some(now.wall);
            self.report(contradicts, &value);
            self.shed(now);
            self.finish_pull(prefix(&id), value.rank());
            self.spread(now, &value, 0, None, false);
        }
    }

    /// Stores and spreads the verified value of a neighbour that does not gossip itself.
    pub fn adopt(&mut self, now: Now, value: V) {
        let Ok((_, claim)) = V::parse(&value.wire()) else { return };
        let freshness = self.freshness(&claim, now);
        if matches!(freshness, Freshness::Fresh { .. } | Freshness::Disputed) {
            let newcomer = freshness == Freshness::Fresh { newcomer: true };
            self.finish_pull(prefix(&claim.id), claim.rank);
            self.take(now, value, claim.id, 1, false, newcomer);
            self.handle(now, GossipInput::Wakeup);
        }
    }

    pub(super) fn on_record(
        &mut self,
        now: Now,
        from: NodeId,
        carried: RecordInTransit<V::Wire>,
    ) -> Reception {
        let Ok((unverified, claim)) = V::parse(&carried.wire) else {
            self.blame(now, from);
            return Reception::Refused;
        };

        let place = prefix(&claim.id);
        let asked = self.wanted.get(&place).filter(|wanted| wanted.asked == Some(from));
        let (solicited, sync) = (asked.is_some(), asked.is_some_and(|wanted| wanted.sync));

        // Novelty is judged by the unverified claim, so that a duplicate costs no signature check.
        let freshness = self.freshness(&claim, now);
        match freshness {
            Freshness::Same => {
                self.stats.duplicates += 1;
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.shown(now.mono, place);
                    peer.acknowledge(now.mono, place);
                }
                self.finish_pull(place, claim.rank);
                return Reception::Again;
            }
            Freshness::Stale => {
                self.stats.stale += 1;
                self.finish_pull(place, claim.rank);
                return Reception::Refused;
            }
            Freshness::Fresh { .. } | Freshness::Disputed => {}
        }

        // The limits come before the signature, because verifying is the work that they protect.
        let newcomer = freshness == Freshness::Fresh { newcomer: true };
        if !self.has_budget(now, &from, solicited, newcomer) {
            self.stats.shed += 1;
            return Reception::Refused;
        }

        match V::verify(unverified, now) {
            Ok(value) => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.shown(now.mono, place);
                }
                self.finish_pull(place, claim.rank);
                self.take(now, value, from, carried.hops, sync, newcomer)
            }
            Err(InvalidValue::Untimely) => {
                self.stats.untimely += 1;
                self.finish_pull(place, claim.rank);
                Reception::Refused
            }
            Err(InvalidValue::Forged | InvalidValue::Malformed) => {
                self.blame(now, from);
                Reception::Refused
            }
        }
    }

    /// Compares a claim with the stored and recently forwarded records.
    fn freshness(&self, claim: &Claim, now: Now) -> Freshness {
        match self.passing.get(&claim.id) {
            Some(p) if p.mark == claim.mark => Freshness::Same,
            Some(p) if p.value.rank() >= claim.rank => Freshness::Stale,
            _ => self.table.freshness(claim, now),
        }
    }

    fn has_budget(&mut self, now: Now, from: &NodeId, solicited: bool, newcomer: bool) -> bool {
        let Some(peer) = self.peers.get_mut(from) else { return false };
        (solicited || peer.budget.pushes_in.take(now.mono))
            && (!newcomer || peer.budget.newcomers_in.take(now.mono))
            && self.verifies.take(now.mono)
    }

    fn take(
        &mut self,
        now: Now,
        value: V,
        from: NodeId,
        hops: u8,
        sync: bool,
        newcomer: bool,
    ) -> Reception {
        let id = value.signer();
        let kept = match self.table.put(now, value.clone(), hops, false) {
            Put::Kept { contradicts } => {
                self.report(contradicts, &value);
                self.shed(now);
                if newcomer && self.table.is_full() {
                    self.table.drop_entry(&id);
                }
                self.table.entry(&id).is_some()
            }
            Put::Lost { winner, is_new } => {
                if is_new {
                    self.outputs
                        .push_back(GossipOutput::Equivocation { kept: winner, other: value });
                }
                return Reception::Refused;
            }
            Put::Outside => false,
        };

        self.stats.accepted += 1;
        self.changed = Some(now.wall);
        if kept {
            self.outputs.push_back(GossipOutput::Persist { value: value.clone(), local: false });
        } else {
            // It is remembered briefly all the same, or it would go round in loops.
            self.pass(id, &value, hops);
        }
        let output = GossipOutput::Accepted { value: value.clone(), from, hops, kept };
        self.outputs.push_back(output);

        if sync {
            self.speed_up_rounds(now);
        }
        self.spread(now, &value, hops, Some(from), sync);
        Reception::Fresh
    }

    fn report(&mut self, contradicts: Option<V>, kept: &V) {
        if let Some(other) = contradicts {
            self.outputs.push_back(GossipOutput::Equivocation { kept: kept.clone(), other });
        }
    }

    fn shed(&mut self, now: Now) {
        for id in self.table.shed(now) {
            self.stats.behind += 1;
            self.outputs.push_back(GossipOutput::Forget(id));
        }
    }

    fn pass(&mut self, id: NodeId, value: &V, hops: u8) {
        let passing = ForwardedRecord { value: value.clone(), mark: value.mark(), hops };
        if self.passing.insert(id, passing).is_none() {
            self.passing_order.push_back(id);
        }
        if self.passing_order.len() > PASSING_MAX
            && let Some(first) = self.passing_order.pop_front()
        {
            self.passing.remove(&first);
        }
    }

    /// Penalises a peer for sending something that it should have rejected itself.
    fn blame(&mut self, now: Now, peer: NodeId) {
        self.stats.forged += 1;
        if self.offenders.len() >= OFFENDERS_MAX && !self.offenders.contains_key(&peer) {
            let least = self.offenders.iter().min_by_key(|(_, o)| (o.muted_until, o.forged));
            let least = least.map(|(id, _)| *id).expect("a full table is not empty");
            self.offenders.remove(&least);
        }
        let offence = self.offenders.entry(peer).or_default();
        offence.forged += 1;
        if offence.forged >= FORGED_MAX {
            *offence = super::Offence { forged: 0, muted_until: now.mono.after(MUTE) };
            self.outputs.push_back(GossipOutput::Muted { peer });
            self.reassign_pulls(now, &peer);
            if let Some(state) = self.peers.get_mut(&peer) {
                *state = super::Peer::new(now.mono, now.mono.after(MUTE));
                state.eager = false;
            }
        }
    }

    /// Returns the newest stored or in-transit record at `prefix`, with its hop count.
    pub(super) fn held(&self, now: Now, prefix: u64) -> Option<(&V, u8)> {
        let kept = self.table.at(prefix).map(|(_, e)| (&e.value, e.hops)).next();
        let passing = || {
            let mut ids = self.passing.iter().filter(|(id, _)| super::value::prefix(id) == prefix);
            ids.next().map(|(_, p)| (&p.value, p.hops))
        };
        kept.or_else(passing).filter(|(value, _)| value.expires() > now.wall)
    }

    /// Returns the sequence and short mark of the newest record at `prefix`.
    pub(super) fn version(&self, now: Now, prefix: u64) -> Option<(Seq, u32)> {
        let kept = self.table.at(prefix).next().filter(|(_, e)| e.value.expires() > now.wall);
        kept.map(|(_, e)| (announced(e.value.rank()), (e.mark >> 32) as u32)).or_else(|| {
            let passing = self.held(now, prefix)?.0;
            Some((announced(passing.rank()), (passing.mark() >> 32) as u32))
        })
    }

    /// Returns whether this version, or a later one, is or was known.
    pub(super) fn knows(&self, prefix: u64, sequence: Seq, mark: u32) -> bool {
        self.table.knows(prefix, sequence, mark)
    }
}
