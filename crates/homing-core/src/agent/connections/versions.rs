//! Remembers the peers that were refused for their protocol version, until they link.

use std::collections::BTreeMap;

use homing_types::{Mono, NodeId};

use super::Connections;
use crate::agent::context::Context;
use crate::io::{Event, LinkId, MustUpgrade};
use crate::limits::{OTHER_VERSION_MEMORY, OTHER_VERSIONS_MAX};

/// For each such peer, who must upgrade, and when it was last refused.
#[derive(Default)]
pub(crate) struct OtherVersions(BTreeMap<NodeId, (MustUpgrade, Mono)>);

impl OtherVersions {
    pub(crate) fn recent(&self, now: Mono) -> impl Iterator<Item = (NodeId, MustUpgrade)> {
        let recent =
            self.0.iter().filter(move |(_, (_, at))| now.since(*at) < OTHER_VERSION_MEMORY);
        recent.map(|(peer, (who, _))| (*peer, *who))
    }

    pub(super) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// Notes a refusal, and returns whether it is news.
    fn note(&mut self, now: Mono, peer: NodeId, who: MustUpgrade) -> bool {
        let is_news = !self.recent(now).any(|known| known == (peer, who));
        self.0.insert(peer, (who, now));

        if self.0.len() > OTHER_VERSIONS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, (_, at))| *at)
        {
            self.0.remove(&oldest);
        }
        is_news
    }
}

impl Context<'_, Connections> {
    pub(super) fn report_other_version(&mut self, id: LinkId, peer: NodeId, version: u32) {
        let Some(who) = MustUpgrade::beside(version) else { return };

        // Anyone can claim a later version, so a stranger cannot tell this agent to upgrade.
        let is_dialled = self.connections.links.link(id).is_some_and(|link| link.dial.is_some());
        if who == MustUpgrade::ThisAgent && !is_dialled && !self.is_related(peer) {
            return;
        }

        let now = self.now.mono;
        if self.own().other_versions.note(now, peer, who) {
            self.notify(Event::VersionMismatch { peer, who });
        }
    }
}
