//! Forms, which work without JavaScript.

use maud::{Html, html};

use crate::visit::Visit;

/// Wraps controls in a form that performs `action`. Viewers get nothing.
pub(crate) fn action(visit: &Visit, action: &str, values: &[(&str, &str)], body: Html) -> Html {
    html! { @if visit.is_admin() { form method="post" action=(action) {
        (hidden("csrf", &visit.session.csrf)) (hidden("back", &visit.link("", "")))
        @for (name, value) in values { (hidden(name, value)) }
        (body)
    } } }
}

pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html! { @if !value.is_empty() { input type="hidden" name=(name) value=(value); } }
}

pub(crate) fn field(label: &str, name: &str, value: &str, example: &str) -> Html {
    html! { label.field { span { (label) }
        input id=(name) name=(name) value=(value) placeholder=(example)
            autocomplete="off" autocapitalize="none" spellcheck="false";
    } }
}

/// Hides a destructive button behind a second click.
pub(crate) fn confirm(verb: &str, object: &str, consequence: &str) -> Html {
    html! { details.confirm {
        summary.button { (verb) span.unseen { " " (object) } "…" }
        p.muted { (consequence) }
        button.danger { (verb) " " (object) }
    } }
}

/// Links to the same screen with one filter changed.
pub(crate) fn chip(visit: &Visit, name: &str, value: &str, label: Html) -> Html {
    let current = (visit.query.text(name) == value).then_some("true");
    html! { a.chip href=(visit.link(name, value)) aria-current=[current] { (label) } }
}
