//! The components that screens are built from.

pub(crate) mod format;
pub(crate) mod forms;
pub(crate) mod layout;
pub(crate) mod peers;
pub(crate) mod proofs;
pub(crate) mod state;

use homing_api::ApiError;
use homing_api::words::number;
use maud::{Html, Output, ToHtml, html};

use crate::limits::{PAGE_ROWS, TEXT_CHARS_MAX};
use crate::visit::Visit;
use format::{abbreviate, capitalize, untrusted};

/// The colour of a status. It always accompanies a word or a shape.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warn,
    Bad,
    Info,
    Quiet,
}

impl ToHtml for Tone {
    fn append_html_to(&self, output: &mut Output) {
        output.push(["good", "warn", "bad", "info", "quiet"][*self as usize]);
    }
}

pub(crate) fn card(title: &str, body: Html) -> Html {
    let id = title.to_lowercase().replace(' ', "-");
    html! { section.card id={ "card-" (id) } { h2 { (title) } (body) } }
}

pub(crate) fn badge(tone: Tone, text: &str) -> Html {
    html! { span.badge.(tone) { (text) } }
}

/// Shows a number of calls, which stands out unless it is zero.
pub(crate) fn trouble(tone: Tone, calls: u64, outcome: &str) -> Html {
    html! { @if calls > 0 { (badge(tone, &format!("{} {outcome}", number(calls)))) } @else { span.zero { "0" } } }
}

/// Shows a row of key figures, each as a label, a value and a remark.
pub(crate) fn tiles(figures: &[(&str, &dyn ToHtml, &dyn ToHtml)]) -> Html {
    html! { dl.tiles { @for (label, value, remark) in figures {
        div { dt { (label) } dd.figure { (value) } dd.muted { (remark) } }
    } } }
}

pub(crate) fn facts(facts: &[(&str, &dyn ToHtml)]) -> Html {
    html! { dl.facts { @for (label, value) in facts { dt { (label) } dd { (value) } } } }
}

/// Wraps rows in a scrollable table, or shows `otherwise` if there are none.
pub(crate) fn table(label: &str, columns: &[&str], rows: Html, otherwise: Html) -> Html {
    let rows = rows.into_string();
    if rows.is_empty() {
        return otherwise;
    }

    let rows = Html::from_already_escaped(rows);
    html! { div.scroll tabindex="0" role="group" aria-label=(label) { table aria-label=(label) {
        thead { tr { @for column in columns { th scope="col" { (column) } } } }
        tbody { (rows) }
    } } }
}

pub(crate) fn cells(cells: &[&dyn ToHtml]) -> Html {
    html! { @for cell in cells { td { (cell) } } }
}

/// Links to the previous and next page of a table whose offset is the query parameter `name`.
pub(crate) fn pager(visit: &Visit, name: &str, total: usize) -> Html {
    let start = visit.offset(name);
    let link = |offset: usize| visit.link(name, &offset.to_string());
    html! { @if total > PAGE_ROWS || start > 0 { p.pager {
        span.muted { (number(total.min(start + 1))) "–" (number(total.min(start + PAGE_ROWS))) " of " (number(total)) }
        @if start > 0 { a.button href=(link(start.min(total).saturating_sub(PAGE_ROWS))) { "Previous" } }
        @if start + PAGE_ROWS < total { a.button href=(link(start + PAGE_ROWS)) { "Next" } }
    } } }
}

/// Explains why there is nothing to show, with the command that changes it, if any.
pub(crate) fn empty(text: &str, next: &str) -> Html {
    html! { div.empty { p { (text) } @if !next.is_empty() { (command(next)) } } }
}

pub(crate) fn callout(tone: Tone, title: &str, body: Html) -> Html {
    html! { div.callout.(tone) { strong { (untrusted(&capitalize(title))) } (body) } }
}

pub(crate) fn problem(error: &ApiError) -> Html {
    let details = html! {
        @if let Some(why) = &error.why { p { (untrusted(&capitalize(why))) } }
        @if let Some(text) = &error.hint { p { (hint(text)) } }
    };
    callout(Tone::Bad, &error.message, details)
}

/// Shows advice, formatting the command that ends any of its clauses as code.
pub(crate) fn hint(text: &str) -> Html {
    if text.starts_with("homing ") { phrase(text) } else { phrase(&capitalize(text)) }
}

/// Shows a part of a sentence, and the commands in it as code.
pub(crate) fn phrase(text: &str) -> Html {
    let text = format::truncate(text, 2 * TEXT_CHARS_MAX);
    html! { @for (index, clause) in text.split("; ").enumerate() {
        @let (advice, command) = clause.split_at(clause.find("homing ").unwrap_or(clause.len()));
        @if index > 0 { "; " }
        (untrusted(advice))
        @if !command.is_empty() { (code(command)) }
    } }
}

pub(crate) fn command(text: &str) -> Html {
    html! { span.command { code { (untrusted(text)) } (copy(text)) } }
}

/// Shows an abbreviated identifier that can be copied in full.
pub(crate) fn identifier(text: &str) -> Html {
    html! { span.identifier { code title=(text) { (untrusted(&abbreviate(text))) } (copy(text)) } }
}

pub(crate) fn copy(text: &str) -> Html {
    html! { button.copy.scripted type="button" data-copy=(text) aria-label={ "Copy " (abbreviate(text)) } {} }
}

pub(crate) fn code(text: &str) -> Html {
    html! { code { (untrusted(text)) } }
}

pub(crate) fn tags(tags: &[String]) -> Html {
    html! { @for tag in tags { span.tag { (untrusted(tag)) } " " } }
}

/// Draws a share between 0 and 1 as a bar, to accompany a number.
pub(crate) fn bar(tone: Tone, share: f64) -> Html {
    let percent = (share.clamp(0.0, 1.0) * 100.0).ceil() as u8;
    html! { svg.bar.(tone) aria-hidden="true" { rect width={ (percent) "%" } height="100%" {} } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_hint_ends_with_its_clause() {
        let shown = "<bdi>Run: </bdi><code><bdi>homing up</bdi></code>; <bdi>then wait</bdi>";
        assert_eq!(hint("run: homing up; then wait").into_string(), shown);
    }
}
