//! The calls that were denied in the last hour, in all of this agent's fleets.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use futures_util::future::join_all;
use homing_api::call_map::CallMap;
use homing_api::client::with_query;
use homing_api::operations as op;
use homing_api::words::{count, number};
use maud::{Html, html};

use super::{ROWS, rest};
use crate::screens::denials::{self, Denial};
use crate::screens::rosters::Roster;
use crate::ui::card;
use crate::ui::format::NONE;
use crate::visit::Visit;

/// The map of each fleet by its name, or the one map of an agent without a fleet.
pub(super) struct Denied(Vec<(Option<String>, CallMap)>);

impl Denied {
    /// Gathers the maps. A peer's console gives none.
    pub(super) async fn load(visit: &Visit, rosters: &[Roster]) -> Self {
        let current = rosters.iter().filter(|roster| roster.is_current());
        let mut fleets: Vec<_> =
            current.map(|roster| Some(roster.fleet.name.to_string())).collect();
        if fleets.is_empty() {
            fleets.push(None);
        }
        let gather = |fleet: Option<String>| async move {
            let path =
                with_query(op::CALL_MAP, &[("fleet", fleet.as_deref()), ("quick", Some("true"))]);
            let map = visit.fetch::<CallMap>(&path).await.ok()?;
            Some((fleet, map))
        };
        Self(join_all(fleets.into_iter().map(gather)).await.into_iter().flatten().collect())
    }

    pub(super) fn count(&self) -> String {
        if self.0.is_empty() { NONE.to_owned() } else { number(denials::total(&self.denials())) }
    }

    /// Says whose calls are counted.
    pub(super) fn scope(&self) -> String {
        let missing = self.0.iter().flat_map(|(_, map)| &map.missing);
        let unheard = missing.filter(|missing| missing.reason != "offline").count();
        let place = match &self.0[..] {
            [] => return "not known here".to_owned(),
            maps if maps.iter().all(|(_, map)| map.answered == 1) => "here".to_owned(),
            _ if unheard > 0 => format!("without {}", count(unheard, "agent")),
            [(None, _)] => "here and at peers".to_owned(),
            [_] => "in the fleet".to_owned(),
            _ => "in all fleets".to_owned(),
        };
        format!("{place}, in the last hour")
    }

    pub(super) fn card(&self, visit: &Visit) -> Html {
        let groups = denials::grouped(&self.denials());
        let body = html! {
            (denials::table(visit, groups.iter().take(ROWS), html! {}))
            (rest(groups.len()))
            p.inline {
                a href="/map?only=denied" { "All on the map" }
                a href="/calls?denied=true" { "This agent's log" }
            }
        };
        html! { @if !groups.is_empty() { (card("Denied calls", body)) } }
    }

    fn denials(&self) -> Vec<Denial<'_>> {
        let all = self.0.iter().flat_map(|(fleet, map)| denials::of(map, fleet.as_deref()));
        let mut all: Vec<_> = all.collect();
        // This agent's own calls are on every map, of which only one may know the other end.
        all.sort_by_key(|it| {
            Reverse((it.calls, it.edge.from.name.is_some() && it.edge.to.name.is_some()))
        });
        let mut seen = BTreeSet::new();
        all.retain(|&Denial { edge, tool, .. }| {
            seen.insert((edge.from.node_id, edge.to.node_id, &edge.service, tool))
        });
        all
    }
}
