//! Tracks pending requests. After its RTO a request is *late*: the lookup moves on, but a response
//! is still accepted until twice the RTO.

use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::contact::Contact;
use super::io::Class;
use super::limits::{DIAL_ALLOWANCE, FLIGHTS_MAX};

/// The capacity an idle node keeps allocated.
const REQUESTS_KEPT: usize = 8;

/// The reason for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A step of a lookup.
    Step {
        lookup: u64,
        class: Class,
    },
    /// Stores a replica at the end of a lookup.
    Copy {
        lookup: u64,
        class: Class,
    },
    /// Repairs, caches or syncs a value; the result is ignored.
    Push,
    /// Checks that a table entry is alive.
    Probe,
    /// Verifies a referral.
    Verify,
    /// Measures a spare's latency.
    Sample,
    Exchange,
    Refresh,
    /// Checks whether an evicted or unknown node leads to another partition.
    Heal,
    /// Offers value digests.
    Offer,
}

impl Purpose {
    /// Returns the traffic class for accounting.
    #[must_use]
    pub(super) fn class(&self) -> Class {
        match self {
            Purpose::Step { class, .. } | Purpose::Copy { class, .. } => *class,
            _ => Class::Maintenance,
        }
    }

    fn is_ping(&self) -> bool {
        matches!(self, Purpose::Probe | Purpose::Verify | Purpose::Sample)
    }
}

/// A request awaiting its response.
#[derive(Clone, Debug)]
pub(super) struct Request<P> {
    pub(super) id: u32,
    pub(super) to: Contact<P>,
    pub(super) purpose: Purpose,
    pub(super) sent: Mono,
    /// Its RTO has passed.
    pub(super) late: bool,
    deadline: Mono,
    timeout: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct PendingRequests<P> {
    list: Vec<Request<P>>,
    next_id: u32,
    next_deadline: Mono,
}

impl<P> PendingRequests<P> {
    pub(super) fn new(first_id: u32) -> Self {
        Self { list: Vec::new(), next_id: first_id, next_deadline: Mono::MAX }
    }

    /// Registers a request and returns its ID, or `None` if too many are pending.
    pub(super) fn register(
        &mut self,
        to: Contact<P>,
        purpose: Purpose,
        timeout: Duration,
        now: Mono,
    ) -> Option<u32> {
        if self.list.len() >= FLIGHTS_MAX {
            return None;
        }
        self.next_id = self.next_id.wrapping_add(1).max(1);
        let (id, deadline) = (self.next_id, now.after(timeout));
        self.next_deadline = self.next_deadline.min(deadline);
        self.list.push(Request { id, to, purpose, sent: now, late: false, deadline, timeout });
        Some(id)
    }

    /// Removes and returns the request that a response belongs to.
    pub(super) fn complete(&mut self, id: u32, from: &NodeId) -> Option<Request<P>> {
        let at = self.list.iter().position(|f| f.id == id && f.to.id == *from)?;
        Some(self.remove(at))
    }

    fn remove(&mut self, at: usize) -> Request<P> {
        let request = self.list.swap_remove(at);
        if self.list.is_empty() && self.list.capacity() > REQUESTS_KEPT {
            self.list = Vec::new();
        }
        request
    }

    /// Returns the next overdue request. Each is returned twice: when it becomes late and when it
    /// is removed.
    pub(super) fn overdue(&mut self, now: Mono) -> Option<Request<P>>
    where
        P: Clone,
    {
        if self.next_deadline > now {
            return None;
        }
        let Some(at) = self.list.iter().position(|f| f.deadline <= now) else {
            let deadlines = self.list.iter().map(|f| f.deadline);
            self.next_deadline = deadlines.min().unwrap_or(Mono::MAX);
            return None;
        };
        if self.list[at].late {
            return Some(self.remove(at));
        }
        let request = self.list[at].clone();
        self.list[at].late = true;
        self.list[at].deadline = request.deadline.after(request.timeout);
        Some(request)
    }

    /// Extends the deadlines of requests to `peer` while it is being dialled.
    pub(super) fn hold(&mut self, peer: &NodeId, now: Mono) {
        for request in self.list.iter_mut().filter(|f| f.to.id == *peer && !f.late) {
            request.deadline = request.deadline.max(now.after(DIAL_ALLOWANCE));
        }
    }

    /// Restarts the timers of requests to `peer` once it is connected.
    pub(super) fn release(&mut self, peer: &NodeId, now: Mono) {
        for request in self.list.iter_mut().filter(|f| f.to.id == *peer) {
            request.sent = now;
            request.deadline = now.after(request.timeout);
            self.next_deadline = self.next_deadline.min(request.deadline);
        }
    }

    /// Removes and returns all requests to `peer`.
    pub(super) fn abandon(&mut self, peer: &NodeId) -> Vec<Request<P>> {
        let (gone, left) =
            std::mem::take(&mut self.list).into_iter().partition(|f| f.to.id == *peer);
        self.list = left;
        gone
    }

    /// Returns a lower bound on the next deadline.
    pub(super) fn next_deadline(&self) -> Mono {
        self.next_deadline
    }

    /// Returns the pending requests to `peer`.
    pub(super) fn to(&self, peer: &NodeId) -> impl Iterator<Item = &Request<P>> {
        self.list.iter().filter(move |f| f.to.id == *peer)
    }

    /// Returns the pending pings that are not late.
    pub(super) fn pings(&self) -> impl Iterator<Item = &Request<P>> {
        self.list.iter().filter(|f| f.purpose.is_ping() && !f.late)
    }

    /// Returns whether a lookup has pending requests that are not late.
    pub(super) fn busy_with(&self, lookup: u64) -> bool {
        self.list.iter().any(|f| {
            !f.late
                && matches!(f.purpose,
                Purpose::Step { lookup: l, .. } | Purpose::Copy { lookup: l, .. } if l == lookup)
        })
    }
}
