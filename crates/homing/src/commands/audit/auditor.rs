//! The checks of `homing verify` that concern anchors.

use std::path::PathBuf;

use clap::Args;
use homing_anchor::{AnchorError, Evidence, Point, VerifiedAnchor};
use homing_api::{ApiError, Code, Stamp};
use homing_audit::anchoring::{self, ChainView, update_of};
use homing_audit::audit::error::broken;
use homing_core::audit::bundle::{Anchor, Verified};
use homing_core::audit::history::ProvenVersions;
use homing_core::audit::{Checkpoint, Fact, ProofBundle};
use homing_home::config;
use homing_types::{Wall, with_causes};
use serde::Serialize;

use super::anchor::failed;

/// Options for verifying the anchors in a proof.
#[derive(Debug, Args)]
pub(super) struct AuditorArgs {
    /// Check that the anchors' blocks are on this RPC node's chain
    #[arg(long, value_name = "URL", requires = "contract")]
    rpc: Option<String>,
    /// The expected address of the anchor contract
    #[arg(long, value_name = "ADDRESS", value_parser = config::contract)]
    contract: Option<[u8; 20]>,
    /// Search the chain for a history's versions from this block on [default: when it began]
    #[arg(long, value_name = "NUMBER", requires = "rpc")]
    from_block: Option<u64>,
    /// Trusted certificates of time-stamp authorities or their issuers (PEM or DER)
    #[arg(long, value_name = "FILE")]
    tsa_ca: Option<PathBuf>,
}

impl AuditorArgs {
    /// Returns the option, if any, that only an anchor on a chain can satisfy.
    fn chain_option(&self) -> Option<&'static str> {
        self.rpc.as_ref().map(|_| "--rpc").or(self.contract.map(|_| "--contract"))
    }

    /// Returns the option, if any, that only a time stamp can satisfy.
    fn authority_option(&self) -> Option<&'static str> {
        self.tsa_ca.as_ref().map(|_| "--tsa-ca")
    }

    /// Fails if any of these options is given, because an attestation bundle has no anchors.
    pub(super) fn refuse_for_attestation(&self) -> Result<(), ApiError> {
        let Some(option) = self.chain_option().or(self.authority_option()) else { return Ok(()) };
        let message = format!("{option} cannot be used with an attestation bundle");
        Err(ApiError::new(Code::Usage, message)
            .why("only proofs from the audit log contain anchors")
            .hint(format!("omit {option}")))
    }

    /// Refuses the checks that a history cannot satisfy, so that none is skipped silently.
    pub(super) fn refuse_for_history<W>(&self, witnesses: &[W]) -> Result<(), ApiError> {
        if self.contract.is_some() && self.rpc.is_none() {
            return Err(ApiError::new(Code::Usage, "--contract needs --rpc for a history")
                .why("a history is compared with the chain itself")
                .hint("add --rpc URL"));
        }
        let witness = (!witnesses.is_empty()).then_some("--witness");
        let Some(option) = self.authority_option().or(witness) else { return Ok(()) };
        Err(ApiError::new(Code::Usage, format!("{option} cannot be used with a history"))
            .why("only the proof of a single entry contains time stamps and cosignatures")
            .hint(format!("omit {option}")))
    }

    /// Reads all that the agent's accounts have anchored, if there is a chain node to ask.
    pub(super) async fn records(
        &self,
        logs: &[ProvenVersions],
    ) -> Result<Option<ChainView>, ApiError> {
        let (Some(rpc), Some(contract)) = (&self.rpc, self.contract) else { return Ok(None) };
        search(rpc, contract, self.from_block, logs).await.map(Some).map_err(unchecked)
    }
}

/// A verified anchor.
#[derive(Debug, Serialize)]
pub(super) struct AnchorView {
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    time: Stamp,
    by: String,
    /// A description of which checks were made.
    checked: String,
}

impl AnchorView {
    pub(super) fn text(&self) -> String {
        format!("{} by {}, {}", self.time, self.by, self.checked)
    }
}

/// Verifies every anchor offline, and also on chain if an RPC node is given.
pub(super) async fn check(
    args: &AuditorArgs,
    bundle: &ProofBundle,
    verified: &Verified,
) -> Result<Vec<AnchorView>, ApiError> {
    if args.from_block.is_some() {
        return Err(ApiError::new(Code::Usage, "--from-block can be used only with a history")
            .hint("omit --from-block"));
    }

    let authorities = match &args.tsa_ca {
        Some(file) => anchoring::read_authorities(file)
            .map_err(|e| ApiError::new(Code::Usage, with_causes(&e)))?,
        None => Vec::new(),
    };

    let (mut unused_chain, mut unused_authority) = (args.chain_option(), args.authority_option());
    let mut views = Vec::new();
    for (anchor, head) in bundle.anchors.iter().zip(&verified.anchored) {
        let wrong = |error: homing_anchor::EvidenceError| {
            let text = format!("the {} anchor: {error}", anchor.kind);
            match error {
                homing_anchor::EvidenceError::Unsupported(_) => {
                    broken(text).hint("check the token with `openssl ts -verify`")
                }
                _ => broken(text),
            }
        };
        let verified_anchor = confirm(anchor, head, verified, &authorities).map_err(wrong)?;

        // The summary comes from the evidence. The body only repeats it, and must not mislead
        // whoever reads the file.
        let summary = verified_anchor.summary();
        if summary.iter().any(|(name, value)| anchor.body.get(name).is_some_and(|it| it != value)) {
            return Err(broken("an anchor's block or time differs from its evidence".into()));
        }

        match verified_anchor {
            VerifiedAnchor::Chain { .. } => unused_chain = None,
            _ => unused_authority = None,
        }
        views.push(view(args, anchor, head, verified_anchor).await?);
    }

    // An option that has checked nothing must not pass for a check that has succeeded.
    if let Some(option) = unused_chain.or(unused_authority) {
        let message = format!("this proof contains no anchor that {option} can check");
        return Err(ApiError::new(Code::NotFound, message)
            .why("--rpc and --contract check a chain, and --tsa-ca checks a time stamp")
            .hint(
                "ask the log's owner to run `homing audit anchor now` and send a new proof; a \
                 proof from a log keeper has no anchors, so ask that for the agent's history",
            ));
    }
    Ok(views)
}

