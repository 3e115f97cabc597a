//! The fields and explanations with which a member is renamed or retagged.

use homing_api::documents::FleetMember;
use maud::{Html, html};

use crate::ui::{self, forms};

pub(super) fn renaming(member: &FleetMember) -> Html {
    let membership = &member.membership;
    let name = membership.name.as_ref().map_or("", |name| name.as_str());
    html! {
        p {
            "It keeps its address and its tags."
            @if let Some(old) = membership.full_name() {
                " Callers that use " (ui::code(&old)) " need the new name. Rules that name it must first list both."
            }
        }
        (timing(member))
        div.toolbar { (forms::field("New name", "new_name", name, "db-2")) }
    }
}

pub(super) fn retagging(member: &FleetMember) -> Html {
    html! {
        p { "These tags replace its present ones, which changes the rules that apply to it. It keeps its name." }
        @if member.is_self { p { b { "This is the agent whose console you are using." } } }
        (timing(member))
        div.toolbar { (forms::field("Tags", "tags", &member.membership.tags.join(", "), "none")) }
    }
}

fn timing(member: &FleetMember) -> Html {
    html! { @if !member.online && !member.is_self { p { "It is away, and takes the change when it returns." } } }
}
