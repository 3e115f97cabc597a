//! The evidence that a peer must present, with its text and CBOR forms.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use minicbor::{Decode, Encode};

use super::EvidenceKind;

/// Twelve SHA-384 values fit into a trust statement with a short list of services.
const MEASUREMENTS_MAX: usize = 12;
const NAME_BYTES_MAX: usize = 32;
/// The size of a SHA-512 digest.
const VALUE_BYTES_MAX: usize = 64;
/// A TPM can take a second per quote, and evidence is renewed at half its age limit.
const AGE_S_MIN: u32 = 5;
const AGE_S_MAX: u32 = 3_600;
const ALLOW_ADVISORIES: &str = "allow-advisories";

/// The evidence that a peer must present. JSON and TOML use the text form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
#[cbor(transparent)]
pub struct Requirement(#[n(0)] Terms);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
struct Terms {
    #[n(1)]
    kinds: BTreeSet<EvidenceKind>,
    #[n(2)]
    measurements: BTreeSet<Measurement>,
    #[n(3)]
    age_s_max: Option<u32>,
    #[n(4)]
    allow_advisories: Option<bool>,
}

/// An expected value, such as a launch digest, a PCR or a key's fingerprint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct Measurement {
    /// The lowercase name, such as `mrtd` or `pcr7`.
    #[n(1)]
    pub name: String,
    /// The expected bytes.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub value: Vec<u8>,
}

impl Requirement {
    /// The default for `max-age`.
    pub const AGE_DEFAULT: Duration = Duration::from_secs(600);

    /// Returns the kinds of evidence, all of which must be presented.
    #[must_use]
    pub fn kinds(&self) -> &BTreeSet<EvidenceKind> {
        &self.0.kinds
    }

    /// Returns the expected values. Those with the same name are alternatives.
    #[must_use]
    pub fn measurements(&self) -> &BTreeSet<Measurement> {
        &self.0.measurements
    }

    /// Returns how long evidence stays valid after it was requested.
    #[must_use]
    pub fn age_max(&self) -> Duration {
        self.explicit_age_max().unwrap_or(Self::AGE_DEFAULT)
    }

    /// Returns the value of `max-age`, if it was given.
    #[must_use]
    pub fn explicit_age_max(&self) -> Option<Duration> {
        self.0.age_s_max.map(|seconds| Duration::from_secs(seconds.into()))
    }

    /// Returns whether a platform with open security advisories is acceptable.
    #[must_use]
    pub fn allows_advisories(&self) -> bool {
        self.0.allow_advisories == Some(true)
    }

    fn checked(terms: Terms) -> Result<Self, RequirementError> {
        if terms.kinds.is_empty() {
            return Err(RequirementError::NoKind);
        }
        if terms.measurements.len() > MEASUREMENTS_MAX {
            return Err(RequirementError::TooManyMeasurements);
        }
        if terms.age_s_max.is_some_and(|age| !(AGE_S_MIN..=AGE_S_MAX).contains(&age)) {
            return Err(RequirementError::Age);
        }
        match terms.measurements.iter().find(|measurement| !measurement.is_well_formed()) {
            Some(invalid) => Err(RequirementError::Measurement(invalid.to_string())),
            None => Ok(Self(terms)),
        }
    }
}

impl Measurement {
    /// Parses `NAME=HEX`, or `HEX` for the main measurement of `kind`.
    fn parse(text: &str, kind: EvidenceKind) -> Result<Self, RequirementError> {
        let (name, value) = text.split_once('=').unwrap_or((kind.main_measurement(), text));
        // tpm2-tools prints `0x…`, and container tools print `sha256:…`.
        let digits = ["0x", "sha256:"].iter().find_map(|p| value.strip_prefix(p)).unwrap_or(value);
        let value = HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        let value = value.map_err(|_| RequirementError::Measurement(text.to_owned()))?;
        Ok(Self { name: name.to_ascii_lowercase(), value })
    }

    fn is_well_formed(&self) -> bool {
        let allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'_';
        (1..=NAME_BYTES_MAX).contains(&self.name.len())
            && self.name.bytes().all(allowed)
            && (1..=VALUE_BYTES_MAX).contains(&self.value.len())
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, HEXLOWER.encode(&self.value))
    }
}

impl FromStr for Requirement {
    type Err = RequirementError;

    fn from_str(text: &str) -> Result<Self, RequirementError> {
        let separator = |c: char| c == ',' || c.is_whitespace();
        let mut items = text.split(separator).filter(|item| !item.is_empty());
        let first: EvidenceKind = items.next().ok_or(RequirementError::NoKind)?.parse()?;
        let mut terms = Terms { kinds: [first].into(), ..Terms::default() };
        for item in items {
            if item == ALLOW_ADVISORIES {
                terms.allow_advisories = Some(true);
            } else if let Some(age) = item.strip_prefix("max-age=") {
                let age = crate::time::parse_duration(age).map_err(|_| RequirementError::Age)?;
                terms.age_s_max = Some(u32::try_from(age.as_secs()).unwrap_or(u32::MAX));
            } else {
                match (item.parse(), Measurement::parse(item, first)) {
                    (Ok(kind), _) => terms.kinds.insert(kind),
                    (_, Ok(measurement)) => terms.measurements.insert(measurement),
                    (Err(error), _) if item.chars().all(char::is_alphabetic) => return Err(error),
                    (_, Err(error)) => return Err(error),
                };
            }
        }
        Self::checked(terms)
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items: Vec<String> = self.kinds().iter().map(ToString::to_string).collect();
        items.extend(self.measurements().iter().map(ToString::to_string));
        items.extend(self.0.age_s_max.map(|age| format!("max-age={age}s")));
        items.extend(self.allows_advisories().then(|| ALLOW_ADVISORIES.to_owned()));
        f.write_str(&items.join(","))
    }
}

/// Unlike other maps, a requirement rejects unknown keys: skipping a condition would weaken it.
impl<'b, C> Decode<'b, C> for Requirement {
    fn decode(d: &mut minicbor::Decoder<'b>, ctx: &mut C) -> Result<Self, minicbor::decode::Error> {
        let start = d.position();
        // An `Option` field would turn an "unknown variant" error into `None`.
        let terms: Terms = d.decode_with(ctx).map_err(minicbor::decode::Error::message)?;
        if crate::cbor::encode(&terms) != d.input()[start..d.position()] {
            return Err(minicbor::decode::Error::message("unknown condition in a requirement"));
        }
        Self::checked(terms).map_err(minicbor::decode::Error::message)
    }
}

impl serde::Serialize for Requirement {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Requirement {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// An error parsing a requirement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequirementError {
    /// No kind of evidence is named.
    #[error("a requirement must name a kind of evidence, such as tdx or tpm")]
    NoKind,
    /// The kind of evidence is unknown.
    #[error("unknown kind of evidence {0:?}: use tdx, sgx, snp, nitro, tpm, nvidia or software")]
    Kind(String),
    /// A measurement is malformed.
    #[error("invalid measurement {0:?}: use HEX or NAME=HEX, with 1 to {VALUE_BYTES_MAX} bytes")]
    Measurement(String),
    /// There are too many measurements.
    #[error("a requirement can list at most {MEASUREMENTS_MAX} measurements")]
    TooManyMeasurements,
    /// The age limit is malformed or out of range.
    #[error("max-age must be a duration from {AGE_S_MIN}s to 1h")]
    Age,
}
