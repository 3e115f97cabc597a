//! `homing audit history` without a subject, and `homing verify` of its bundle.

use std::path::Path;

use homing_api::hint::shell_path;
use homing_api::{Code, HOMING, Stamp};
use homing_audit::audit::error::broken;
use homing_audit::audit::history::gather;
use homing_core::audit::history::{HISTORY_SCHEMA, History, Place};
use homing_types::NodeId;
use serde::Serialize;

use crate::commands::{Outcome, key};
use crate::output;
use crate::render::{Table, fields, words};
use crate::session::Session;

/// The `homing.audit_history/v1` result.
#[derive(Debug, Serialize)]
pub(super) struct HistoryView<'a> {
    schema: &'static str,
    owner: NodeId,
    compiled_by: NodeId,
    compiled: Stamp,
    places: Vec<PlaceView<'a>>,
    gaps: Vec<GapView<'a>>,
    /// The keepers and copies that could not be read.
    problems: &'a [String],
}

#[derive(Debug, Serialize)]
struct PlaceView<'a> {
    log: &'a str,
    from: Stamp,
    until: Option<Stamp>,
    instance: Option<&'a str>,
    place: Option<&'a str>,
    entries: u64,
    ended: &'static str,
    held_by: &'a [NodeId],
    witnessed_by: &'a [NodeId],
}

#[derive(Debug, Serialize)]
struct GapView<'a> {
    log: &'a str,
    kind: &'static str,
    text: &'a str,
}

pub(super) async fn run(session: &Session, of: Option<&str>, to: Option<&Path>) -> Outcome {
    let compiled = match session.client()?.audit_history(of).await {
        Err(error) if error.code == Code::DaemonNotRunning => {
            gather::from_files(&session.home, &key::own(session).await?, of)?
        }
        other => other?,
    };
    let history = super::versions::verify(&compiled.bundle).map_err(broken)?.0;
    if let Some(path) = to {
        super::save(path, &super::versions::add(session, &compiled.bundle).await?)?;
    }
    let outcome = show(session, &history, &compiled.problems);
    if let Some(path) = to {
        output::inform(&format!("check it: {HOMING} verify {}", shell_path(path)));
    }
    outcome
}

pub(super) fn is_bundle(json: &str) -> bool {
    json.contains(HISTORY_SCHEMA)
}

fn show(session: &Session, history: &History, problems: &[String]) -> Outcome {
    let view = view(history, problems);
    let logs = || history.places.iter().map(|place| place.log.clone()).collect();
    session.finish(&view, logs, || view.text())
}

pub(super) fn view<'a>(history: &'a History, problems: &'a [String]) -> HistoryView<'a> {
    let gaps =
        history.gaps.iter().map(|g| GapView { log: &g.log, kind: g.kind.label(), text: &g.text });
    HistoryView {
        schema: "homing.audit_history/v1",
        owner: history.owner,
        compiled_by: history.compiled_by,
        compiled: Stamp::from(history.compiled),
        places: history.places.iter().map(PlaceView::of).collect(),
        gaps: gaps.collect(),
        problems,
    }
}

impl<'a> PlaceView<'a> {
    fn of(place: &'a Place) -> Self {
        Self {
            log: &place.log,
            from: Stamp::from(place.from),
            until: place.until.map(Stamp::from),
            instance: place.instance.as_deref(),
            place: place.place.as_deref(),
            entries: place.entries,
            ended: place.ended.label(),
            held_by: &place.held_by,
            witnessed_by: &place.witnessed_by,
        }
    }
}

impl HistoryView<'_> {
    pub(super) fn text(&self) -> String {
        let gaps_of = |place: &PlaceView<'_>| -> Vec<String> {
            let gaps = self.gaps.iter().filter(|gap| gap.log == place.log);
            gaps.map(|gap| format!("{}: {}", gap.kind, gap.text)).collect()
        };
        let table = Table::of(&self.places)
            .column("LOG", |place| place.log.rsplit('/').next().unwrap_or_default())
            .column("FROM", |place| to_the_second(place.from))
            .list("UNTIL", |place| place.until.map(to_the_second))
            .list("INSTANCE", |place| place.instance)
            .list("WHERE", |place| place.place)
            .column("ENDED", |place| place.ended)
            .list("HELD BY", |place| place.held_by.iter().map(NodeId::fmt_short))
            .notes(gaps_of)
            .optional(&["LOG", "INSTANCE", "HELD BY"]);

        let compiler = if self.compiled_by == self.owner {
            "the agent itself".to_owned()
        } else {
            format!("{}, which may not know later logs", self.compiled_by.fmt_short())
        };
        let (places, gaps) = (self.places.len(), self.gaps.len());
        let mut summary = vec![
            ("agent", self.owner.to_string()),
            ("found", format!("{}, {}", words::count(places, "place"), words::count(gaps, "gap"))),
            ("compiled", format!("{} by {compiler}", to_the_second(self.compiled))),
        ];
        summary.extend(self.problems.iter().map(|problem| ("not read", problem.clone())));
        format!("{}\n{}", table.render(), fields(&summary))
    }
}

/// Formats a time without its milliseconds.
pub(super) fn to_the_second(time: Stamp) -> String {
    format!("{:.19}Z", time.to_string())
}
