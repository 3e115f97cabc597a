//! The list of the agent's parts, and the questions that concern several of them.

use std::collections::BTreeSet;

use homing_types::fleet::FleetId;
use homing_types::{IdentityKey, NodeId, Now, Record};

use super::access::{Access, Relation};
use super::authorization::{self, Authorization};
use super::connections::Connections;
use super::context::{Context, Effects, Part};
use super::dialer::{Dialer, Seed};
use super::directory::Directory;
use super::instance::Instance;
use super::lookups::Lookups;
use super::protocols::{self, with_protocols};
use super::requests::Requests;
use super::statements::Statements;
use crate::io::{Failure, Settings, Stored};
use crate::limits::{LINKS_MAX, LINKS_PUBLIC_MAX};
use crate::restrictions::MESH_ONLY;
use crate::rng::SeededRng;

/// What the parts are created from. Each takes its share of `stored`.
pub(crate) struct Setup<'a> {
    pub now: Now,
    pub settings: Settings,
    pub key: IdentityKey,
    pub me: NodeId,
    pub stored: Stored,
    pub rng: &'a mut SeededRng,
}

/// A part's state, which is one field of [`State`].
pub(crate) trait Field {
    fn of(state: &mut State) -> &mut Self;
}

/// Calls a function with one part.
pub(super) type Visit = fn(&mut State, &mut Effects, &mut dyn FnMut(&mut dyn Part));

macro_rules! define_state {
    ($($field:ident: $part:ty,)*) => {
        /// Everything that the agent knows. No part can change the first four fields.
        pub(crate) struct State {
            /// The time of the latest input.
            pub now: Now,
            pub settings: Settings,
            pub key: IdentityKey,
            pub me: NodeId,
            $(pub $field: $part,)*
        }

        impl State {
            pub(super) fn new(mut setup: Setup<'_>) -> Self {
                $(let $field = <$part>::new(&mut setup);)*
                let Setup { now, settings, key, me, .. } = setup;
                Self { now, settings, key, me, $($field,)* }
            }
        }

        $(impl Field for $part {
            fn of(state: &mut State) -> &mut Self {
                &mut state.$field
            }
        })*

        /// Every part, in the order in which they tick and see a change.
        pub(super) const PARTS: &[Visit] =
            &[$(|state, effects, call| call(&mut Context::<$part>::new(state, effects)),)*];
    };
}

