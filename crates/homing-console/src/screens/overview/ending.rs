//! What will lapse without a decision. Healthy references and memberships renew themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::client::with_query;
use homing_api::documents::{FleetDetails, FleetMember};
use homing_api::references::{ReferenceList, ReferenceState};
use homing_api::trust::TrustState;
use homing_api::words::count;
use homing_api::{Stamp, operations as op};
use maud::{Html, html};

use super::{ROWS, rest};
use crate::screens::directory::Directory;
use crate::screens::invitations::label;
use crate::screens::references;
use crate::screens::rosters::{self, Roster};
use crate::ui::{self, cells, empty, format, peers};
use crate::visit::Visit;

const SOON: Duration = Duration::from_secs(7 * 86_400);

/// Something that ends within [`SOON`].
pub(super) struct Ending {
    at: Stamp,
    kind: &'static str,
    name: Html,
}

pub(super) async fn load(visit: &Visit, directory: &Directory) -> Vec<Ending> {
    let mut items = Vec::new();
    for entry in directory.grants.values() {
        let end = entry.trust.expires.filter(|_| entry.trust.state == TrustState::Mutual);
        items.extend(end.map(|at| Ending { at, kind: "Grant", name: peers::link(&entry.peer) }));
    }
    // The list fails while it is empty and the keepers cannot be asked.
    let list = visit.fetch::<ReferenceList>(op::REFERENCES_KNOWN).await;
    for reference in list.map_or_default(|it| it.references) {
        if matches!(reference.state, ReferenceState::Expiring | ReferenceState::Expired) {
            let at = Stamp(Stamp::now().0.after(Duration::from_secs(reference.remaining_s)));
            items.push(Ending { at, kind: "Reference", name: references::link(&reference) });
        }
    }
    for roster in &directory.rosters {
        items.extend(memberships(roster));
        if roster.fleet.can_sign {
            items.extend(invitations(visit, roster).await);
        }
    }
    items.retain(|item| item.at.0 < Stamp::now().0.after(SOON));
    items.sort_by_key(|item| item.at);
    items
}

/// Lists the ends of memberships. Members that end together share a row.
fn memberships(roster: &Roster) -> Vec<Ending> {
    let mut groups = BTreeMap::<Stamp, Vec<&FleetMember>>::new();
    for member in roster.present() {
        groups.entry(member.membership.renewable_until).or_default().push(member);
    }
    let describe = |(at, members): (Stamp, Vec<&FleetMember>)| {
        let alone = members.first().filter(|_| members.len() == 1);
        let name = alone.and_then(|member| member.membership.full_name()).unwrap_or_else(|| {
            format!("{} of {}", count(members.len(), "member"), roster.fleet.name)
        });
        Ending { at, kind: "Membership", name: link(roster, &name) }
    };
    groups.into_iter().map(describe).collect()
}

/// Lists the invitations that can still admit members.
async fn invitations(visit: &Visit, roster: &Roster) -> Vec<Ending> {
    let path = rosters::source(op::FLEET_DETAILS, &roster.fleet);
    let Ok(details) = visit.fetch::<FleetDetails>(&path).await else { return Vec::new() };
    let mut items = Vec::new();
    for status in details.invitations {
        let invitation = &status.invitation;
        let is_used_up = invitation.uses.zip(status.used).is_some_and(|(uses, used)| used >= uses);
        if !(status.revoked || status.closed || is_used_up) && invitation.expires > Stamp::now() {
            let name = link(roster, &format!("{} in {}", label(invitation), invitation.fleet));
            items.push(Ending { at: invitation.expires, kind: "Invitation", name });
        }
    }
    items
}

fn link(roster: &Roster, text: &str) -> Html {
    let path = with_query("/agents", &[("fleet", Some(roster.fleet.name.as_str()))]);
    html! { a.name href=(path) { (format::untrusted(text)) } }
}

pub(super) fn table(items: &[Ending]) -> Html {
    let rows = html! { @for item in items.iter().take(ROWS) {
        tr { (cells(&[&item.name, &item.kind, &format::time(item.at)])) }
    } };
    let none = empty("No membership, invitation, grant or reference ends within seven days.", "");
    html! { (ui::table("Ending soon", &["Name", "Kind", "Ends"], rows, none)) (rest(items.len())) }
}
