//! Decides whether this agent is a DHT server or a client.
//!
//! In `auto` mode a public node serves. So does a node that peers have [dialled
//! back](crate::reachability), unless only its own network has and it knows public contacts. A
//! relay-only node serves while fewer than k directly reachable servers are known. A node starts
//! serving immediately and stops only after being unsuitable for a minute.
//!
//! These rules do not apply to a fleet's member that has a relay or a public server, even one that
//! is down. It is a *passive* client, which does no routine maintenance.

use std::net::SocketAddr;

use tracing::debug;

use super::{DhtState, Purpose};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::instance;
use crate::audit::entry::{Fact, RoleChange};
use crate::io::DhtRole;
use crate::limits::DHT_ROLE_DELAY;
use crate::reachability::Range;
use homing_dht::DhtCommand;
use homing_types::ip::is_public;

impl Context<'_, DhtState> {
    /// Switches between server and client as needed and announces the change on every link.
    pub(super) fn review_role(&mut self) {
        let now = self.now;
        self.review_passivity();
        let fits = self.should_serve();
        let first = self.instance.own.record().is_none();
        let Some(dht) = self.node_mut() else { return };
        if dht.serving == fits {
            dht.bootstrap.unsuitable_since = None;
            return;
        }

        // A server stays one for a while, so that a short disturbance does not change its role
        // twice.
        let since = *dht.bootstrap.unsuitable_since.get_or_insert(now.mono);
        let deferred =
            dht.serving && !first && !dht.passive && now.mono.since(since) < DHT_ROLE_DELAY;
        if deferred {
            return;
        }

        dht.bootstrap.unsuitable_since = None;
        dht.serving = fits;
        dht.machine.set_server(fits);
        if fits && !dht.machine.table().is_empty() {
            // Its siblings have met it as a client, and left it out of their tables.
            dht.start(Purpose::Nothing, DhtCommand::Join { seeds: Vec::new() });
        }

        debug!(serving = fits, "role in the DHT changed");
        self.audit(Fact::Role(RoleChange { role: "dht_server".into(), on: fits }));
        self.emit(Change::DhtRoleChanged);
    }

    fn review_passivity(&mut self) {
        let Some(dht) = self.dht.node.as_deref() else { return };
        let is_member =
            dht.settings.role == DhtRole::Auto && !self.settings.public && self.fleets.has_joined();
        let has_server = self.is_behind_relay()
            || self.dialer.seeds.iter().any(|seed| seed.serves_dht)
            || self.connections.links.public().any(|link| !link.brief && link.dht == Some(true));
        let passive = is_member && has_server;
        self.with_node(|dht| {
            dht.passive = passive;
            dht.machine.set_passive(passive);
        });
    }

    fn should_serve(&self) -> bool {
        let Some(dht) = self.dht.node.as_deref() else { return false };
        let Some(facts) = self.instance.facts.as_ref() else { return false };
        match dht.settings.role {
            DhtRole::Server => true,
            DhtRole::Client => false,
            DhtRole::Auto if dht.passive => false,
            DhtRole::Auto if !facts.online => dht.serving,
            DhtRole::Auto => {
                let addressed = facts.publish_direct && self.is_reachable(&facts.direct);
                self.settings.public
                    || addressed
                    || (self.instance.is_relayed() && self.lacks_servers())
            }
        }
    }

    /// Returns whether the DHT's nodes can dial the first of these addresses. If nobody could have
    /// tried, as with a network's first node, the kind of address decides.
    fn is_reachable(&self, direct: &[SocketAddr]) -> bool {
        let Some(dht) = self.dht.node.as_deref() else { return false };
        // Peers take the address from the record, which may not have it yet.
        let published = self.instance.own.record().map(|record| record.direct.first());
        if direct.is_empty() || published.is_some_and(|first| first != direct.first()) {
            return dht.serving && !direct.is_empty();
        }
        let public = |a: &SocketAddr| is_public(a.ip());
        let mut contacts = dht.machine.table().entries().iter();
        match instance::range(self) {
            Some(Range::OtherNetworks) => true,
            Some(Range::Nowhere) => false,
            None if direct.iter().any(public) => true,
            None | Some(Range::OwnNetwork) => {
                !contacts.any(|it| it.contact.place.direct.as_ref().is_some_and(public))
            }
        }
    }

    /// Returns whether fewer than k directly reachable servers are known; a node already serving
    /// waits for 25% more.
    fn lacks_servers(&self) -> bool {
        let Some(dht) = self.dht.node.as_deref() else { return false };
        let k = dht.settings.k;
        let enough = if dht.serving { k + k / 4 } else { k };
        let entries = dht.machine.table().entries();
        entries.iter().filter(|e| e.contact.place.direct.is_some()).count() < enough
    }
}
