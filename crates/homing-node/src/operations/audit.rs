//! Lists the audit log's entries, and creates and verifies proofs.

use homing_api::audit::{
    AuditConsistency, AuditCosignature, AuditEntry, AuditHistory, AuditLog, AuditProof, AuditQuery,
    VerifiedProof,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp};
use homing_audit::Reader;
use homing_base::{NodeId, Wall, with_causes};
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::{ConsistencyProof, Fact, ProofBundle, SignedEntry, UnverifiedEntry};
use homing_core::writes::Subject;
use homing_proof::anchoring::add_anchors;
use homing_proof::audit::error::{broken, read_error};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::Node;

const PAGE_ENTRIES_DEFAULT: u32 = 100;
const PAGE_ENTRIES_MAX: u32 = 1_000;
/// The maximum number of entries scanned per request, which bounds the time when few match.
const SCAN_ENTRIES_MAX: usize = 262_144;

impl Node {
    /// Returns one page of the audit log.
    ///
    /// # Errors
    /// `usage` for an invalid query, `not_found` if there is no log, or `audit_chain_broken`.
    pub async fn audit_log(&self, query: &AuditQuery) -> Result<AuditLog, ApiError> {
        if query.limit.is_some_and(|limit| !(1..=PAGE_ENTRIES_MAX).contains(&limit)) {
            let message = format!("the limit must be between 1 and {PAGE_ENTRIES_MAX}");
            return Err(ApiError::new(Code::Usage, message));
        }
        if let Some(kind) = query.kind.as_deref().filter(|kind| !Fact::KINDS.contains(kind)) {
            return Err(ApiError::new(Code::Usage, format!("{kind:?} is not an entry kind"))
                .hint(format!("use one of: {}", Fact::KINDS.join(", "))));
        }
        let prefix = match &query.subject {
            Some(subject) => self.subject_prefix(subject).await?,
            None => String::new(),
        };
        let query = query.clone();
        self.read_audit(move |reader| page(reader, &query, &prefix)).await
    }

    /// Creates a proof of one entry, with its cosignatures and anchors.
    ///
    /// # Errors
    /// `not_found` if there is no such entry, or `audit_chain_broken`.
    pub async fn audit_proof(&self, index: u64) -> Result<AuditProof, ApiError> {
        let home = self.home().dir().to_owned();
        self.read_audit(move |reader| {
            let mut bundle = reader.prove(index).map_err(|error| read_error(&error))?;
            add_anchors(&home, reader, index, &mut bundle).map_err(|error| {
                ApiError::new(Code::Internal, "cannot read the log's anchors")
                    .why(with_causes(&error))
                    .hint(format!("{HOMING} audit anchor status"))
            })?;
            convert(&bundle)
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

    /// Compiles the proof of every place where this agent has lived, or a `peer` whose logs it keeps.
    ///
    /// # Errors
    /// `not_found` if there is no log of that agent, or `audit_chain_broken`.
    pub async fn audit_history(&self, peer: Option<&str>) -> Result<AuditHistory, ApiError> {
        self.shared.history.gather(peer).await
    }

    /// Replaces the name of an agent or reference with the ID that the log contains.
    async fn subject_prefix(&self, subject: &str) -> Result<String, ApiError> {
        let peers = self.list_trust().await?.entries.into_iter().map(|entry| entry.peer);
        let own = self.info().await?;
        let agents = peers.map(|peer| (peer.name, peer.node_id)).chain([(own.name, own.node_id)]);
        let agents = agents.filter_map(|(name, id)| Some((name?.to_string(), id.to_string())));
        let references = self.known_references().await?.references.into_iter();
        let mut names = agents.chain(references.filter_map(|r| Some((r.reference, r.ipns?))));
        Ok(match names.find(|(name, _)| name == subject) {
            Some((_, id)) => id,
            None if subject.parse::<NodeId>().is_ok() => subject.to_owned(),
            None => self.view(subject).await.map_or(subject.into(), |p| p.node_id.to_string()),
        })
    }

    pub(super) async fn read_audit<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Reader) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.shared.agent.saved(Subject::Everything).await?;
        let dir = self.home().audit();
        let task = move || read(&mut Reader::open(&dir).map_err(|error| read_error(&error))?);
        homing_control::agent::blocking(task).await?
    }
}

fn page(reader: &mut Reader, query: &AuditQuery, prefix: &str) -> Result<AuditLog, ApiError> {
    let (size, since) = (reader.size(), query.since.map_or(Wall(0), |since| since.0));
    let oldest = reader.count_before(since).map_err(|error| read_error(&error))?;
    let mut indexes = match query.start {
        Some(start) if query.reverse => oldest..size.min(start.saturating_add(1)),
        Some(start) => oldest.max(start)..size,
        None => oldest..size,
    };
    let mut indexes =
        std::iter::from_fn(|| if query.reverse { indexes.next_back() } else { indexes.next() });
    let limit = query.limit.unwrap_or(PAGE_ENTRIES_DEFAULT) as usize;
    let (mut entries, mut block, mut loaded) = (Vec::new(), Vec::new(), None);
    for index in indexes.by_ref().take(SCAN_ENTRIES_MAX) {
        let number = index / TILE_WIDTH;
        if loaded.replace(number) != Some(number) {
            block = reader.block(number).map_err(|error| read_error(&error))?;
        }
        let damaged = |error| broken(format!("entry {index}: {error}"));
        let bytes = block.get((index % TILE_WIDTH) as usize).map_or(&[][..], Vec::as_slice);
        let entry = UnverifiedEntry::parse(bytes).map_err(damaged)?;
        let claimed = entry.claimed();
        if claimed.time >= since
            && query.kind.as_ref().is_none_or(|kind| kind == claimed.fact.kind())
            && claimed.fact.subject(&claimed.author).starts_with(prefix)
        {
            entries.push(entry_view(index, &entry.verify().map_err(damaged)?)?);
        }
        if entries.len() == limit {
            break;
        }
    }
    Ok(AuditLog { schema: Schema::new(), entries, size, next: indexes.next() })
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
