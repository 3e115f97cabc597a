//! Builds and verifies offline proofs: header → receipts root → receipt → event.

use alloy_consensus::{Header, Receipt, ReceiptWithBloom};
use alloy_primitives::{Address, B256, Bloom, Bytes, Log, LogData, U8, U64, keccak256};
use alloy_rlp::{Decodable, Encodable};
use alloy_trie::proof::{ProofRetainer, verify_proof};
use alloy_trie::{HashBuilder, Nibbles};
use serde::Deserialize;

use super::contract;
use crate::evidence::Claim;
use crate::journal::Subject;
use crate::limits::{EVIDENCE_BYTES_MAX, PROOF_NODES_MAX};
use crate::{EvidenceError, EvmEvidence, VerifiedAnchor, origin_hash};

/// The type of the deposit transaction that opens every OP Stack block.
const DEPOSIT_TYPE: u8 = 0x7e;

/// A receipt in JSON-RPC form.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RpcReceipt {
    #[serde(default, rename = "type")]
    kind: U8,
    #[serde(default)]
    status: U64,
    cumulative_gas_used: U64,
    logs_bloom: Bloom,
    logs: Vec<RpcReceiptLog>,
    pub(crate) transaction_hash: B256,
    pub(crate) block_hash: Option<B256>,
    deposit_nonce: Option<U64>,
    #[serde(alias = "depositNonceVersion")]
    deposit_receipt_version: Option<U64>,
    #[serde(default)]
    block_number: U64,
    #[serde(default)]
    gas_used: U64,
}

#[derive(Clone, Debug, Deserialize)]
struct RpcReceiptLog {
    address: Address,
    topics: Vec<B256>,
    data: Bytes,
}

impl RpcReceipt {
    pub(crate) fn succeeded(&self) -> bool {
        self.status == U64::from(1)
    }

    pub(crate) fn block(&self) -> u64 {
        self.block_number.to()
    }

    pub(crate) fn gas(&self) -> u64 {
        self.gas_used.to()
    }

    pub(crate) fn events(
        &self,
        contract: Address,
    ) -> impl Iterator<Item = contract::ContractEvent> {
        let logs = self.logs.iter().filter(move |log| log.address == contract);
        logs.filter_map(|log| contract::decode_event(&log.topics, &log.data))
    }

    /// Encodes the receipt as in EIP-2718: a type byte, unless it is 0, followed by RLP.
    fn encoded(&self) -> Vec<u8> {
        let log = |log: &RpcReceiptLog| Log {
            address: log.address,
            data: LogData::new_unchecked(log.topics.clone(), log.data.clone()),
        };
        let logs: Vec<Log> = self.logs.iter().map(log).collect();
        let (kind, status) = (self.kind.to::<u8>(), self.succeeded());
        let mut fields: Vec<&dyn Encodable> =
            vec![&status, &self.cumulative_gas_used, &self.logs_bloom, &logs];
        // The OP Stack hashes both fields since its Canyon upgrade, and neither before.
        if let (DEPOSIT_TYPE, Some(nonce), Some(version)) =
            (kind, &self.deposit_nonce, &self.deposit_receipt_version)
        {
            fields.push(nonce);
            fields.push(version);
        }
        let mut bytes = if kind == 0 { Vec::new() } else { vec![kind] };
        alloy_rlp::encode_list::<_, dyn Encodable>(&fields, &mut bytes);
        bytes
    }
}

/// Builds the evidence for a transaction, or returns `None` if it is not in the block.
pub(crate) fn prove(
    chain_id: u64,
    contract: Address,
    transaction: B256,
    hash: B256,
    (header, receipts): (&Header, &[RpcReceipt]),
    is_it: impl Fn(&contract::ContractEvent) -> bool,
) -> Result<Option<EvmEvidence>, EvidenceError> {
    let Some(index) = receipts.iter().position(|receipt| receipt.transaction_hash == transaction)
    else {
        return Ok(None);
    };
    let receipt = &receipts[index];
    let fits = |log: &RpcReceiptLog| {
        log.address == contract
            && contract::decode_event(&log.topics, &log.data).is_some_and(|decoded| is_it(&decoded))
    };
    let Some(log) = receipt.logs.iter().position(fits) else { return Ok(None) };

    // A verifier computes both hashes from these encodings. If they differ from the chain's, the
    // evidence would be worthless.
    if header.hash_slow() != hash {
        return Err(proof(
            "the header does not match the block hash; this chain's header format is not supported",
        ));
    }
    let encoded: Vec<_> = receipts.iter().map(RpcReceipt::encoded).collect();
    let (root, nodes) = trie(&encoded, index);
    if root != header.receipts_root {
        return Err(proof(
            "the receipts do not match the header; this chain's receipt format is not supported",
        ));
    }

    let evidence = EvmEvidence {
        chain_id,
        contract: contract.into_array().into(),
        transaction: transaction.0.into(),
        header: alloy_rlp::encode(header).into(),
        index: index as u64,
        receipt: encoded[index].clone().into(),
        proof: nodes.into_iter().map(|node| node.to_vec().into()).collect(),
        log: log as u64,
    };
    match evidence.receipt.len() < EVIDENCE_BYTES_MAX / 2 {
        true => Ok(Some(evidence)),
        false => Err(proof("the receipt exceeds the size limit for evidence")),
    }
}

