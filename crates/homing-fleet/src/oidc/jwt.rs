//! Verifies a JSON Web Token with `jsonwebtoken`, whose signatures `ring` checks.

use std::time::Duration;

use homing_types::Wall;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::dangerous::insecure_decode;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation, signature,
};
use ring::signature as primitives;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::limits::{CANDIDATES_MAX, KEYS_MAX, LEEWAY, TOKEN_BYTES_MAX, TOKEN_LIFETIME_MAX};

/// A token that is well-formed. Errors say what is wrong with "it".
pub struct UnverifiedJwt<'a> {
    text: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Value,
}

/// A token that its issuer has signed for this audience and this time.
pub(super) struct Jwt {
    pub(super) claims: Value,
    /// When no signer accepts it any longer.
    pub(super) ends: Wall,
    /// The hash of the signed part. An ECDSA signature can be altered and stay valid.
    pub(super) digest: [u8; 32],
}

/// An issuer's public signing keys.
#[derive(Clone, Debug, Default)]
pub struct KeySet(Vec<Jwk>);

impl KeySet {
    /// Takes the usable keys from a JSON Web Key Set, unless it has none.
    #[must_use]
    pub fn parse(json: &[u8]) -> Option<Self> {
        let is_usable = |key: &Jwk| {
            !matches!(key.algorithm, AlgorithmParameters::OctetKey(_))
                && key
                    .common
                    .public_key_use
                    .as_ref()
                    .is_none_or(|it| *it == PublicKeyUse::Signature)
                && DecodingKey::from_jwk(key).is_ok()
        };
        let set: Value = serde_json::from_slice(json).ok()?;
        let keys = set.get("keys")?.as_array()?.iter().cloned().map(serde_json::from_value);
        let keys: Vec<_> = keys.flatten().filter(is_usable).take(KEYS_MAX).collect();
        (!keys.is_empty()).then_some(Self(keys))
    }

    /// Returns the set without certificates, and without any private part that its source had.
    pub(super) fn into_json(mut self) -> String {
        self.0.iter_mut().for_each(|key| key.common.x509_chain = None);
        serde_json::json!({"keys": self.0}).to_string()
    }

    /// Returns whether the set has the key that a token names.
    fn has_key_of(&self, token: &UnverifiedJwt<'_>) -> bool {
        self.candidates(token).next().is_some()
    }

    fn candidates<'a>(&'a self, token: &'a UnverifiedJwt<'_>) -> impl Iterator<Item = &'a Jwk> {
        let named =
            self.0.iter().filter(|key| token.key_id.is_none() || key.common.key_id == token.key_id);
        named.take(CANDIDATES_MAX)
    }
}

