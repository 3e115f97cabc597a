//! The action that removes the members that have been away for some days.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use homing_api::fleet_preview::FleetPreview;
use homing_api::fleets::FleetChange;
use homing_api::words::count;
use homing_api::{ApiError, operations as op};
use maud::html;
use serde_json::json;

use super::fleet::signed;
use super::invalid;
use crate::backend::{Backend, parse};
use crate::limits::REMOVALS_MAX;
use crate::session::Notice;
use crate::ui::{self, Tone};
use crate::visit::Fields;

const DAY_S: u64 = 86_400;

/// Reads the field `days`, and returns it as a number of days and of seconds.
pub(crate) fn period(fields: &Fields) -> Result<(NonZeroU32, u64), ApiError> {
    let days = fields.text("days").parse::<NonZeroU32>();
    let days = days.map_err(|_| invalid("number of days", &"enter a whole number, such as 30"))?;
    Ok((days, u64::from(days.get()) * DAY_S))
}

/// Removes the members that the page listed, except those that have been seen since.
pub(super) async fn remove(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let fleet = form.text("fleet");

    // The daemon is asked again, because members may have returned since the page was shown.
    let (days, away_s) = period(form)?;
    let request = json!({"fleet": fleet, "away_s": away_s});
    let plan: FleetPreview = parse(&backend.post(op::FLEET_PREVIEW, request).await?)?;
    let shown = form.all("member");
    let absent: Vec<_> =
        plan.removed.iter().filter(|id| shown.contains(&&*id.to_string())).collect();

    let mut results = Notice::new();
    let mut removed = BTreeSet::new();
    let mut last = None;
    for id in absent.iter().copied().take(REMOVALS_MAX) {
        // A host that counted an invitation's uses takes its unconfirmed members with it.
        if removed.contains(id) {
            continue;
        }

        let reply = backend.post(op::FLEET_REMOVE, json!({"fleet": fleet, "member": id})).await;
        match reply.and_then(|reply| parse::<FleetChange>(&reply)) {
            Ok(change) => {
                removed.extend(change.removed.iter().copied());
                last = Some(change);
            }
            Err(error) => {
                results.push(Err(error));
                break;
            }
        }
    }

    // A node that has the last change has the earlier ones too.
    if let Some(change) = last {
        let members = count(removed.len(), "member");
        let title = format!("Removed {members} not seen for {}", count(days, "day"));
        results.insert(0, Ok(signed(&title, &change)));
    }

    let skipped = shown.len().saturating_sub(absent.len());
    if skipped > 0 || results.is_empty() {
        let title = format!("Skipped {}", count(skipped, "member"));
        let why = html! { p { "Members that have returned or were already removed are skipped." } };
        results.push(Ok(ui::callout(Tone::Info, &title, why)));
    }

    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_is_at_least_one_whole_day() {
        let seconds = |form: &str| period(&Fields::parse(form.as_bytes())).ok().map(|it| it.1);
        assert_eq!(seconds("days=+30+"), Some(30 * DAY_S));
        assert_eq!(["days=0", "days=-1", "days=1.5", ""].map(seconds), [None; 4]);
    }
}
