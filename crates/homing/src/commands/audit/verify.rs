//! `homing verify`, which tells the kinds of proof apart.

use std::path::PathBuf;

use clap::Args;
use homing_api::calls::CallProof;
use homing_api::{ApiError, Code, Described};
use homing_audit::audit::error::broken;
use homing_call_log::proof as call_proof;
use homing_core::audit::note::KeyType;
use homing_core::audit::{Cosignature, Fact, NoteKey, ProofBundle, TlogProof};
use homing_types::{Address, NodeId};

use super::view::VerifiedView;
use super::{auditor, input, places, versions};
use crate::commands::Outcome;
use crate::commands::attest::bundle::{BundleArgs, refuse_raw_evidence};
use crate::session::Session;

/// Verify an audit proof, a history or an attestation bundle, offline unless --rpc is given
#[derive(Debug, Args)]
#[command(after_help = help_text!("verify"))]
pub(crate) struct VerifyArgs {
    /// A file from `homing audit prove`, `calls prove`, `audit history --bundle` or `attest --to`,
    /// or - for standard input
    bundle: PathBuf,
    #[command(flatten)]
    expected: Expectations,
    /// Require a cosignature by this witness key; may be repeated
    #[arg(long, value_name = "VKEY")]
    witness: Vec<NoteKey>,
    /// Require this file to be a version that the proof or history has
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    #[command(flatten)]
    anchors: auditor::AuditorArgs,
    #[command(flatten)]
    attestation: BundleArgs,
}

/// What can be asked of every kind of proof.
#[derive(Debug, Args)]
pub(crate) struct Expectations {
    /// Require the proof to be about the agent with this address or node ID
    #[arg(long, value_name = "ADDRESS", value_parser = Agent::parse)]
    agent: Option<Agent>,
    /// Fail on every warning, such as an unknown TPM key, a block that is not final, or an entry that is
    /// neither cosigned nor anchored
    #[arg(long)]
    pub(crate) strict: bool,
}

#[derive(Clone, Copy, Debug)]
enum Agent {
    Address(Address),
    NodeId(NodeId),
}

impl Agent {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let address = || text.parse().map(Self::Address);
        let agent = text.parse().map(Self::NodeId).or_else(|_| address());
        agent.map_err(|_| "expected an address, or a node ID in full")
    }
}

impl Expectations {
    /// Says so if `owner` is not the expected agent.
    pub(crate) fn check_owner(&self, owner: NodeId) -> Result<(), String> {
        let is_expected = self.agent.is_none_or(|agent| match agent {
            Agent::Address(address) => address.matches(&owner),
            Agent::NodeId(id) => id == owner,
        });
        let other = || format!("it belongs to another agent, {owner} ({})", Address::of(&owner));
        is_expected.then_some(()).ok_or_else(other)
    }
}

/// Runs `homing verify`.
pub(crate) async fn verify(session: &Session, args: &VerifyArgs) -> Outcome {
    refuse_raw_evidence(&args.bundle)?;
    let json = input::text(&args.bundle)?;

    if args.attestation.applies_to(&json) {
        args.anchors.refuse_for_attestation()?;
        if args.file.is_some() {
            return Err(ApiError::new(
                Code::Usage,
                "--file cannot be used with an attestation bundle",
            )
            .hint("omit --file"));
        }
        return args.attestation.verify(session, &json, &args.witness, &args.expected);
    }

    let what = args.bundle.display();
    let invalid = |why: String| {
        ApiError::new(Code::AuditChainBroken, format!("{what} is not a valid proof"))
            .why(why)
            .hint("ask the log's owner for a new proof")
    };

    if places::is_bundle(&json) {
        args.anchors.refuse_for_history(&args.witness)?;
        let (history, logs) = versions::verify(&json).map_err(invalid)?;
        args.expected.check_owner(history.owner).map_err(invalid)?;
        let proven =
            homing_audit::anchoring::versions(&logs).into_iter().map(|(_, _, update)| update);
        let file =
            args.file.as_deref().map(|file| versions::find_file(file, proven)).transpose()?;
        let chain = args.anchors.records(&logs).await?;
        return versions::judge(
            session,
            &history,
            &logs,
            chain.as_ref(),
            file,
            args.expected.strict,
        );
    }

    let (bundle, of_call) = read_bundle(&json).map_err(|error| invalid(error.to_string()))?;
    let verified = bundle.verify().map_err(|error| invalid(error.to_string()))?;
    args.expected.check_owner(verified.owner).map_err(invalid)?;
    let call = of_call.map(|proof| call_proof::verify(&proof, &verified.entry.fact));
    let call = call.transpose().map_err(|error| invalid(error.to_string()))?;

    if let Some(file) = &args.file {
        let update =
            if let Fact::Reference(update) = &verified.entry.fact { Some(update) } else { None };
        versions::find_file(file, update.into_iter())?;
        session.out.advise(&format!("{} is the version in this proof", file.display()));
    }

    let anchors = auditor::check(&args.anchors, &bundle, &verified).await?;
    let witnessed = args.witness.iter().map(|key| cosignature(&bundle, key));
    let witnessed = witnessed.collect::<Result<Vec<_>, _>>()?;
    if args.expected.strict && anchors.len() + witnessed.len() + verified.cosignatures.len() == 0 {
        return Err(invalid("it is neither cosigned nor anchored, and --strict is given".into()));
    }

    let mut view = VerifiedView::new(&verified, anchors, witnessed);
    view.call = call;
    session.finish(&view, || vec![view.entry.subject.clone()], || view.text())
}

/// Parses the proof of an entry, which the proof of a call contains.
fn read_bundle(json: &str) -> serde_json::Result<(ProofBundle, Option<CallProof>)> {
    let whole: serde_json::Value = serde_json::from_str(json)?;
    if whole["schema"] != CallProof::SCHEMA {
        return Ok((serde_json::from_str(json)?, None));
    }
    let proof: CallProof = serde_json::from_str(json)?;
    if serde_json::to_value(&proof)? != whole {
        // A reader could mistake them for proven facts.
        return Err(serde::de::Error::custom("it has members that the proof does not cover"));
    }
    Ok((serde_json::from_value(whole["audit"].clone())?, Some(proof)))
}

/// Returns the verified cosignature by `key`, which the auditor requires.
fn cosignature(bundle: &ProofBundle, key: &NoteKey) -> Result<Cosignature, ApiError> {
    let key = NoteKey { kind: KeyType::CosignatureV1, ..key.clone() };
    let proof = TlogProof::parse(&bundle.proof).map_err(|error| broken(error.to_string()))?;
    let found = Cosignature::find(&proof.checkpoint, &key).map_err(|e| broken(e.to_string()))?;
    found.ok_or_else(|| {
        ApiError::new(Code::NotFound, format!("the proof has no cosignature by {}", key.name))
            .hint("ask the log's owner to add the witness to audit.witnesses and send a new proof")
    })
}