/// Returns the root of the receipts trie and the nodes from the root to the receipt at `index`.
fn trie(receipts: &[Vec<u8>], index: usize) -> (B256, Vec<Bytes>) {
    let key = |index: usize| Nibbles::unpack(alloy_rlp::encode(index));
    let mut leaves: Vec<_> =
        receipts.iter().enumerate().map(|(index, bytes)| (key(index), bytes)).collect();
    leaves.sort();
    let mut builder =
        HashBuilder::default().with_proof_retainer(ProofRetainer::new(vec![key(index)]));
    for (key, bytes) in leaves {
        builder.add_leaf(key, bytes);
    }
    let root = builder.root();
    let nodes = builder.take_proof_nodes().into_nodes_sorted();
    (root, nodes.into_iter().map(|(_, node)| node).collect())
}

/// Runs all checks that need no network.
pub(crate) fn confirm(
    evidence: &EvmEvidence,
    origin: &str,
    wanted: Claim<'_>,
) -> Result<VerifiedAnchor, EvidenceError> {
    let header = Header::decode(&mut &evidence.header[..]).map_err(|e| format("header", &e))?;
    if alloy_rlp::encode(&header) != evidence.header[..] {
        return Err(EvidenceError::Format("the header has unknown fields".into()));
    }

    if evidence.proof.len() > PROOF_NODES_MAX {
        return Err(EvidenceError::Format("the receipt proof has too many nodes".into()));
    }
    let nodes: Vec<Bytes> =
        evidence.proof.iter().map(|node| Bytes::copy_from_slice(node)).collect();
    let key = Nibbles::unpack(alloy_rlp::encode(evidence.index));
    verify_proof(header.receipts_root, key, Some(evidence.receipt.to_vec()), &nodes)
        .map_err(|e| proof(&format!("the receipt is not in the block: {e}")))?;

    // A block also has receipts for transactions that failed.
    let receipt = receipt(&evidence.receipt)?;
    if !receipt.status.coerce_status() {
        return Err(proof("the transaction reverted"));
    }
    let owner = owner_of(evidence, &receipt, origin, wanted)?;

    Ok(VerifiedAnchor::Chain {
        chain_id: evidence.chain_id,
        contract: *evidence.contract,
        owner: owner.into_array(),
        transaction: *evidence.transaction,
        block: header.number,
        block_hash: keccak256(&evidence.header[..]).0,
        time_ms: header.timestamp.saturating_mul(1_000),
    })
}

/// Finds the claimed event in the receipt and returns the account that sent it.
fn owner_of(
    evidence: &EvmEvidence,
    receipt: &Receipt,
    origin: &str,
    wanted: Claim<'_>,
) -> Result<Address, EvidenceError> {
    let contract = Address::from(*evidence.contract);
    let first = usize::try_from(evidence.log).unwrap_or(usize::MAX);
    let logs = receipt.logs.get(first..).unwrap_or_default();
    let decoded = logs.iter().filter(|log| log.address == contract);
    let decoded: Vec<_> =
        decoded.filter_map(|log| contract::decode_event(log.topics(), &log.data.data)).collect();
    let ours = decoded.iter().filter(|decoded| decoded.origin == B256::from(origin_hash(origin)));
    let fits = |decoded: &&contract::ContractEvent| match wanted {
        Claim::Point(point) => decoded.subject == Subject::Point(*point),
        Claim::Update(number, update) => {
            decoded.subject == Subject::Updates { first: number, last: number }
                && decoded.update == Some(*update)
        }
    };
    let found = ours.clone().find(fits).map(|decoded| decoded.owner);
    found.ok_or_else(|| {
        EvidenceError::Subject(match ours.count() {
            0 => "the receipt has no event for this log".into(),
            _ => "the receipt's events for this log have different values".into(),
        })
    })
}

fn receipt(bytes: &[u8]) -> Result<Receipt, EvidenceError> {
    // A first byte below 0x80 is a type; RLP lists start at 0xc0 (EIP-2718).
    let mut rlp = match bytes.first() {
        Some(0..0x80) => &bytes[1..],
        _ => bytes,
    };
    let decoded =
        ReceiptWithBloom::<Receipt>::decode(&mut rlp).map_err(|e| format("receipt", &e))?;
    match rlp.is_empty() {
        true => Ok(decoded.receipt),
        false => Err(EvidenceError::Format("the receipt has trailing bytes".into())),
    }
}

fn format(what: &str, error: &alloy_rlp::Error) -> EvidenceError {
    EvidenceError::Format(format!("the {what} is not valid RLP: {error}"))
}

fn proof(what: &str) -> EvidenceError {
    EvidenceError::Proof(what.into())
}