impl<'a> UnverifiedJwt<'a> {
    /// Parses a token that names an asymmetric algorithm.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let data = Some(text).filter(|text| text.len() <= TOKEN_BYTES_MAX);
        let data = data.and_then(|text| insecure_decode::<Value>(text).ok());
        let data = data.filter(|data| data.header.alg.family() != AlgorithmFamily::Hmac);
        let data = data.ok_or("it is not a JWT that is signed with RSA, ECDSA or Ed25519")?;
        Ok(Self { text, algorithm: data.header.alg, key_id: data.header.kid, claims: data.claims })
    }

    /// Checks the issuer, the audience and the times, none of which needs a key. Returns its end.
    pub fn check(&self, now: Wall, issuer: &str, audience: &str) -> Result<Wall, String> {
        let claim = |name: &str| self.claims.get(name).unwrap_or(&Value::Null);
        if claim("iss").as_str() != Some(issuer) {
            return Err(format!(
                "its issuer is {:.200}, and the rule is for another",
                claim("iss").to_string()
            ));
        }

        // The audience can be one string or a list of them.
        let mut audiences = claim("aud").as_array().into_iter().flatten().chain([claim("aud")]);
        if !audiences.any(|named| named.as_str() == Some(audience)) {
            return Err(format!(
                "its audience is {:.200}, not {audience}",
                claim("aud").to_string()
            ));
        }

        let time = |name: &str| {
            let seconds = claim(name).as_f64().and_then(|s| Duration::try_from_secs_f64(s).ok());
            let time = seconds.filter(|time| time.as_secs() < u64::from(u32::MAX));
            time.map(|time| Wall(0).after(time)).ok_or(format!("its claim {name} is not a time"))
        };
        let (expires, clock) = (time("exp")?, format!("the signer's clock says {now}"));
        if expires.after(LEEWAY) <= now {
            return Err(format!("it expired at {expires}; {clock}"));
        }
        // A signer has to remember a used token until it ends, which this limit keeps short.
        if expires > now.after(TOKEN_LIFETIME_MAX) {
            let hours = TOKEN_LIFETIME_MAX.as_secs() / 3_600;
            return Err(format!("it lasts until {expires}, which is more than {hours} h from now"));
        }

        for name in ["nbf", "iat"].into_iter().filter(|name| self.claims.get(name).is_some()) {
            let start = time(name)?;
            if start > now.after(LEEWAY) {
                return Err(format!("it is not valid before {start}; {clock}"));
            }
        }

        Ok(expires.after(LEEWAY))
    }

    /// Returns the claims, which anyone may have written.
    pub(super) fn claims(&self) -> &Value {
        &self.claims
    }

    /// Checks everything, including the signature.
    pub(super) fn verify(
        &self,
        now: Wall,
        issuer: &str,
        audience: &str,
        keys: &KeySet,
    ) -> Result<Jwt, String> {
        let ends = self.check(now, issuer, audience)?;
        if !keys.has_key_of(self) {
            let id = self.key_id.as_deref().unwrap_or_default();
            return Err(format!("the issuer's keys do not include its key \"{id:.100}\""));
        }
        if CryptoProvider::try_get_default().is_none() {
            let _ = RING.install_default();
        }
        let mut validation = Validation::new(self.algorithm);
        // The library would read the clock itself.
        validation.validate_exp = false;
        validation.set_issuer(&[issuer]);
        validation.set_audience(&[audience]);
        let verify = |key: &Jwk| {
            let fits =
                key.common.key_algorithm.is_none_or(|it| it == KeyAlgorithm::from(self.algorithm));
            let key = DecodingKey::from_jwk(key).ok().filter(|_| fits)?;
            jsonwebtoken::decode::<Value>(self.text, &key, &validation).ok()
        };
        let verified = keys.candidates(self).find_map(verify).ok_or("its signature is invalid")?;
        let signed = self.text.rsplit_once('.').map_or(self.text, |(signed, _)| signed);
        Ok(Jwt { claims: verified.claims, ends, digest: Sha256::digest(signed).into() })
    }
}

/// Verifies, and cannot sign. It is installed only if the program has no other provider.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>, Error> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(RingVerifier(*algorithm, key.clone())))
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], proof: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &primitives::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &primitives::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &primitives::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &primitives::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &primitives::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &primitives::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(signature::Error::new()),
                };
                // Some issuers keep the sign byte of the modulus.
                let n = n.trim_prefix(&[0]);
                primitives::RsaPublicKeyComponents { n, e: &e[..] }
                    .verify(parameters, message, proof)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let algorithm: &dyn primitives::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &primitives::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &primitives::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &primitives::ED25519,
                    _ => return Err(signature::Error::new()),
                };
                primitives::UnparsedPublicKey::new(algorithm, point).verify(message, proof)
            }
        };

        verified.map_err(|_| signature::Error::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_from_another_library_get_the_verdicts_of_their_vectors() {
        let file = include_str!("../../../../spec/vectors/fleet-oidc.json");
        let file: Value = serde_json::from_str(file).unwrap();
        let keys = KeySet::parse(file["jwks"].to_string().as_bytes()).unwrap();
        let keys = KeySet::parse(keys.into_json().as_bytes()).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let verify = |case: &Value| {
            let (token, now) = (text(&case["token"]), Wall(file["now"].as_u64().unwrap()));
            let (issuer, audience) = (text(&file["issuer"]), text(&file["audience"]));
            UnverifiedJwt::parse(&token)?.verify(now, &issuer, &audience, &keys).map(drop)
        };
        for case in file["valid"].as_array().unwrap() {
            assert_eq!(verify(case), Ok(()), "{}", case["name"]);
        }
        for case in file["invalid"].as_array().unwrap() {
            let error = verify(case).unwrap_err();
            assert!(error.contains(&text(&case["error"])), "{}: {error}", case["name"]);
        }
    }
}
