//! Lists the audit log's entries, and creates and verifies proofs.

use std::time::Duration;

use homing_api::documents::{
    AuditConsistency, AuditCosignature, AuditEntry, AuditHistory, AuditLog, AuditProof, AuditQuery,
    VerifiedProof,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp};
use homing_audit::anchoring::add_anchors;
use homing_audit::audit::error::{broken, read_error};
use homing_audit::audit::history::gather::open_logs;
use homing_audit_log::{Logs, Reader};
use homing_control::agent::blocking;
use homing_core::audit::{ConsistencyProof, Fact, ProofBundle, SignedEntry, UnverifiedEntry};
use homing_core::io::ReferenceKey;
use homing_core::writes::Subject;
use homing_fleet::Keyring;
use homing_types::fleet::FleetId;
use homing_types::{IpnsName, NodeId, ReferenceName, Wall, with_causes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::Node;

const PAGE_ENTRIES_DEFAULT: u32 = 100;
const PAGE_ENTRIES_MAX: u32 = 1_000;
/// The maximum number of entries scanned per request, which bounds the time when few match.
const SCAN_ENTRIES_MAX: usize = 262_144;
/// A witness that has not cosigned an entry of this age is not about to.
pub(super) const ENTRY_RECENT: Duration = Duration::from_secs(30);
/// The time allowed for finding the IPNS name of another agent's reference.
const SUBJECT_LOOKUP_MAX: Duration = Duration::from_secs(3);

impl Node {
    /// Returns one page of all logs of this agent, or of one whose logs it may read.
    ///
    /// # Errors
    /// `usage` for an invalid query, `not_found` if there is no log, or `audit_chain_broken`.
    #[homing_os::boxed]
    pub async fn audit_log(&self, query: &AuditQuery) -> Result<AuditLog, ApiError> {
        if query.limit.is_some_and(|limit| !(1..=PAGE_ENTRIES_MAX).contains(&limit)) {
            let message = format!("the limit must be between 1 and {PAGE_ENTRIES_MAX}");
            return Err(ApiError::new(Code::Usage, message));
        }
        if let Some(kind) = query.kind.as_deref().filter(|kind| !Fact::KINDS.contains(kind)) {
            return Err(ApiError::new(Code::Usage, format!("{kind:?} is not an entry kind"))
                .hint(format!("use one of: {}", Fact::KINDS.join(", "))));
        }
        let (other, problems) = self.fetch_logs(query.peer.as_deref()).await?;
        let subjects = match &query.subject {
            Some(subject) => self.subjects(subject, other).await?,
            None => Vec::new(),
        };
        let (query, why) = (query.clone(), problems.join("; "));
        let list = self.read_logs(other, move |logs| {
            let (entries, next) = page(logs, &query, &subjects)?;
            let (schema, size, problems) = (Schema::new(), logs.size(), [problems, logs.gaps()]);
            let (owner, problems) = (other, problems.concat());
            Ok(AuditLog { schema, entries, size, next, owner, subjects, problems })
        });
        list.await.map_err(|error| unfetched(error, why))
    }

    /// Creates a proof of one entry, with its cosignatures and anchors, from this agent's logs or
    /// those of a `peer`. The witnesses get a few seconds to cosign an entry that is new.
    ///
    /// # Errors
    /// `not_found` if there is no such entry, or `audit_chain_broken`.
    #[homing_os::boxed]
    pub async fn audit_proof(
        &self,
        number: u64,
        peer: Option<&str>,
    ) -> Result<AuditProof, ApiError> {
        let (other, problems) = self.fetch_logs(peer).await?;
        let now = self.now().wall;
        let recent = self.read_logs(other, move |logs| {
            let is_present = other.is_none() && number >= logs.first_of_last();
            let (reader, index) = logs.locate(number).map_err(|error| read_error(&error))?;
            let entry = reader.entry(index).map_err(|error| read_error(&error))?;
            let is_recent = |it: UnverifiedEntry| now.since(it.claimed().time) < ENTRY_RECENT;
            Ok((is_present && UnverifiedEntry::parse(&entry).is_ok_and(is_recent)).then_some(index))
        });
        if let Some(index) = recent.await.map_err(|it| unfetched(it, problems.join("; ")))? {
            self.await_cosignatures(index).await?;
        }
        self.read_logs(other, move |logs| {
            let (reader, index) = logs.locate(number).map_err(|error| read_error(&error))?;
            prove(reader, index)
        })
        .await
    }

    /// Verifies a proof from any agent's log, except for the evidence in its anchors.
    ///
    /// # Errors
    /// `audit_chain_broken` if the proof is invalid.
    pub fn verify_proof(&self, proof: &AuditProof) -> Result<VerifiedProof, ApiError> {
        let verified = convert::<ProofBundle>(proof)?.verify().map_err(|error| {
            ApiError::new(Code::AuditChainBroken, "the proof is not valid")
                .why(error.to_string())
                .hint("ask the log's owner for a new proof")
        })?;
        let cosigned = verified.cosignatures.iter().map(|(witness, signature)| AuditCosignature {
            witness: *witness,
            time: Stamp(Wall(signature.time.saturating_mul(1_000))),
        });
        Ok(VerifiedProof {
            schema: Schema::new(),
            entry: entry_view(verified.index, &verified.entry)?,
            owner: verified.owner,
            origin: verified.checkpoint.origin.clone(),
            size: verified.checkpoint.size,
            cosigned: cosigned.collect(),
        })
    }

    /// Proves that the log extends its first `old` entries.
    ///
    /// # Errors
    /// `not_found` if the log is shorter than that, or `audit_chain_broken`.
    pub async fn audit_consistency(&self, old: u64) -> Result<AuditConsistency, ApiError> {
        self.read_audit(move |reader| {
            let last = reader.size().saturating_sub(1);
            let (checkpoint, size, _) = reader.checkpoint_with(last).map_err(|e| read_error(&e))?;
            let consistency = reader.consistency(old, size).map_err(|e| read_error(&e))?;
            let proof = ConsistencyProof { consistency, checkpoint }.to_string();
            Ok(AuditConsistency { schema: Schema::new(), old, size, proof })
        })
        .await
    }

    /// Compiles the proof of every place where this agent has lived, or a `peer` whose logs it may
    /// read.
    ///
    /// # Errors
    /// `not_found` if there is no log of that agent, or `audit_chain_broken`.
    pub async fn audit_history(&self, peer: Option<&str>) -> Result<AuditHistory, ApiError> {
        self.shared.history.gather(peer, self.key_proofs(peer).await?).await
    }

    /// Brings an agent's logs here. Returns its ID unless it is this one, and why some may be
    /// missing.
    async fn fetch_logs(
        &self,
        peer: Option<&str>,
    ) -> Result<(Option<NodeId>, Vec<String>), ApiError> {
        let (owner, problems) =
            self.shared.history.fetch(peer, self.key_proofs(peer).await?).await?;
        Ok((Some(owner).filter(|owner| *owner != self.node_id()), problems))
    }

    /// Proves the fleet keys in this home, which are needed to read the logs of a `peer`.
    async fn key_proofs(&self, peer: Option<&str>) -> Result<Vec<(FleetId, String)>, ApiError> {
        if peer.is_none() {
            return Ok(Vec::new());
        }
        let (now, keyring) = (self.now(), Keyring::of(self.home()));
        let fleets = self.query(move |agent| agent.fleets(now)).await?;
        let prove = |ledger| keyring.prove_key(now.wall, ledger, self.node_id());
        Ok(fleets.iter().filter_map(|it| Some((it.ledger.id(), prove(&it.ledger)?))).collect())
    }

    /// Lists a subject with the IDs that the log has for it, if it names an agent or a reference.
    async fn subjects(&self, text: &str, other: Option<NodeId>) -> Result<Vec<String>, ApiError> {
        let mut subjects = vec![text.to_owned()];
        if text.parse::<NodeId>().is_ok() || text.parse::<IpnsName>().is_ok() {
            return Ok(subjects);
        }

        let peers = self.trust_list().await?.entries.into_iter().map(|entry| entry.peer);
        let own = self.info().await?;
        let agents = peers.map(|peer| (peer.name, peer.node_id)).chain([(own.name, own.node_id)]);
        let named = agents.filter(|(name, _)| name.as_ref().is_some_and(|it| it.as_str() == text));
        subjects.extend(named.map(|(_, id)| id.to_string()));
        let peers = self.status(Some(text)).await.into_iter().flat_map(|status| status.peers);
        subjects.extend(peers.map(|status| status.peer.node_id.to_string()));

        // A reference is logged under its IPNS names, not under the name that the user knows.
        let Ok(name) = text.parse::<ReferenceName>() else { return Ok(subjects) };
        let content = &self.shared.content;
        let Some(owner) = other else {
            content.recover(text).await;
            self.inherit(&name, Vec::new(), true).await?;
            subjects.extend(content.ipns_names(&name).await?);
            return Ok(subjects);
        };

        let kept = content.logged_versions(owner, &name).await?.into_iter();
        subjects.extend(kept.map(|version| version.update.name));
        let key = ReferenceKey::Bound { owner, name };
        if subjects.len() == 1 {
            // The lookup fails for a reference that has ended, but leaves its record here.
            let _ = self.newest_reference(text, key.clone(), SUBJECT_LOOKUP_MAX).await;
        }
        let known = self.query(move |agent| agent.known_reference(&key)).await?;
        subjects.extend(known.map(|reference| reference.record.name().to_string()));
        subjects.dedup();
        Ok(subjects)
    }

    async fn read_logs<T: Send + 'static>(
        &self,
        other: Option<NodeId>,
        read: impl FnOnce(&mut Logs) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.shared.agent.saved(Subject::Everything).await?;
        let home = self.home().clone();
        blocking(move || read(&mut open_logs(&home, other)?)).await?
    }

    /// Reads the present log.
    pub(super) async fn read_audit<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Reader) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.shared.agent.saved(Subject::Everything).await?;
        let dir = self.home().audit();
        blocking(move || read(&mut Reader::open(&dir).map_err(|error| read_error(&error))?)).await?
    }
}

