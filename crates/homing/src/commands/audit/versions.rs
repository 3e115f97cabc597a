//! The versions of references in a history bundle: adds them, verifies them and shows them.

use std::collections::BTreeMap;

use homing_anchor::ChainRecord;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_audit::{Copies, Quota, Reader};
use homing_base::{Address, with_causes};
use homing_core::audit::history::{GapKind, History, HistoryBundle, LogVersions, ProvenVersions};
use homing_core::audit::limits::{HISTORY_BYTES_MAX, HISTORY_VERSIONS_MAX};
use homing_node::audit_error::broken;
use homing_proof::anchoring::{AnchoringError, Comparison, anchored_size, compare, versions};
use serde::Serialize;

use super::places::{self, HistoryView, to_the_second};
use crate::commands::{Outcome, key};
use crate::output;
use crate::render::{Table, fields, words};
use crate::session::Session;

/// The gaps that an error lists.
const GAPS_SHOWN_MAX: usize = 10;

/// Adds the versions in this home's logs to a compiled history.
pub(super) async fn add(session: &Session, json: &str) -> Result<String, ApiError> {
    let bundle: HistoryBundle = serde_json::from_str(json).map_err(|e| broken(e.to_string()))?;
    let key = key::own(session).await?;
    let mut dirs = homing_audit::earlier_logs(&session.home.audit());
    dirs.push(session.home.audit());
    dirs.extend(
        Copies::new(session.home.audit_copies(), Quota::default()).directories(bundle.owner),
    );
    let readers = dirs.iter().rev().filter_map(|dir| Reader::open(dir).ok());
    let mut readers: BTreeMap<_, _> = readers.map(|it| (it.key().name.clone(), it)).collect();
    let mut versions = Vec::new();
    for log in bundle.verify_versions().map_err(|error| broken(error.to_string()))? {
        let listed = match readers.get_mut(&log.origin) {
            _ if log.size == 0 => continue,
            Some(reader) => list(reader, &log).map_err(|error| with_causes(&error)),
            None => Err("no copy of it is here yet".into()),
        };
        match listed {
            Ok(listed) => versions.push(listed),
            Err(why) => output::inform(&format!(
                "warning: the versions in log {} are left out: {why}",
                log.begun.0
            )),
        }
    }
    // Without versions, the bundle keeps the form that every release reads.
    let count: usize = versions.iter().map(|log| log.entries.len()).sum();
    if count == 0 {
        return Ok(json.to_owned());
    }
    let bundle = bundle.with_versions(versions, &key);
    let json = serde_json::to_string_pretty(&bundle).expect("our types serialise") + "\n";
    if count > HISTORY_VERSIONS_MAX || json.len() > HISTORY_BYTES_MAX {
        let text = format!("{} do not fit into one bundle", words::count(count, "version"));
        return Err(ApiError::new(Code::LimitReached, text)
            .hint(format!("prove single versions: {HOMING} audit prove ID")));
    }
    Ok(json)
}

fn list(reader: &mut Reader, log: &ProvenVersions) -> Result<LogVersions, AnchoringError> {
    let anchored = anchored_size(reader)?;
    Ok(reader.versions(log.size, anchored)?)
}

/// Parses and verifies a bundle with its versions, or says why it is invalid.
pub(super) fn verify(json: &str) -> Result<(History, Vec<ProvenVersions>), String> {
    let bundle: HistoryBundle = serde_json::from_str(json).map_err(|error| error.to_string())?;
    let history = bundle.verify().map_err(|error| error.to_string())?;
    Ok((history, bundle.verify_versions().map_err(|error| error.to_string())?))
}

