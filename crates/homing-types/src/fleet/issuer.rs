//! Issuer rules: which OIDC tokens stand in for the secret of an invitation.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::error::{FleetError, within};
use super::limits::{ISSUER_CLAIMS_MAX, ISSUER_TEXT_BYTES_MAX};
use crate::PublicKey;

/// The OIDC tokens that admit their holders under an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Issuer {
    /// The invitation that gives the tags and names, and identifies the rule.
    #[n(1)]
    pub invitation: PublicKey,
    /// The value of the claim `iss`.
    #[n(2)]
    pub url: String,
    /// The claims that a token must have, each with a value or a prefix followed by `*`.
    #[n(3)]
    pub claims: Vec<(String, String)>,
    /// The issuer's keys as a JSON Web Key Set, if they are not to be fetched.
    #[n(4)]
    pub keys: Option<String>,
    /// Where to fetch them, if not from the place that the discovery document names.
    #[n(5)]
    pub keys_url: Option<String>,
    /// Further certificate authorities for those requests, in DER.
    #[n(6)]
    pub authorities: Vec<ByteVec>,
    /// The audience that a token must name, if the issuer cannot name the fleet's own.
    #[n(7)]
    pub audience: Option<String>,
}

impl Issuer {
    /// Creates a rule whose keys are found by discovery.
    #[must_use]
    pub fn new(invitation: PublicKey, url: String, claims: Vec<(String, String)>) -> Self {
        Self {
            invitation,
            url,
            claims,
            keys: None,
            keys_url: None,
            authorities: Vec::new(),
            audience: None,
        }
    }

    pub(super) fn check(&self) -> Result<(), FleetError> {
        if self.claims.is_empty() {
            return Err(FleetError::Invalid("an issuer rule needs a claim".into()));
        }
        within("claims", self.claims.len(), ISSUER_CLAIMS_MAX)?;
        let claims = self.claims.iter().flat_map(|(name, value)| [name, value]);
        let mut texts = claims.chain([&self.url]).chain(&self.keys_url).chain(&self.audience);
        texts.try_for_each(|text| {
            within("bytes in a URL or claim", text.len(), ISSUER_TEXT_BYTES_MAX)
        })
    }
}
