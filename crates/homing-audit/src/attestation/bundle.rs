//! Exported evidence, which anyone can verify without a daemon or a network.
//!
//! ```json
//! {"schema":"homing.attestation_bundle/v1","statement":"<base64>","collateral":{…}}
//! ```

use data_encoding::{BASE64, HEXLOWER};
use homing_api::{Described, Schema, Stamp};
use homing_attest::binding::Freshness;
use homing_attest::statement::Statement;
use homing_attest::{Collateral, Roots};
use homing_core::audit::Hash;
use homing_types::attestation::{Claims, Requirement};
use homing_types::{Address, InstanceId, Name, NodeId, Wall};
use serde::{Deserialize, Serialize};

/// A statement with the collateral needed to verify it. Untrusted until [`Bundle::verify`] succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    schema: Schema<Bundle>,
    statement: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    collateral: Option<serde_json::Value>,
}

impl Described for Bundle {
    const SCHEMA: &'static str = "homing.attestation_bundle/v1";
}

/// The facts that a verified bundle establishes.
#[derive(Clone, Debug, Serialize)]
pub struct VerifiedBundle {
    schema: &'static str,
    /// The name that the agent claims.
    pub name: Option<Name>,
    /// The agent's address.
    pub address: Address,
    /// The agent's node ID.
    pub node_id: NodeId,
    /// The instance that the evidence is bound to.
    pub instance: InstanceId,
    /// The statement's SHA-256, as it appears in records and audit logs.
    pub digest: String,
    /// `challenge` or `beacon`.
    pub mode: &'static str,
    /// When the evidence was produced, according to the agent.
    pub issued: Stamp,
    /// When the statement expires.
    pub expires: Stamp,
    /// The cosignatures that bound the age of the evidence.
    pub witnesses: Vec<Witness>,
    /// The kinds of evidence and what each does not prove.
    pub summary: String,
    /// The measurements.
    pub claims: Vec<Claims>,
}

/// A verified cosignature on the checkpoint in a statement.
#[derive(Clone, Debug, Serialize)]
pub struct Witness {
    /// The witness's identity.
    pub node_id: NodeId,
    /// Its cosigning key (vkey).
    pub key: String,
    /// When it cosigned, by its own clock.
    pub time: Stamp,
}

impl Bundle {
    pub(super) fn new(statement: &Statement, bytes: &[u8], cached: &Collateral) -> Self {
        let needed =
            statement.vendor_evidence().map(|(p, evidence)| cached.relevant_to(p, &evidence));
        let needed = needed.reduce(|mut all, more| {
            all.merge(more);
            all
        });
        let collateral = needed.and_then(|all| serde_json::from_str(&all.to_json()).ok());
        Self { schema: Schema::new(), statement: BASE64.encode(bytes), collateral }
    }

    /// Returns the text of its file.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data") + "\n"
    }

    /// Returns whether the bundle holds a statement that has expired or is dated after `now`.
    #[must_use]
    pub fn is_out_of_date(&self, now: Wall) -> bool {
        let bytes = BASE64.decode(self.statement.as_bytes()).unwrap_or_default();
        Statement::parse(&bytes).is_ok_and(|statement| statement.check_lifetime(now).is_err())
    }

    /// Verifies all signatures, the binding and the lifetime at `now`, and applies a requirement.
    /// `collateral` supplements the bundle's own.
    ///
    /// # Errors
    /// Returns the reason for the first check that fails.
    pub fn verify(
        &self,
        now: Wall,
        requirement: Option<&Requirement>,
        mut collateral: Collateral,
    ) -> Result<VerifiedBundle, String> {
        let bytes =
            BASE64.decode(self.statement.as_bytes()).map_err(|e| format!("invalid base64: {e}"))?;
        let statement = Statement::parse(&bytes).map_err(|e| e.to_string())?;
        let witnesses = witnesses(&statement.subject.freshness)?;
        check_age(now, &statement, &witnesses, requirement)?;

        // The attester chose the bundle's collateral, so it must not displace the verifier's.
        if let Some(json) = &self.collateral {
            collateral.merge_untrusted(
                now,
                Collateral::parse(json.to_string().as_bytes()).map_err(|e| e.to_string())?,
            );
        }

        let appraisal = statement.appraise(now, &Roots::vendors(), &collateral);
        appraisal.check(requirement)?;

        let record = &statement.subject.record;
        Ok(VerifiedBundle {
            schema: "homing.attestation_verified/v1",
            name: record.name.clone(),
            address: Address::of(&record.node_id()),
            node_id: record.node_id(),
            instance: record.instance,
            digest: HEXLOWER.encode(&Hash::digest(&bytes).0),
            mode: statement.subject.freshness.mode(),
            issued: statement.subject.issued.into(),
            expires: statement.expires().into(),
            witnesses,
            summary: appraisal.summary(requirement.cloned().as_slice()),
            claims: appraisal.claims,
        })
    }
}

/// Verifies the cosignatures of a beacon. A challenge has none.
pub(super) fn witnesses(freshness: &Freshness) -> Result<Vec<Witness>, String> {
    let cosignatures = match freshness {
        Freshness::Beacon { checkpoint, delegations } if !checkpoint.is_empty() => {
            homing_core::audit::bundle::cosignatures(checkpoint, delegations)
                .map_err(|e| e.to_string())?
        }
        _ => Vec::new(),
    };
    let witnesses = cosignatures.into_iter().map(|(node_id, cosignature)| Witness {
        node_id,
        key: cosignature.key.to_string(),
        time: Stamp(Wall(cosignature.time.saturating_mul(1_000))),
    });
    Ok(witnesses.collect())
}

/// Checks the statement's lifetime. An explicit `max-age` requires a cosignature within that age.
pub(super) fn check_age(
    now: Wall,
    statement: &Statement,
    witnesses: &[Witness],
    requirement: Option<&Requirement>,
) -> Result<(), String> {
    statement.check_lifetime(now).map_err(|e| e.to_string())?;
    let Some(age_max) = requirement.and_then(Requirement::explicit_age_max) else { return Ok(()) };
    let mut others = witnesses.iter().filter(|w| w.node_id != statement.subject.record.node_id());
    match others.any(|witness| now.since(witness.time.0) <= age_max) {
        true => Ok(()),
        false => {
            Err(format!("no witness shows the evidence is at most {} s old", age_max.as_secs()))
        }
    }
}
