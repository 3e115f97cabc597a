//! Placeholders for the verdicts that `web/assets/proofs.js` computes in the browser.
//!
//! The server never claims that a proof is valid. Within a `data-claims` element, the browser also
//! compares every [`signed`] value with the bytes that it has verified.

use maud::{Html, html};

use super::format::untrusted;
use crate::session::hash;

/// Shows every check of a proof. `kind` is `audit`, `record` or `reference`.
pub(crate) fn checks(kind: &str, proof: &str) -> Html {
    html! { div.verdict id={ "proof-" (hash(proof)) } data-keep data-verify=(kind) data-proof=(proof) role="status" {
        p.muted.scripted { "Checking…" }
        noscript { p.muted { "Not verified, because JavaScript is off." } }
    } }
}

/// Shows only the verdict on the proof at `path`. A new `version` repeats the checks.
pub(crate) fn verdict(kind: &str, path: &str, version: &str) -> Html {
    html! { span id={ "proof-" (hash(&format!("{path}{version}"))) } data-keep data-verify=(kind) data-source=(path) {
        span.badge.quiet { "Not checked" }
    } }
}

/// Shows a field of the signed object, as `shown`.
pub(crate) fn signed_as(field: &str, value: &str, shown: Html) -> Html {
    html! { data data-signed=(field) value=(value) { (shown) } }
}

/// Shows a field of the signed object.
pub(crate) fn signed(field: &str, value: &str) -> Html {
    signed_as(field, value, untrusted(value))
}