macro_rules! parts {
    ($($(#[$doc:meta])* $variant:ident = $number:tt, $kind:tt, $module:ident::$part:ident;)*) => {
        define_state! {
            instance: Instance,
            statements: Statements,
            connections: Connections,
            directory: Directory,
            $($module: protocols::$module::$part,)*
            authorization: Authorization,
            lookups: Lookups,
            dialer: Dialer,
            requests: Requests,
        }
    };
}

with_protocols!(parts);

impl State {
    /// Returns whether this run has neither stopped nor been superseded.
    pub(crate) fn is_active(&self) -> bool {
        !self.instance.stopped && self.instance.own.superseded().is_none()
    }

    /// Refuses a command that signs or sends while a newer instance runs elsewhere.
    pub(crate) fn check_active(&self) -> Result<(), Failure> {
        match self.instance.own.superseded() {
            Some(newer) => Err(Failure::Superseded { by: newer.instance }),
            None => Ok(()),
        }
    }

    /// Returns whether the main door is an endpoint of its own, hidden from strangers.
    pub(crate) fn has_two_doors(&self) -> bool {
        self.settings.main != self.settings.instance
    }

    /// Returns whether the settings or a fleet name a relay for this agent.
    pub(crate) fn has_relay(&self) -> bool {
        !self.settings.relays.is_empty() || !self.dialer.fleet_relays.is_empty()
    }

    /// Returns whether the settings or a fleet name a public relay.
    pub(crate) fn uses_public_relay(&self) -> bool {
        self.named_relays().any(|relay| relay.is_among(&self.settings.public_relays))
    }

    /// Returns whether they name a relay that has a node.
    pub(crate) fn has_relay_node(&self) -> bool {
        self.named_relays().any(|relay| !relay.is_among(&self.settings.public_relays))
    }

    /// Returns the same, or whether this agent is connected to such a relay.
    pub(crate) fn is_behind_relay(&self) -> bool {
        self.has_relay_node() || (self.instance.is_relayed() && !self.uses_public_relay())
    }

    /// Returns whether a relay's node or a registry spreads this agent's record, linked or not.
    pub(crate) fn has_carrier(&self) -> bool {
        self.is_behind_relay() || self.dialer.seeds.iter().any(|seed| seed.is_public)
    }

    /// Returns whether this member has a relay's node or a registry for a fleet, linked or not.
    pub(crate) fn expects_carrier(&self, id: FleetId) -> bool {
        let own = self.fleets.machine.relays_of(id);
        let mut relays = self.settings.relays.iter().chain(&own);
        !self.settings.public
            && (relays.any(|relay| !relay.is_among(&self.settings.public_relays))
                || self.dialer.seeds.iter().any(Seed::is_registry))
    }

    fn named_relays(&self) -> impl Iterator<Item = &homing_types::RelayRef> {
        self.settings.relays.iter().chain(self.dialer.fleet_relays.iter().flatten())
    }

    /// Returns the number of links beyond which new ones are refused.
    pub(crate) fn links_max(&self) -> usize {
        if self.settings.public { LINKS_PUBLIC_MAX } else { LINKS_MAX }
    }

    /// Returns an identity's best record from the directory or gossip, or this run's own.
    pub(crate) fn newest_record(&self, node: NodeId) -> Option<&Record> {
        if node == self.me {
            return self.instance.own.record();
        }
        let gossiped = protocols::gossip::record_of(self, &node);
        self.directory.known.record(node).into_iter().chain(gossiped).max_by(|a, b| a.precedence(b))
    }

    /// Returns whether the gateway is a sandbox's way out, or was on the previous host.
    pub(crate) fn is_sandboxed(&self) -> bool {
        self.settings.is_sandboxed || self.authorization.restrictions.has_lost_setting(MESH_ONLY)
    }

    /// Collects what decides a peer's access.
    pub(crate) fn access(&self, now: Now, peer: NodeId) -> Access<'_> {
        crate::work::count();
        Access {
            now,
            me: self.me,
            peer,
            is_sandboxed: self.is_sandboxed(),
            endpoint: None,
            pair: self.statements.trust.pair(peer),
            fleets: &self.fleets.machine,
            services: &self.authorization.services,
            restrictions: &self.authorization.restrictions,
            report: authorization::current_report(self, peer),
            presumes_return: false,
        }
    }

    /// Returns whether the main door is open to the peer: it is trusted pairwise, or is a member
    /// that this agent is working with.
    pub(crate) fn is_admitted(&self, peer: NodeId) -> bool {
        self.is_pairwise(peer) || self.fleets.is_contact(peer)
    }

    /// Returns whether the peer is trusted without being a member.
    pub(crate) fn is_pairwise(&self, peer: NodeId) -> bool {
        self.statements.trust.is_mutual(self.now, peer)
            && self.access(self.now, peer).relation() == Relation::Pairwise
    }

    /// Returns whether trust is mutual and has not lapsed with a membership that it depends on.
    pub(crate) fn has_handshake(&self, peer: NodeId) -> bool {
        self.statements.trust.is_mutual(self.now, peer)
            && self.access(self.now, peer).relation().is_trusted()
    }

    /// Lists the peers for which [`State::has_handshake`] holds.
    pub(crate) fn handshakes(&self) -> impl Iterator<Item = NodeId> {
        self.statements.trust.mutual(self.now).filter(|peer| self.has_handshake(*peer))
    }

    /// Returns whether the peer is a contact or has a statement, name, seed, pending command or
    /// unread message.
    pub(crate) fn is_related(&self, peer: NodeId) -> bool {
        self.statements.trust.pair(peer).is_some()
            || self.fleets.is_contact(peer)
            || self.directory.names.mentions(peer)
            || self.dialer.is_seed(peer)
            || self.mail.machine.is_holder(peer)
            || self.requests.waits_for(peer)
    }

    /// Lists the peers whose moves this agent watches.
    pub(crate) fn related(&self) -> BTreeSet<NodeId> {
        let names = &self.directory.names;
        let pairs = self.statements.trust.iter().map(|(peer, _)| peer);
        let named = names.aliases().values().chain(names.pins().values()).copied();
        let all = pairs.chain(named).chain(self.requests.peers()).chain(self.fleets.contacts());
        all.chain(self.mail.machine.holders()).filter(|peer| *peer != self.me).collect()
    }
}
