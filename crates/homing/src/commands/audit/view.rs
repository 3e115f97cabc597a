//! The output of `homing audit` and `homing verify`.

use std::path::Path;
use std::time::Duration;

use homing_api::Stamp;
use homing_api::calls::Call;
use homing_audit_log::{ExportSummary, ReviewSummary};
use homing_core::audit::bundle::Verified;
use homing_core::audit::{Cosignature, Fact, Hash, NoteKey, ProofBundle};
use homing_types::{NodeId, RelayRef, Wall};
use serde::Serialize;
use serde_json::json;

use super::auditor::AnchorView;
use super::places::to_the_second;
use crate::commands::{OK, Outcome};
use crate::render::wrap::{columns, cut};
use crate::render::{Table, fields, listed, words};
use crate::session::Session;

#[derive(Debug, Serialize)]
pub(super) struct EntryView {
    schema: &'static str,
    pub(super) index: u64,
    pub(super) time: Stamp,
    pub(super) subject: String,
    author: NodeId,
    sequence: u64,
    leaf: Hash,
    fact: Fact,
}

impl EntryView {
    pub(super) fn of(index: u64, entry: &homing_core::audit::SignedEntry) -> Self {
        Self {
            schema: "homing.audit_entry/v1",
            index,
            time: Stamp::from(entry.time),
            subject: entry.fact.subject(&entry.author),
            author: entry.author.node_id(),
            sequence: entry.sequence,
            leaf: entry.leaf(),
            fact: entry.fact.clone(),
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        self.fact.kind()
    }

    /// Shortens the subject if it is a node ID.
    fn short_subject(&self) -> String {
        match self.subject.parse::<NodeId>() {
            Ok(id) => id.fmt_short(),
            Err(_) => match self.subject.parse::<RelayRef>() {
                Ok(relay) if self.subject.contains("://") => relay.authority().to_owned(),
                _ => self.subject.clone(),
            },
        }
    }

    /// Formats the entry as one line, for `--follow`.
    pub(super) fn line(&self) -> String {
        let Self { index, time, .. } = self;
        format!("{index}  {time}  {}  {}  {}", self.kind(), self.short_subject(), self.what())
    }

    fn what(&self) -> String {
        match &self.fact {
            Fact::Record(change) if change.withdrawn == Some(true) => "withdrawn".into(),
            Fact::Record(change) => format!("endpoints {:.10}", change.new.to_string()),
            Fact::Reference(update) => {
                let before = update.previous.as_deref().unwrap_or("nothing");
                format!("{before} → {}", update.value)
            }
            Fact::Trust(change) => {
                let limits = change.limits.as_ref().map(|limits| format!("; limited: {limits}"));
                let services =
                    change.services.as_ref().map_or_default(|it| format!("; may use: {it}"));
                format!("{} → {}{services}{}", change.from, change.to, limits.unwrap_or_default())
            }
            Fact::Key(event) => event.event.clone(),
            Fact::Evidence(verdict) => format!("{}: {}", verdict.evidence, verdict.verdict),
            Fact::Fleet(change) => format!("{}: {}", change.name, change.detail),
            Fact::Role(change) => if change.on { "on" } else { "off" }.into(),
        }
    }
}

#[derive(Debug, Serialize)]
struct ListView {
    schema: &'static str,
    entries: Vec<EntryView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
}

/// Prints entries: a table, one object, or one object per line.
pub(super) fn list(session: &Session, entries: Vec<EntryView>, problems: Vec<String>) -> Outcome {
    if session.out.format == crate::output::Format::Jsonl {
        for entry in &entries {
            session.out.line(entry);
        }
        return Ok(OK);
    }
    let list = ListView { schema: "homing.audit_log/v1", entries, problems };
    let names = || list.entries.iter().map(|e| e.index.to_string()).collect();
    session.finish(&list, names, || table(&list.entries))
}

fn table(entries: &[EntryView]) -> String {
    if let Some(width) = crate::output::width().filter(|_| !entries.is_empty()) {
        return narrow_table(entries, width);
    }
    Table::of(entries)
        .column("ENTRY", |entry| entry.index)
        .column("TIME", |entry| entry.time)
        .column("KIND", EntryView::kind)
        .column("SUBJECT", EntryView::short_subject)
        .column("CHANGE", EntryView::what)
        .render_or("no entries\n")
}

/// Keeps one row per entry in a terminal, by cutting what does not fit.
fn narrow_table(entries: &[EntryView], width: usize) -> String {
    let subject_max = (width / 6).max(10);
    let subject = |entry: &EntryView| cut(&entry.short_subject(), subject_max);
    let table = || {
        Table::of(entries)
            .column("ENTRY", |entry| entry.index)
            .column("TIME", |entry| to_the_second(entry.time))
            .column("KIND", EntryView::kind)
            .column("SUBJECT", subject)
    };
    let used = table().render().lines().map(columns).max().unwrap_or(0);
    let room = width.saturating_sub(used + 2).max("CHANGE".len());
    let mut text = table().column("CHANGE", |entry| cut(&entry.what(), room)).render();
    if text.contains('…') {
        text += "--json or a pipe shows the entries in full\n";
    }
    text
}

/// Prints the result of `audit verify`.
pub(super) fn review(
    session: &Session,
    log: &ReviewSummary,
    dir: &Path,
    took: Duration,
) -> Outcome {
    let (head, seconds) = (&log.head, (took.as_secs_f64() * 1_000.0).round() / 1_000.0);
    let result = json!({
        "schema": "homing.audit_review/v1", "dir": dir.display().to_string(), "origin": head.origin,
        "owner": log.owner, "entries": head.size, "root": head.root.to_string(), "seconds": seconds,
    });
    let text = fields(&[
        ("verified", format!("{} entries in {seconds} s", head.size)),
        ("log", head.origin.clone()),
        ("owner", log.owner.to_string()),
        ("root", head.root.to_string()),
    ]);
    session.finish(&result, || vec![head.root.to_string()], || text)
}

/// Prints the result of `audit export`.
pub(super) fn export(
    session: &Session,
    done: &ExportSummary,
    dir: &Path,
    key: &NoteKey,
) -> Outcome {
    let (dir, key) = (dir.display().to_string(), key.to_string());
    let result = json!({
        "schema": "homing.audit_export/v1", "dir": dir, "key": key,
        "entries": done.entries, "files": done.files,
    });
    let exported =
        format!("{} entries, {} written", done.entries, words::count(done.files, "file"));
    let text = fields(&[("exported", exported), ("to", dir.clone()), ("key", key)]);
    session.finish(&result, || vec![dir], || text)
}

/// Prints the result of `audit prove --to`.
pub(super) fn proof(session: &Session, index: u64, file: &Path, bundle: &ProofBundle) {
    let (file, witnesses) = (file.display().to_string(), bundle.witnesses.len());
    let result = json!({
        "schema": "homing.audit_proven/v1", "index": index, "file": file,
        "witnesses": witnesses, "anchors": bundle.anchors.len(),
    });
    let text = fields(&[
        ("proof", format!("of entry {index}, {file}")),
        ("cosigned by", words::count(witnesses, "peer")),
        ("anchors", bundle.anchors.len().to_string()),
    ]);
    session.out.result(&result, || vec![file], || text);
}

/// The result of `verify`.
#[derive(Debug, Serialize)]
pub(super) struct VerifiedView {
    schema: &'static str,
    /// The call, if the proof is of one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) call: Option<Call>,
    pub(super) entry: EntryView,
    owner: NodeId,
    origin: String,
    size: u64,
    cosigned: Vec<CosignedView>,
    /// The cosignatures that `--witness` required.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    witnessed: Vec<CosignedView<String>>,
    anchors: Vec<AnchorView>,
}

#[derive(Debug, Serialize)]
struct CosignedView<Witness = NodeId> {
    witness: Witness,
    time: Stamp,
}

impl VerifiedView {
    pub(super) fn new(
        verified: &Verified,
        anchors: Vec<AnchorView>,
        witnessed: Vec<Cosignature>,
    ) -> Self {
        let time = |c: &Cosignature| Stamp::from(Wall(c.time.saturating_mul(1_000)));
        let cosigned = verified
            .cosignatures
            .iter()
            .map(|(id, c)| CosignedView { witness: *id, time: time(c) });
        let witnessed =
            witnessed.into_iter().map(|c| CosignedView { time: time(&c), witness: c.key.name });
        Self {
            schema: "homing.audit_verified/v1",
            call: None,
            entry: EntryView::of(verified.index, &verified.entry),
            owner: verified.owner,
            origin: verified.checkpoint.origin.clone(),
            size: verified.checkpoint.size,
            cosigned: cosigned.collect(),
            witnessed: witnessed.collect(),
            anchors,
        }
    }