/// Shows a verified history. With the chain's `records`, a version that may be missing is an error.
pub(super) fn judge(
    session: &Session,
    history: &History,
    logs: &[ProvenVersions],
    records: Option<&[ChainRecord]>,
    strict: bool,
) -> Outcome {
    let comparison = compare(logs, records);
    let mut failures = Vec::new();
    if strict || records.is_some() {
        // The versions' own links and the chain show whether the other kinds have cost one.
        let counts = |kind| strict || !matches!(kind, GapKind::Unlinked | GapKind::MissingEntries);
        let gaps = history.gaps.iter().filter(|gap| counts(gap.kind));
        let begun = |log: &str| log.rsplit('/').next().unwrap_or_default().to_owned();
        failures.extend(comparison.gaps.iter().cloned());
        failures.extend(gaps.map(|gap| format!("log {}: {}", begun(&gap.log), gap.text)));
        failures.extend(comparison.warnings.iter().filter(|_| strict).cloned());
    }
    if !failures.is_empty() {
        return Err(ApiError::new(Code::AuditChainBroken, "the history is not proven complete")
            .why(output::escape(&words::abridged(failures.into_iter(), GAPS_SHOWN_MAX).join("; ")))
            .hint(
                "ask the agent's owner to run `homing audit anchor now --wait 30m`, on a new host \
                 if the last one is gone, and to send a new bundle",
            ));
    }
    if records.is_some_and(<[_]>::is_empty) {
        let message = "neither this history nor the chain has a version or an anchor to check";
        return Err(ApiError::new(Code::NotFound, message).hint("check --rpc and --contract"));
    }
    let view = ProvenView {
        history: places::view(history, &[]),
        address: Address::of(&history.owner),
        references: references(logs, &comparison),
        on_chain: records.is_some(),
        warnings: [comparison.gaps, comparison.warnings].concat(),
    };
    let names = || history.places.iter().map(|place| place.log.clone()).collect();
    session.finish(&view, names, || view.text(session))
}

/// The `homing.audit_history/v1` result of `verify`.
#[derive(Debug, Serialize)]
struct ProvenView<'a> {
    #[serde(flatten)]
    history: HistoryView<'a>,
    address: Address,
    references: Vec<ReferenceView<'a>>,
    /// Whether the versions were compared with a chain.
    on_chain: bool,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ReferenceView<'a> {
    name: &'a str,
    versions: Vec<VersionView<'a>>,
}

#[derive(Debug, Serialize)]
struct VersionView<'a> {
    log: &'a str,
    /// The position in that log.
    index: u64,
    time: Stamp,
    previous: Option<&'a str>,
    value: &'a str,
    block: Option<u64>,
}

fn references<'a>(logs: &'a [ProvenVersions], comparison: &Comparison) -> Vec<ReferenceView<'a>> {
    let mut references = BTreeMap::<&str, Vec<_>>::new();
    for (log, index, update) in versions(logs) {
        references.entry(&update.name).or_default().push(VersionView {
            log: &log.origin,
            index,
            time: Stamp::from(update.timestamp),
            previous: update.previous.as_deref(),
            value: &update.value,
            block: comparison.anchors.get(&(log.begun, index)).map(|record| record.block),
        });
    }
    references.into_iter().map(|(name, versions)| ReferenceView { name, versions }).collect()
}

impl ProvenView<'_> {
    fn text(&self, session: &Session) -> String {
        let mut text = self.history.text() + &fields(&[("address", self.address.to_string())]);
        for reference in &self.references {
            let table = Table::of(&reference.versions)
                .column("PUBLISHED", |version| to_the_second(version.time))
                .list("BLOCK", |version| version.block)
                .column("VALUE", |it| if it.value.is_empty() { "withdrawn" } else { it.value });
            text += &format!("\nreference {}\n{}", output::escape(reference.name), table.render());
        }
        let count: usize = self.references.iter().map(|it| it.versions.len()).sum();
        let versions = words::count(count, "version");
        text += &match (self.on_chain, self.warnings.is_empty()) {
            (false, _) if count == 0 => String::new(),
            (false, _) => format!("\n{versions} signed; compare them with a chain with --rpc\n"),
            (true, true) => format!(
                "\n{} {versions} on the chain, in order and without a gap\n",
                session.out.good("✓")
            ),
            (true, false) => format!("\n! {versions} on the chain, in order\n"),
        };
        text.extend(self.warnings.iter().map(|it| format!("  warning: {}\n", output::escape(it))));
        text
    }
}
