//! Who signed which change to a fleet, with a way back to each earlier policy.

use homing_api::client::with_query;
use homing_api::documents::FleetPolicy;
use homing_api::fleet_upkeep::{FleetHistory, SignedChange};
use homing_api::fleets::Fleet;
use homing_api::words::count;
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};

use super::rosters::source;
use super::{fleets, policy_editor};
use crate::limits::PAGE_ROWS;
use crate::session::hash;
use crate::ui::format::{capitalize, time, untrusted};
use crate::ui::{self, Tone, cells};
use crate::visit::{Screen, Visit};

pub(super) const PATH: &str = "/fleet/history";

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let Some((fleet, switcher)) = fleets::choose(visit).await? else {
        return Ok(fleets::without_fleet("History"));
    };

    let path = source(op::FLEET_HISTORY, &fleet);
    let changes = visit.fetch::<FleetHistory>(&path).await?.changes;
    let current: FleetPolicy = visit.fetch(&source(op::FLEET_POLICY, &fleet)).await?;

    let is_latest =
        |change: &SignedChange| change.policy_version.map(u64::from) == Some(current.version);
    // Two signers can use the same version, and the list does not say whose policy won.
    let has_conflict = changes.iter().filter(|change| is_latest(change)).count() > 1;
    let may_sign = fleets::check_signer(visit, &fleet).is_ok();

    let rows = html! { @for change in changes.iter().rev().skip(visit.offset("offset")).take(PAGE_ROWS) {
        tr { (cells(&[
            &time(change.at),
            &html! { span title=(change.key) { (untrusted(&change.signer)) } },
            &untrusted(&capitalize(&change.summary)),
            &html! {
                @if is_latest(change) && !has_conflict { (ui::badge(Tone::Info, "In force")) }
                @else if may_sign { (return_link(&fleet, change)) }
            },
        ])) }
    } };

    let columns = ["When", "Signed by", "Change", "Policy"];
    let list = html! {
        (ui::table("Signed changes", &columns, rows, ui::empty("Nothing has been signed yet.", "")))
        (ui::pager(visit, "offset", changes.len()))
        p.muted {
            "Times are by the signer's clock. Changes that were replaced or compacted are not listed, "
            "except the policies that a key on this machine has seen."
        }
    };
    let body = html! { (switcher) (ui::card("Signed changes", list)) };

    let name = &fleet.name;
    let summary = format!("{}, the latest first.", count(changes.len(), "signed change"));
    Ok(Screen::new(&format!("History of {name}"), &summary, body)
        .source(&format!("homing fleet log {name}"), &path)
        .source(&format!("homing fleet policy revert VERSION --fleet {name}"), ""))
}

/// Links to the editor with the change's policy, if it has one, as the draft.
fn return_link(fleet: &Fleet, change: &SignedChange) -> Html {
    html! { @if let (Some(version), Some(text)) = (change.policy_version, &change.policy) {
        @let fingerprint = hash(text);
        @let query = [("fleet", Some(fleet.id.as_str())), ("earlier", Some(fingerprint.as_str()))];
        a.button href=(with_query(policy_editor::PATH, &query)) { "Return to version " (version) "…" }
    } }
}

/// Finds the text of the policy that a [`return_link`] names.
pub(super) async fn earlier_policy(
    visit: &Visit,
    fleet: &Fleet,
    fingerprint: &str,
) -> Result<String, ApiError> {
    let history: FleetHistory = visit.fetch(&source(op::FLEET_HISTORY, fleet)).await?;
    let mut texts = history.changes.into_iter().filter_map(|change| change.policy);
    texts.find(|text| hash(text) == fingerprint).ok_or_else(|| {
        ApiError::new(Code::NotFound, "this policy is not in the fleet's history")
            .hint(format!("homing fleet log {}", fleet.name))
    })
}