    pub(super) fn text(&self) -> String {
        let entry = &self.entry;
        let who = self.cosigned.iter().map(|c| c.witness.fmt_short());
        let mut cosigned = listed(who.chain(self.witnessed.iter().map(|c| c.witness.clone())));
        if cosigned.is_empty() {
            cosigned += "no verified witness; the owner could have shown others a different log";
        }
        let anchored = match self.anchors.as_slice() {
            [] => "nowhere".into(),
            anchors => anchors.iter().map(AnchorView::text).collect::<Vec<_>>().join("; "),
        };

        let place = format!("entry {} of {}", entry.index, self.size);
        let mut lines = match &self.call {
            Some(call) => {
                let mut lines = crate::commands::calls::describe(call);
                lines.push(("proven", format!("in the batch of audit {place}")));
                lines
            }
            None => vec![
                ("proven", place),
                ("change", format!("{}: {}", entry.kind(), entry.what())),
                ("subject", entry.subject.clone()),
            ],
        };

        lines.extend([
            ("signed by", entry.author.to_string()),
            ("at", format!("{} by its own clock", entry.time)),
            ("log", format!("{} of {}", self.origin, self.owner)),
            ("cosigned by", cosigned),
            ("anchored", anchored),
        ]);
        fields(&lines)
    }
}
