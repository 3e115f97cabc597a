//! Decides whether this agent is a DHT server or a client.
//!
//! In `auto` mode a public node serves. So does a node that publishes direct addresses, unless they
//! are all private and it knows public contacts but none has connected to it. A relay-only node
//! serves while fewer than k directly reachable servers are known. A node starts serving
//! immediately and stops only after being unsuitable for a minute.
//!
//! These rules do not apply to a fleet's member that has a relay or a public server, even one that
//! is down. It is a *passive* client, which does no routine maintenance.

use std::net::SocketAddr;

use tracing::debug;

use super::DhtState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::audit::entry::{Fact, RoleChange};
use crate::dht::contact::ip_group;
use crate::io::{DhtRole, LinkId};
use crate::limits::DHT_ROLE_DELAY;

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
        let since = *dht.bootstrap.unsuitable_since.get_or_insert(now.mono);
        let deferred =
            dht.serving && !first && !dht.passive && now.mono.since(since) < DHT_ROLE_DELAY;
        if deferred {
            return;
        }
        dht.bootstrap.unsuitable_since = None;
        dht.serving = fits;
        dht.machine.set_server(fits);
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

    /// Returns whether these addresses are probably reachable. That is assumed if they are public,
    /// if no public contact is known, or if a public contact has connected to us.
    fn is_reachable(&self, direct: &[SocketAddr]) -> bool {
        let public = |a: &SocketAddr| ip_group(a.ip()).is_some();
        let Some(dht) = self.dht.node.as_deref() else { return false };
        let entries = dht.machine.table().entries();
        let outside =
            || entries.iter().any(|e| e.contact.place.direct.as_ref().is_some_and(public));
        let inside = !direct.is_empty() && (dht.bootstrap.reached || !outside());
        direct.iter().any(public) || inside
    }

    /// Notes an inbound link from a public address as proof of reachability.
    pub(super) fn note_reached(&mut self, id: LinkId) {
        let Some(link) =
            self.connections.links.link(id).filter(|l| l.dial.is_none() && l.local_main)
        else {
            return;
        };
        let from = link.place.as_ref().and_then(|place| place.direct);
        let outside = from.is_some_and(|a| ip_group(a.ip()).is_some());
        if let Some(dht) = self.node_mut() {
            dht.bootstrap.reached |= outside;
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
