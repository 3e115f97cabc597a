//! Decides who may use the built-in web console through the tunnel.

use homing_base::{NodeId, Now, Scope, Service};

use super::Agent;

impl Agent {
    /// Returns whether a console service was granted to `peer` by name rather than through a wildcard.
    #[must_use]
    pub fn grants_by_name(&self, now: Now, peer: NodeId, service: &Service) -> bool {
        if !self.trust.is_mutual(now, peer) {
            // A fleet's policy covers the console only in rules that name it.
            return self.allows(peer, service);
        }
        let pair = self.trust.pair(peer);
        let scope = pair.and_then(|pair| Some(pair.ours.as_ref()?.approved_scope()));
        matches!(scope, Some(Scope::Only(services)) if services.contains(service))
    }
}
