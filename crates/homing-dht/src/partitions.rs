//! Heals network partitions.
//!
//! The two sides of a partition evict each other. Like Bamboo's `partition_check`, a node keeps a
//! sample of [`LOST_MAX`] evicted contacts and probes one every
//! [`super::limits::PARTITION_PROBE_INTERVAL`]. The sample is random so that ordinary churn does
//! not flush out the other side.
//!
//! Evicted contacts and unknown servers are asked for this node's neighbours. If the response lists
//! at least [`PARTITION_STRANGERS`] unknown ones, the node looks itself up starting from them. The
//! threshold keeps an ordinary join from triggering k lookups.

use homing_types::Now;

use super::Dht;
use super::contact::{Contact, Locator};
use super::io::Class;
use super::limits::{LOST_MAX, PARTITION_STRANGERS};
use super::message::Body;
use super::recovery::Timer;
use super::request::Purpose;
use super::search::{Goal, Lookup};
use super::value::Value;

impl<P: Locator, V: Value> Dht<P, V> {
    /// Remembers an evicted contact, replacing a random one if the list is full.
    pub(super) fn remember_evicted(&mut self, contact: Contact<P>) {
        if self.lost.iter().any(|c| c.id == contact.id) {
            return;
        }
        if self.lost.len() < LOST_MAX {
            self.lost.push(contact);
        } else {
            let at = self.below(LOST_MAX);
            self.lost[at] = contact;
        }
    }

    /// Asks a random evicted contact for this node's neighbours.
    pub(super) fn probe_evicted(&mut self, now: Now) {
        if self.lost.is_empty() {
            return;
        }
        let at = self.below(self.lost.len());
        let to = self.lost[at].clone();
        if self.table.entry(&to.id).is_some() {
            self.lost.swap_remove(at);
            return;
        }
        self.ask(to, Body::FindNode { target: self.me.id }, Purpose::Heal, now);
    }

    /// Asks an unknown server for this node's neighbours.
    pub(super) fn on_stranger(&mut self, stranger: Contact<P>, now: Now) {
        if stranger.id != self.me.id && self.table.entry(&stranger.id).is_none() {
            self.ask(stranger, Body::FindNode { target: self.me.id }, Purpose::Heal, now);
        }
    }

    /// Starts a lookup if a probe's response reveals another partition.
    pub(super) fn on_found_again(&mut self, from: &Contact<P>, named: Vec<Contact<P>>, now: Now) {
        if let Some(at) = self.lost.iter().position(|c| c.id == from.id) {
            self.lost.remove(at);
            self.suspected.clear();
        }
        let near = |id| self.table.is_sibling(id) && self.table.entry(id).is_none();
        let strangers = named.iter().filter(|c| c.id != self.me.id && near(&c.id)).count();
        if strangers < PARTITION_STRANGERS || self.lookups.values().any(Lookup::is_healing) {
            return named.iter().for_each(|c| self.on_referral(c));
        }
        let mut seeds = named;
        seeds.push(from.clone());
        let goal = Goal::Heal { known: self.table.len() };
        self.start(None, goal, self.me.id, seeds, Class::Maintenance, now);
    }

    /// Republishes this node's values if the merge added many contacts.
    pub(super) fn on_healed(&mut self, known: usize, now: Now) {
        if self.table.len() >= known + PARTITION_STRANGERS.max(known / 4) {
            self.timers.set(Timer::Republish, now.mono);
        }
    }
}
