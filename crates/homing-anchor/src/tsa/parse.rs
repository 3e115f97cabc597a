//! Extracts the parts of a time-stamp token that verification needs.
//!
//! The typed `SignedData` and `TstInfo` decoders reject valid tokens: those with fractional seconds,
//! attribute certificates or a repeated certificate. Their fields are decoded one by one instead.

use std::time::Duration;

use cms::content_info::ContentInfo;
use cms::signed_data::{EncapsulatedContentInfo, SignerInfo};
use const_oid::ObjectIdentifier;
use const_oid::db::rfc5911::ID_SIGNED_DATA;
use der::asn1::GeneralizedTime;
use der::{Any, AnyRef, Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};
use x509_tsp::MessageImprint;

/// id-ct-TSTInfo (RFC 3161 §2.4.2).
pub(super) const ID_CT_TST_INFO: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");
const CERTIFICATES: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N0 };

/// An unverified token.
pub(super) struct Token {
    /// The signed `TSTInfo`, in DER.
    pub(super) content: Vec<u8>,
    pub(super) imprint: MessageImprint,
    pub(super) serial: Vec<u8>,
    /// Time since the Unix epoch.
    pub(super) time: Duration,
    pub(super) nonce: Option<Vec<u8>>,
    /// The X.509 certificates, in DER.
    pub(super) certificates: Vec<Vec<u8>>,
    pub(super) signer: SignerInfo,
}

impl Token {
    pub(super) fn parse(bytes: &[u8]) -> der::Result<Self> {
        let malformed = || Tag::Sequence.value_error();
        let outer = ContentInfo::from_der(bytes)?;
        let fields: Vec<Any> = outer.content.decode_as()?;
        let [_version, _digests, inner, optional @ .., signers] = &fields[..] else {
            return Err(malformed());
        };
        signers.tag().assert_eq(Tag::Set)?;

        let inner: EncapsulatedContentInfo = inner.decode_as()?;
        if (outer.content_type, inner.econtent_type) != (ID_SIGNED_DATA, ID_CT_TST_INFO) {
            return Err(Tag::ObjectIdentifier.value_error());
        }

        let content =
            inner.econtent.filter(|c| c.tag() == Tag::OctetString).ok_or_else(malformed)?;
        let info = Vec::<Any>::from_der(content.value())?;
        let [_version, _policy, imprint, serial, time, rest @ ..] = &info[..] else {
            return Err(malformed());
        };

        let set = optional.iter().find(|field| field.tag() == CERTIFICATES);
        Ok(Self {
            content: content.value().to_vec(),
            imprint: imprint.decode_as()?,
            serial: serial.value().to_vec(),
            time: parse_time(time.value()).ok_or_else(|| Tag::GeneralizedTime.value_error())?,
            nonce: rest.iter().find(|f| f.tag() == Tag::Integer).map(|f| f.value().to_vec()),
            certificates: certificates(set.map_or(&[], Any::value))?,
            signer: SignerInfo::from_der(signers.value())?,
        })
    }
}

/// Skips every `CertificateChoices` alternative except X.509 (RFC 5652 §10.2.2).
fn certificates(set: &[u8]) -> der::Result<Vec<Vec<u8>>> {
    let (mut reader, mut found) = (SliceReader::new(set)?, Vec::new());
    while !reader.is_finished() {
        let choice = AnyRef::decode(&mut reader)?;
        if choice.tag() == Tag::Sequence {
            found.push(choice.to_der()?);
        }
    }
    Ok(found)
}

/// Parses `YYYYMMDDhhmmss[.s...]Z` to millisecond precision.
fn parse_time(text: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let seconds = Any::new(Tag::GeneralizedTime, format!("{seconds}Z").into_bytes()).ok()?;
    let millis = Duration::from_millis(format!("{fraction:0<3.3}").parse().ok()?);
    Some(seconds.decode_as::<GeneralizedTime>().ok()?.to_unix_duration() + millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_of_any_length_are_read() {
        for millis in 0..1_000 {
            for text in [format!("{millis:03}999999"), format!("{millis:03}")] {
                let time = parse_time(format!("19700101000001.{text}Z").as_bytes());
                assert_eq!(time, Some(Duration::from_millis(1_000 + millis)));
            }
        }
        assert_eq!(parse_time(b"19700101000001.5Z"), Some(Duration::from_millis(1_500)));
        for bad in ["", "Z", "19700101000001.Z", "19700101000001.+1Z", "19700101000001.5"] {
            assert_eq!(parse_time(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn attribute_certificates_are_skipped() {
        let set = [0xa1, 2, 5, 0, 0x30, 2, 5, 0, 0xa2, 2, 5, 0];
        assert_eq!(certificates(&set).unwrap(), [[0x30, 2, 5, 0]]);
    }
}