fn confirm(
    anchor: &Anchor,
    head: &Checkpoint,
    verified: &Verified,
    authorities: &[Vec<u8>],
) -> Result<VerifiedAnchor, homing_anchor::EvidenceError> {
    let evidence = Evidence::from_body(&anchor.kind, &anchor.body)?;
    let number = anchor.body.get("update").and_then(|number| number.parse().ok());
    match (number, &verified.entry.fact) {
        (Some(number), Fact::Reference(update)) => {
            evidence.confirm_update(&head.origin, number, &update_of(update))
        }
        _ => {
            let point = Point { size: head.size, root: head.root.0 };
            evidence.confirm_point(&head.origin, &point, authorities)
        }
    }
}

async fn view(
    args: &AuditorArgs,
    anchor: &Anchor,
    head: &Checkpoint,
    verified_anchor: VerifiedAnchor,
) -> Result<AnchorView, ApiError> {
    let (time_ms, by, checked) = match &verified_anchor {
        VerifiedAnchor::Chain { chain_id, contract, owner, block, block_hash, time_ms, .. } => {
            let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(bytes);
            let by = format!(
                "account 0x{} through contract 0x{} in block {block} (0x{}) of chain {chain_id}",
                hex(owner),
                hex(contract),
                hex(block_hash)
            );
            (*time_ms, by, on_chain(args, &verified_anchor).await?)
        }
        VerifiedAnchor::Authority { name, trusted, time_ms, .. } => {
            let checked = match trusted {
                true => "signed by an authority that you trust",
                false => "signature valid; pass --tsa-ca to verify the authority too",
            };
            (*time_ms, name.clone(), checked.to_owned())
        }
    };
    let time = Stamp::from(Wall(time_ms));
    Ok(AnchorView { kind: anchor.kind.clone(), size: head.size, time, by, checked })
}

/// Describes the block's status, querying the chain if `--rpc` is given.
async fn on_chain(
    args: &AuditorArgs,
    verified_anchor: &VerifiedAnchor,
) -> Result<String, ApiError> {
    if let (Some(expected), VerifiedAnchor::Chain { contract, .. }) =
        (args.contract, verified_anchor)
        && expected != *contract
    {
        return Err(broken("the anchor's contract does not match --contract".into()));
    }
    match (&args.rpc, args.contract) {
        (Some(rpc), Some(contract)) => {
            query_chain(rpc, contract, verified_anchor).await.map_err(unchecked)
        }
        _ => Ok(
            "receipt checked against the block; pass --rpc to check that the block is on the chain"
                .into(),
        ),
    }
}

fn unchecked(error: AnchorError) -> ApiError {
    match error {
        AnchorError::Evidence(error) => broken(error.to_string())
            .hint("check --contract and --rpc; if both are right, do not rely on this proof"),
        other => {
            let why = with_causes(&other);
            let error = ApiError::new(failed(&other.into()).code, "the chain could not be asked");
            error
                .why(why)
                .hint("check --rpc; for a history, the node needs the events since the agent began")
        }
    }
}

async fn query_chain(
    rpc: &str,
    contract: [u8; 20],
    verified_anchor: &VerifiedAnchor,
) -> Result<String, AnchorError> {
    let status = homing_anchor::evm::block_status(rpc, verified_anchor, contract).await?;
    let state = if status.is_final { "final" } else { "not final yet" };
    Ok(format!("on its chain, {state}, {} blocks deep", status.depth))
}

async fn search(
    rpc: &str,
    contract: [u8; 20],
    from: Option<u64>,
    logs: &[ProvenVersions],
) -> Result<ChainView, AnchorError> {
    use std::io::IsTerminal;
    use std::time::Duration;

    use crate::output;
    use homing_os::clock;

    let is_watched = std::io::stderr().is_terminal();
    let pause = Duration::from_secs(if is_watched { 1 } else { 10 });
    let mut shown = clock::instant();
    let on_progress = |done: u64, all: u64| {
        if shown.elapsed() >= pause {
            shown = clock::instant();
            let text = format!("searching the chain: {done} of {all} blocks");
            if is_watched { output::show_progress(&text) } else { output::inform(&text) }
        }
    };
    let found = anchoring::search(rpc, contract, from, logs, on_progress).await;
    if is_watched {
        output::show_progress("");
    }
    found
}
