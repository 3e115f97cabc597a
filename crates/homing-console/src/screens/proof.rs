//! One audit entry with its proof, and a form for proofs from elsewhere.

use homing_api::documents::AuditLog;
use homing_api::{ApiError, Code, Stamp, operations as op};
use homing_types::Wall;
use maud::{Html, html};
use serde_json::Value;

use super::audit::{Names, change, field};
use crate::drawings::merkle;
use crate::ui::format::{NONE, time_or};
use crate::ui::proofs::{self, signed, signed_as};
use crate::ui::{self, card, cells, empty};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit, index: u64) -> Result<Screen, ApiError> {
    let path = op::AUDIT_PROOF.replace("{index}", &index.to_string());
    let bundle: Value = visit.fetch(&path).await?;
    let log: AuditLog = visit.fetch(&format!("{}?start={index}&limit=1", op::AUDIT)).await?;
    let entry = log
        .entries
        .first()
        .ok_or_else(|| ApiError::new(Code::NotFound, "this entry does not exist"))?;

    let (names, owner, text) =
        (Names::load(visit).await?, visit.node_id().to_string(), format!("{bundle:#}"));
    let body = html! { div.columns data-claims {
        div.stack {
            (card("Entry", ui::facts(&[
                ("Number", &signed_as("index", &entry.sequence.to_string(), html! { (index) })),
                ("Time", &signed("time", &entry.time.to_string())),
                ("Kind", &signed("kind", field(entry, "kind"))),
                ("By", &names.actor(entry)),
                ("Subject", &names.subject(entry)),
                ("Change", &change(entry)),
                ("Log owner", &signed_as("owner", &owner, ui::identifier(&owner))),
            ])))
            (card("Verification", proofs::checks("audit", &text)))
            (card("Anchors", anchors(&bundle)))
        }
        div.stack {
            (card("Inclusion", inclusion(entry.sequence, bundle["proof"].as_str().unwrap_or_default())))
            (card("Proof", html! {
                (editor("Proof bundle (edit it to see which check fails)", &text))
                p { a.button href=(path) download={ "entry-" (index) ".json" } { "Download" } }
            }))
        }
    } };

    // Refreshing would discard what the user has edited in the proof.
    let screen = Screen::new(
        &format!("Audit entry {index}"),
        "Your browser checks this proof from the signed bytes.",
        body,
    );
    Ok(Screen {
        live: false,
        ..screen.source(&format!("homing audit prove {index} | homing verify -"), &path)
    })
}

pub(super) fn render_blank() -> Screen {
    let body = html! { div.columns {
        (card("Proof", html! {
            label.field { span { "Open a file" } input #file type="file"; }
            (editor("Proof bundle", ""))
        }))
        (card("Verification", proofs::checks("audit", "")))
    } };
    let screen = Screen::new(
        "Verify a proof",
        "Check any agent's audit proof. It never leaves your browser.",
        body,
    );
    Screen { live: false, ..screen.source("homing verify FILE", "") }
}

fn editor(label: &str, text: &str) -> Html {
    html! {
        div.field {
            label for="bundle" { (label) }
            textarea #bundle rows="10" spellcheck="false" autocomplete="off" { (text) }
        }
    }
}

/// Illustrates a C2SP tlog-proof.
fn inclusion(index: u64, proof: &str) -> Html {
    let (path, checkpoint) = proof.split_once("\n\n").unwrap_or_default();
    let size = checkpoint.lines().nth(1).and_then(|size| size.parse().ok()).unwrap_or(0);
    let siblings = merkle::siblings(index, size);
    let rows = html! { @for (entries, hash) in siblings.iter().zip(path.lines().rev()) {
        tr { (cells(&[&merkle::describe(entries), &ui::identifier(hash)])) }
    } };
    html! { (merkle::draw(index, &siblings)) (ui::table("Hashes of the proof", &["Covers", "Hash"], rows, html! {})) }
}

fn anchors(bundle: &Value) -> Html {
    let row = |anchor: &Value| {
        let number = |name: &str| anchor["body"][name].as_str()?.parse::<u64>().ok();
        let place = match number("chain") {
            Some(chain) => format!("Chain {chain}"),
            None if anchor["type"] == "evm" => "A chain".to_owned(),
            None => "A time-stamp authority".to_owned(),
        };
        let block = number("block").map_or(NONE.to_owned(), |block| block.to_string());
        let time = time_or(number("time_ms").map(|ms| Stamp(Wall(ms))), NONE);
        html! { tr { (cells(&[&place, &block, &time])) } }
    };
    let rows = html! { @for anchor in bundle["anchors"].as_array().into_iter().flatten() {
        (row(anchor))
    } };
    let none = empty(
        "No blockchain or time-stamp authority has recorded this entry.",
        "homing audit anchor status",
    );
    ui::table("Anchors", &["Recorded by", "Block", "Time"], rows, none)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_anchor_is_shown_by_its_block_and_time() {
        let body = json!({"evidence": "oQGo", "chain": "8453", "block": "17", "time_ms": "1000"});
        let shown = anchors(&json!({"anchors": [{"type": "evm", "body": body}]})).into_string();
        for part in ["Chain 8453", ">17<", "1970-01-01T00:00:01.000Z"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(!shown.contains("oQGo"), "{shown}");
    }
}
