//! Verifies fleet memberships when they are shown, because a removal does not change the record.

use homing_types::Record;
use homing_types::fleet::{FleetId, Membership};

use super::problem::{Outcome, Problem};
use super::views::{EntityView, MembershipView, time};
use crate::listing::fleet_tag;
use crate::network::Network;

/// Lists the memberships in a record that are valid now.
pub(super) async fn verified(network: &dyn Network, record: &Record) -> Vec<MembershipView> {
    let claimed = Membership::of_record(record);
    if claimed.is_empty() {
        return Vec::new();
    }
    let view = |membership: &Membership| MembershipView {
        id: membership.fleet().to_string(),
        name: membership.fleet_name().to_string(),
        tags: membership.tags.iter().map(ToString::to_string).collect(),
        since: time(membership.since),
        expires: time(membership.until),
    };
    network.valid_memberships(claimed).await.iter().map(view).collect()
}

/// Adds the index tag of a fleet filter to `tags`.
pub(super) fn with_tag(mut tags: Vec<String>, fleet: Option<&str>) -> Outcome<Vec<String>> {
    let id = fleet.map(str::parse::<FleetId>).transpose().map_err(|_| {
        Problem::usage("the fleet must be given by its ID of 64 hexadecimal digits")
            .why("fleet names are not unique; `homing fleet show` prints the ID")
    })?;
    tags.extend(id.map(fleet_tag));
    Ok(tags)
}

/// Returns whether an entity passes a fleet filter.
pub(super) fn matches(entity: &EntityView, fleet: Option<&str>) -> bool {
    fleet.is_none_or(|id| entity.fleets.iter().any(|fleet| fleet.id.eq_ignore_ascii_case(id)))
}
