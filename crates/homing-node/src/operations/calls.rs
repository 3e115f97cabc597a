//! Operations that read the call log, and prove its calls.

use std::time::Duration;

use homing_api::calls::{CallList, CallProof, CallQuery};
use homing_api::{ApiError, Code, HOMING};
use homing_audit::audit::error::{io_code, read_error};
use homing_audit_log::{ReadError, Reader};
use homing_call_log::proof::Inclusion;
use homing_call_log::query::Filter;
use homing_control::agent::{blocking, peer_ref};
use homing_core::audit::limits::{FANOUT, TILE_WIDTH};
use homing_core::audit::{Fact, UnverifiedEntry};
use homing_types::Wall;

use super::audit::{ENTRY_RECENT, prove};
use crate::node::Node;

/// How often, and how many times, a proof looks for the audit entry that it has asked for.
const ENTRY_POLL: Duration = Duration::from_millis(50);
const ENTRY_POLLS_MAX: u32 = 400;
/// The same for its cosignatures. A busy agent asks its witnesses only after five seconds.
const COSIGNATURE_POLL: Duration = Duration::from_millis(200);
const COSIGNATURE_POLLS_MAX: u32 = 40;

impl Node {
    /// Lists the latest calls that match.
    ///
    /// # Errors
    /// `usage` for an invalid query, or `permission_denied` if the files cannot be read.
    pub async fn calls(&self, query: &CallQuery) -> Result<CallList, ApiError> {
        let (filter, home) = (self.call_filter(query).await?, self.home().dir().to_owned());
        self.shared.calls.flush().await;
        let calls = blocking(move || filter.read(&home)).await??;
        Ok(CallList { calls, dropped: self.shared.calls.dropped(), ..Default::default() })
    }

    /// Creates a proof of one call that reveals no other. It seals the call's batch if need be,
    /// and gives the witnesses a few seconds to cosign it.
    ///
    /// # Errors
    /// `not_found` if the call is not kept or there is no audit log, `audit_chain_broken` if the
    /// files were changed, or `timeout` if the audit log does not take the batch.
    pub async fn call_proof(&self, id: u64) -> Result<CallProof, ApiError> {
        // A call can be proven only once it is in a sealed batch.
        let log = &self.shared.calls;
        log.flush().await;
        let mut found = self.call_inclusion(id).await?;
        let was_sealed = found.is_some();
        if !was_sealed {
            log.seal().await.map_err(|error| {
                ApiError::new(io_code(&error, Code::Internal), "cannot seal the call log")
                    .why(error.to_string())
                    .hint(format!("{HOMING} doctor"))
            })?;
            found = self.call_inclusion(id).await?;
        }
        let inclusion = found.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("the audit log does not cover call {id}"))
                .why("only calls that were made with audit.enabled = true can be proven")
                .hint(format!("check audit.enabled in: {HOMING} config list"))
        })?;

        // The batch's entry reaches the audit log in the background, so it may not be there yet.
        for poll in 0..ENTRY_POLLS_MAX {
            let (sealed, fact) = (inclusion.sealed, inclusion.fact.clone());
            let search = move |reader: &mut Reader| {
                find_entry(reader, sealed, &fact).map_err(|error| read_error(&error))
            };
            if let Some(index) = self.read_audit(search).await? {
                if self.now().wall.since(sealed) < ENTRY_RECENT {
                    self.await_cosignatures(index).await?;
                }
                let proof = self.read_audit(move |reader| prove(reader, index)).await?;
                return Ok(inclusion.into_proof(proof));
            }

            // A batch that was sealed earlier may have lost its entry in a crash.
            if poll == 0 && was_sealed {
                log.commit_again(sealed.max(self.now().wall), inclusion.fact.clone()).await;
            }
            tokio::time::sleep(ENTRY_POLL).await;
        }

        Err(ApiError::new(Code::Timeout, format!("the audit log has not recorded call {id} yet"))
            .why("it is switched off, cannot be written or is waiting for its witnesses")
            .hint(format!("{HOMING} doctor")))
    }

    /// Waits for the witnesses that are asked at once. A proof is valid without those that are slow.
    pub(super) async fn await_cosignatures(&self, index: u64) -> Result<(), ApiError> {
        let audit = &self.shared.config.audit;
        // A named member is linked only once the log has grown.
        let least = usize::from(!audit.witnesses.is_empty());
        for _ in 0..COSIGNATURE_POLLS_MAX {
            let linked = self.query(|agent| agent.witnesses().len()).await?;
            let expected = linked.clamp(least, FANOUT) + audit.external_witnesses.len();
            let read = move |reader: &mut Reader| {
                reader.checkpoint_with(index).map_err(|error| read_error(&error))
            };
            let (note, ..) = self.read_audit(read).await?;
            // One signature is the log's own.
            if note.signatures.len() > expected {
                break;
            }
            tokio::time::sleep(COSIGNATURE_POLL).await;
        }
        Ok(())
    }

    /// Prepares a query. It asks nobody, because the peer may be long gone.
    pub(crate) async fn call_filter(&self, query: &CallQuery) -> Result<Filter, ApiError> {
        let Some(peer) = query.peer.as_deref().and_then(|peer| peer_ref(peer).ok()) else {
            return Filter::new(query, None);
        };
        let now = self.now();
        Filter::new(query, self.query(move |agent| agent.resolve_locally(now, &peer).ok()).await?)
    }

    async fn call_inclusion(&self, id: u64) -> Result<Option<Inclusion>, ApiError> {
        let home = self.home().dir().to_owned();
        blocking(move || Inclusion::find(&home, id)).await?
    }
}

/// Finds the first entry with `fact` that is not older than `since`.
fn find_entry(reader: &mut Reader, since: Wall, fact: &Fact) -> Result<Option<u64>, ReadError> {
    let has_fact = |bytes: &Vec<u8>| {
        UnverifiedEntry::parse(bytes).is_ok_and(|entry| entry.claimed().fact == *fact)
    };
    for block in reader.count_before(since)? / TILE_WIDTH..reader.size().div_ceil(TILE_WIDTH) {
        if let Some(at) = reader.block(block)?.iter().position(has_fact) {
            return Ok(Some(block * TILE_WIDTH + at as u64));
        }
    }
    Ok(None)
}
