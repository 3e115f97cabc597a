//! The frame around every screen: navigation, notices and equivalent commands.

use homing_api::ApiError;
use maud::{DOCTYPE, Html, html};

use super::format::untrusted;
use super::{Tone, badge, command, identifier, problem};
use crate::visit::{Screen, Visit};

/// The path, label and icon of a section. Icons are SVG paths on a 16 × 16 grid.
type Section = (&'static str, &'static str, &'static str);

/// The sections for a fleet, and those for this agent alone.
const GROUPS: [&[Section]; 2] = [
    &[
        ("/", "Overview", "M2 2h5v6H2zM10 2h4v3h-4zM2 11h5v3H2zM10 8h4v6h-4z"),
        ("/agents", "Agents", "M2 2.5h12v4H2zM2 9.5h12v4H2zM4.5 4.5h.1M4.5 11.5h.1"),
        ("/services", "Services", "M8 1.5l6 3v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7"),
        ("/tools", "Tools", "M1.5 5.5h13v8h-13zM5.5 5.5v-3h5v3M1.5 9h13M8 8v2.5"),
        ("/calls", "Calls", "M2 5h12l-3-3M14 11H2l3 3"),
        ("/map", "Map", "M1.5 6.5h3v3h-3zM11.5 2h3v3h-3zM11.5 11h3v3h-3zM4.5 7l7-3M4.5 9l7 3"),
        ("/policy", "Policy", "M2 4l1.5 1.5L6 2.5M9 4h5M2 10l3.5 3.5M5.5 10L2 13.5M9 12h5"),
    ],
    &[
        ("/references", "References", "M4 2h8v12l-4-3-4 3z"),
        ("/audit", "Audit", "M3 1.5h7l3 3v10H3zM6 8h4M6 11h4"),
        ("/network", "Network", "M6 2h4v4H6zM1.5 10h4v4h-4zM10.5 10h4v4h-4zM7 6l-3 4M9 6l3 4"),
        ("/dht", "DHT", "M8 2a6 6 0 1 0 .01 0M8 2l4.2 10.2M8 2L2.4 10"),
        ("/settings", "Settings", "M2 4h12M2 8h12M2 12h12M5 2.5v3M11 6.5v3M7 10.5v3"),
    ],
];

pub(crate) fn page(visit: &Visit, screen: &Screen) -> Html {
    let notice = visit.session.notices.take(visit.query.text("notice")).unwrap_or_default();
    let body = html! { body.app {
        a.skip href="#main" { "Skip to content" }
        header.sidebar {
            (brand())
            (navigation(visit))
            div.identity {
                strong { (visit.label()) }
                (identifier(&visit.info.address.to_string()))
                @if visit.session.backend.remote.is_some() { (badge(Tone::Info, "Remote")) }
                @if !visit.is_admin() { (badge(Tone::Info, "Read-only")) }
                @if screen.live { button #live .scripted type="button" title="Pause or resume live updates" { "Live" } }
            }
        }
        main #main tabindex="-1" {
            div #connection role="alert" {}
            div #notice role="status" tabindex="-1" { @for result in &notice { @match result {
                Ok(report) => (report),
                Err(error) => (problem(error)),
            } } }
            div #screen {
                div.heading { h1 { (untrusted(&screen.title)) } p { (untrusted(&screen.summary)) } }
                (screen.body)
                (sources(screen))
            }
            div #announcer .unseen role="status" {}
        }
        script type="module" src="/assets/main.js" {}
    } };
    document(&format!("{} · {}", screen.title, visit.label()), html! {}, body)
}

/// Shows an error without revealing anything about the agent.
pub(crate) fn standalone(error: &ApiError) -> Html {
    let body = html! { body { main.standalone {
        h1 { (brand()) }
        (problem(error))
        p { a href="/" { "Go to the overview" } }
    } } };
    document("Console", html! {}, body)
}

/// Sends the browser to the overview with a same-origin navigation.
pub(crate) fn forward() -> Html {
    let head = html! { meta http-equiv="refresh" content="0;url=/"; };
    document("Signed in", head, html! { body { main.standalone { a href="/" { "Continue" } } } })
}

fn document(title: &str, head: Html, body: Html) -> Html {
    html! { (DOCTYPE) html lang="en" {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            title { (title) " · Homing" }
            link rel="icon" href="/assets/icon.svg";
            @for name in ["layout", "components", "drawings", "fleet"] {
                link rel="stylesheet" href={ "/assets/" (name) ".css" };
            }
            (head)
        }
        (body)
    } }
}

fn brand() -> Html {
    html! { span.brand { img src="/assets/icon.svg" alt="" width="28" height="28"; "Homing" } }
}

fn navigation(visit: &Visit) -> Html {
    let section = visit.path.split('/').nth(1).unwrap_or_default();
    let section = if section == "fleet" { "agents" } else { section };
    let link = |&(path, label, icon): &Section| {
        html! { a href=(path) aria-current=[(path[1..] == *section).then_some("page")] {
            svg viewBox="0 0 16 16" aria-hidden="true" { path d=(icon) {} }
            (label)
            @if path == "/agents" && !visit.pending.is_empty() {
                span.count { (visit.pending.len()) span.unseen { " pending" } }
            }
        } }
    };
    html! { nav #sections aria-label="Sections" { @for group in GROUPS {
        div { @for entry in group { (link(entry)) } }
    } } }
}

fn sources(screen: &Screen) -> Html {
    html! { @if !screen.sources.is_empty() { section #sources {
        h2 { "On the command line" }
        ul { @for (text, path) in &screen.sources { li {
            (command(text))
            @if !path.is_empty() { a href=(path) aria-label={ "JSON for " (text) } { "JSON" } }
        } } }
    } } }
}
