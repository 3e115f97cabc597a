//! The versions of references in a history bundle: adds them, verifies them and shows them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_audit::anchoring::{
    AnchoringError, ChainView, Comparison, anchored_size, compare, versions,
};
use homing_audit::audit::error::broken;
use homing_audit_log::{Copies, Quota, Reader};
use homing_content::content::id_of_file;
use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::history::{GapKind, History, HistoryBundle, LogVersions, ProvenVersions};
use homing_core::audit::limits::{HISTORY_BYTES_MAX, HISTORY_VERSIONS_MAX};
use homing_os::clock;
use homing_types::{Address, with_causes};
use serde::Serialize;
use std::fs::File;

use super::places::{self, HistoryView, to_the_second};
use crate::commands::{Outcome, key};
use crate::output;
use crate::render::{Table, fields, words};
use crate::session::Session;

/// The gaps that an error lists.
const GAPS_SHOWN_MAX: usize = 10;
/// A node whose newest block is older has stalled, or is still syncing.
const BLOCK_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Adds the versions in this home's logs to a compiled history.
pub(super) async fn add(session: &Session, json: &str) -> Result<String, ApiError> {
    let bundle: HistoryBundle = serde_json::from_str(json).map_err(|e| broken(e.to_string()))?;
    let key = key::own(session).await?;

    let mut dirs = homing_audit_log::earlier_logs(&session.home.audit());
    dirs.push(session.home.audit());
    dirs.extend(
        Copies::new(session.home.audit_copies(), Quota::default()).directories(bundle.owner),
    );
    let readers = dirs.iter().rev().filter_map(|dir| Reader::open(dir).ok());
    let mut readers: BTreeMap<_, _> =
        readers.map(|reader| (reader.key().name.clone(), reader)).collect();

    // A log that cannot be read costs only its own versions, not the whole history.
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

/// Returns the value of the version that a file is.
pub(super) fn find_file<'a>(
    file: &Path,
    mut versions: impl Iterator<Item = &'a ReferenceUpdate>,
) -> Result<&'a str, ApiError> {
    let shown = file.display();
    let cid = File::open(file).and_then(|file| id_of_file(&file)).map_err(|error| {
        let hint = "name one file; a folder is checked by fetching it";
        ApiError::new(Code::Usage, format!("cannot read {shown}")).why(error.to_string()).hint(hint)
    })?;
    let value = format!("/ipfs/{cid}");
    versions.find(|it| it.value == value).map(|it| it.value.as_str()).ok_or_else(|| {
        ApiError::new(Code::AuditChainBroken, format!("{shown} is not a proven version"))
            .why(format!("its content is {value}"))
            .hint("ask its owner for the file again, or for a newer proof")
    })
}

/// Shows a verified history. A version that may be missing is an error, and so is a stolen key.
pub(super) fn judge(
    session: &Session,
    history: &History,
    logs: &[ProvenVersions],
    chain: Option<&ChainView>,
    file: Option<&str>,
    strict: bool,
) -> Outcome {
    let mut comparison = compare(logs, chain);
    let age = chain.map(|chain| clock::wall().since(chain.newest_time));
    let stalled = age.filter(|age| *age > BLOCK_AGE_MAX).map(|age| {
        format!(
            "the node's newest block is {} old, so it may lack later anchors",
            words::duration(age)
        )
    });

    // The versions' own links and the chain show whether these kinds of gap have cost a version.
    let is_settled = |kind| {
        !strict && chain.is_some() && matches!(kind, GapKind::Unlinked | GapKind::MissingEntries)
    };
    let gaps = history.gaps.iter().filter(|gap| !is_settled(gap.kind));
    let begun = |log: &str| log.rsplit('/').next().unwrap_or_default().to_owned();
    let mut failures = Vec::from_iter(stalled);
    failures.append(&mut comparison.gaps);
    failures.extend(gaps.map(|gap| format!("log {}: {}", begun(&gap.log), gap.text)));
    failures.append(&mut comparison.doubts);
    if strict {
        failures.append(&mut comparison.warnings);
    }
    if !failures.is_empty() {
        return Err(ApiError::new(Code::AuditChainBroken, "the history is not proven complete")
            .why(output::escape(&words::abridged(failures.into_iter(), GAPS_SHOWN_MAX).join("; ")))
            .hint(
                "ask the agent's owner to run `homing audit anchor now --wait 30m`, on a new host \
                 if the last one is gone, and to send a new bundle",
            ));
    }
    if chain.is_some_and(|chain| chain.records.is_empty()) {
        let message = "neither this history nor the chain has a version or an anchor to check";
        return Err(ApiError::new(Code::NotFound, message).hint("check --rpc and --contract"));
    }
    let view = ProvenView {
        history: places::view(history, &[]),
        address: Address::of(&history.owner),
        references: references(logs, &comparison, chain),
        on_chain: chain.is_some(),
        newest_block: chain.map(|it| BlockView { number: it.newest, time: it.newest_time.into() }),
        age,
        file,
        warnings: comparison.warnings,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    newest_block: Option<BlockView>,
    #[serde(skip)]
    age: Option<Duration>,
    /// The value of the version that `--file` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<&'a str>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct BlockView {
    number: u64,
    time: Stamp,
}

#[derive(Debug, Serialize)]
struct ReferenceView<'a> {
    name: &'a str,
    /// The name that its owner has given it.
    label: Option<&'a str>,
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
    block_time: Option<Stamp>,
}

fn references<'a>(
    logs: &'a [ProvenVersions],
    comparison: &Comparison,
    chain: Option<&ChainView>,
) -> Vec<ReferenceView<'a>> {
    let mut references = BTreeMap::new();
    for (log, index, update) in versions(logs) {
        let name = update.name.as_str();
        let reference = references.entry(name).or_insert(ReferenceView {
            name,
            label: None,
            versions: Vec::new(),
        });
        reference.label = update.label.as_deref().or(reference.label);
        let block = comparison.anchors.get(&(log.begun, index)).map(|record| record.block);
        reference.versions.push(VersionView {
            log: &log.origin,
            index,
            time: Stamp::from(update.timestamp),
            previous: update.previous.as_deref(),
            value: &update.value,
            block,
            block_time: block.and_then(|block| chain?.times.get(&block)).map(|it| Stamp::from(*it)),
        });
    }
    references.into_values().collect()
}

impl ProvenView<'_> {
    fn text(&self, session: &Session) -> String {
        let mut rows = vec![("address", self.address.to_string())];
        rows.extend(self.newest_block.as_ref().zip(self.age).map(|(block, age)| {
            (
                "chain",
                format!("up to block {}, which is {} old", block.number, words::duration(age)),
            )
        }));
        rows.extend(self.file.map(|value| ("file", format!("is the version {value}"))));
        let mut text = self.history.text() + &fields(&rows);

        for reference in &self.references {
            let table = Table::of(&reference.versions)
                .column("PUBLISHED", |version| to_the_second(version.time))
                .list("BLOCK", |version| version.block)
                .list("BLOCK TIME", |version| version.block_time.map(to_the_second))
                .column("VALUE", |it| if it.value.is_empty() { "withdrawn" } else { it.value });
            let name = reference.name;
            let name =
                reference.label.map_or_else(|| name.to_owned(), |it| format!("{it} ({name})"));
            text += &format!(
                "\nreference {}\n{}",
                output::escape(&name.replace('\n', " ")),
                table.render()
            );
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