/// "Not found" is only certain if every log keeper has answered.
fn unfetched(error: ApiError, why: String) -> ApiError {
    if error.code != Code::NotFound || why.is_empty() {
        return error;
    }
    ApiError::new(Code::PeerOffline, format!("cannot fetch all logs, and {}", error.message))
        .why(why)
        .hint(format!("try again once the log keeper is back: {HOMING} status"))
}

/// Proves an entry with the anchors that are beside its log.
pub(super) fn prove(reader: &mut Reader, index: u64) -> Result<AuditProof, ApiError> {
    let mut bundle = reader.prove(index).map_err(|error| read_error(&error))?;
    add_anchors(&reader.dir().with_file_name(""), reader, index, &mut bundle).map_err(|error| {
        ApiError::new(Code::Internal, "cannot read the log's anchors")
            .why(with_causes(&error))
            .hint(format!("{HOMING} audit anchor status"))
    })?;
    convert(&bundle)
}

/// Returns the matching entries, and the number at which the next page starts.
fn page(
    logs: &mut Logs,
    query: &AuditQuery,
    subjects: &[String],
) -> Result<(Vec<AuditEntry>, Option<u64>), ApiError> {
    let (size, since) = (logs.size(), query.since.map_or(Wall(0), |since| since.0));
    let oldest = logs.count_before(since).map_err(|error| read_error(&error))?;
    // Nothing before `oldest` can match, so the scan leaves it out in either direction.
    let mut indexes = match query.start {
        Some(start) if query.reverse => oldest..size.min(start.saturating_add(1)),
        Some(start) => oldest.max(start)..size,
        None => oldest..size,
    };
    let mut indexes =
        std::iter::from_fn(|| if query.reverse { indexes.next_back() } else { indexes.next() });

    let limit = query.limit.unwrap_or(PAGE_ENTRIES_DEFAULT) as usize;
    let (mut entries, mut first, mut block) = (Vec::new(), 0, Vec::new());
    for index in indexes.by_ref().take(SCAN_ENTRIES_MAX) {
        // Neighbouring entries share a block, which is read once for all of them.
        if !(first..first + block.len() as u64).contains(&index) {
            (first, block) = logs.block_with(index).map_err(|error| read_error(&error))?;
        }

        let damaged = |error| broken(format!("entry {index}: {error}"));
        let bytes = block.get((index - first) as usize).map_or(&[][..], Vec::as_slice);
        let entry = UnverifiedEntry::parse(bytes).map_err(damaged)?;

        // Verifying a signature is costly, so it is done only for the entries that match.
        let claimed = entry.claimed();
        let subject = claimed.fact.subject(&claimed.author);
        if claimed.time >= since
            && query.kind.as_ref().is_none_or(|kind| kind == claimed.fact.kind())
            && (subjects.is_empty() || subjects.iter().any(|prefix| subject.starts_with(prefix)))
        {
            entries.push(entry_view(index, &entry.verify().map_err(damaged)?)?);
        }
        if entries.len() == limit {
            break;
        }
    }

    Ok((entries, indexes.next()))
}

fn entry_view(index: u64, entry: &SignedEntry) -> Result<AuditEntry, ApiError> {
    Ok(AuditEntry {
        schema: Schema::new(),
        index,
        time: Stamp(entry.time),
        subject: entry.fact.subject(&entry.author),
        author: entry.author.node_id(),
        sequence: entry.sequence,
        leaf: entry.leaf().to_string(),
        fact: convert(&entry.fact)?,
    })
}

/// Converts between a core type and the API type with the same JSON form.
fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, ApiError> {
    let converted = serde_json::to_vec(value).and_then(|json| serde_json::from_slice(&json));
    converted.map_err(|error| ApiError::new(Code::Internal, error.to_string()))
}
