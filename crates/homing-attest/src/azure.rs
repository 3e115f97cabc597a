//! SEV-SNP and TDX evidence from Azure, where a paravisor stands between the guest and the CPU.
//!
//! ```text
//! hardware report ──SHA-256──► runtime claims (JSON) ──► user data: the attester's 64 bytes
//!                                                    └─► the vTPM's key ──► quote ──► PCRs
//! HCL report  "HCLA" | header [28] | hardware report [1184] | size u32 | version u32 | type u32 |
//!             hash u32 | length u32 | runtime claims [length]
//! envelope    "AZR1" | CBOR map { 1 hardware report | 2 runtime claims | 3 quote? }
//! ```
//! The hardware measures only the paravisor and the firmware; the PCRs cover the operating system.
//! Integers are little-endian. The HCL report is defined in OpenHCL's `igvm_attest` module, and the
//! envelope in `spec/21-attestation.md`. Not here: requesting the parts ([`crate::producer`]).

use data_encoding::BASE64URL_NOPAD;
use homing_types::cbor;
use minicbor::{Decode, Encode};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::limits::REPORT_BYTES_MAX;
use crate::reader::{self, Reader};
use crate::tpm::{self, SignedPcrs};
use crate::{Claims, Platform, VerifyError, snp};

const WHAT: &str = "Azure report";
const HCL_MAGIC: &[u8] = b"HCLA";
const ENVELOPE_MAGIC: &[u8] = b"AZR1";
const HEADER_BYTES: usize = 32;
/// Where an HCL report names its kind of hardware.
pub(crate) const TYPE_OFFSET: usize = HEADER_BYTES + snp::REPORT_BYTES + 8;
const TD_REPORT_BYTES: usize = 1_024;
const HASH_SHA256: u32 = 1;
const KEY_ID: &str = "HCLAkPub";
/// `TPM_ALG_RSASSA`, `TPM_ALG_SHA256` and the length of an RSA 2048 signature.
const SIGNATURE_HEADER: &[u8] = b"\0\x14\0\x0b\x01\0";
/// How much of the user data a quote must repeat. Not every TPM accepts all 64 bytes.
pub(crate) const QUOTED_BYTES_MIN: usize = 32;

/// The report that the paravisor keeps in the vTPM.
#[derive(Debug)]
pub(crate) struct HclReport {
    pub(crate) platform: Platform,
    /// A signed SEV-SNP report, or a TD report that the host has yet to turn into a quote.
    pub(crate) hardware: Vec<u8>,
    pub(crate) claims: Vec<u8>,
}

impl HclReport {
    /// Parses a report and checks that its two halves belong together. Padding is ignored.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, VerifyError> {
        let mut reader = Reader::new(WHAT, bytes);
        let (header, hardware) = (reader.take(HEADER_BYTES)?, reader.take(snp::REPORT_BYTES)?);
        let (_size, version) = (reader.u32_le()?, reader.u32_le()?);
        let (platform, hash) = (platform_of(reader.u32_le()?), reader.u32_le()?);
        let is_known = header.starts_with(HCL_MAGIC) && version == 1 && hash == HASH_SHA256;
        let (platform, len, report_data) = match platform.filter(|_| is_known) {
            Some(Platform::Tdx) => (Platform::Tdx, TD_REPORT_BYTES, 0x80),
            Some(platform) => (platform, snp::REPORT_BYTES, 0x50),
            None => return Err(invalid("expected version 1 with SHA-256, for SEV-SNP or TDX")),
        };
        let claims_len = reader.u32_le()?;
        let claims = reader.take(claims_len as usize)?.to_vec();
        check_digest(&hardware[report_data..][..64], &claims)?;
        Ok(Self { platform, hardware: hardware[..len].to_vec(), claims })
    }

    /// Returns the bytes that the guest asked the paravisor to include.
    pub(crate) fn user_data(&self) -> Result<Vec<u8>, VerifyError> {
        RuntimeClaims::parse(&self.claims)?.user_data()
    }
}

/// Returns the platform that the type field of an HCL report stands for.
pub(crate) fn platform_of(report_type: u32) -> Option<Platform> {
    match report_type {
        2 => Some(Platform::Snp),
        4 => Some(Platform::Tdx),
        _ => None,
    }
}

/// Converts a saved HCL report to an envelope. Anything else is returned unchanged.
pub(crate) fn wrap_saved_report(bytes: Vec<u8>) -> Result<Vec<u8>, VerifyError> {
    if !bytes.starts_with(HCL_MAGIC) {
        return Ok(bytes);
    }
    let HclReport { platform, hardware, claims } = HclReport::parse(&bytes)?;
    if platform == Platform::Tdx {
        return Err(VerifyError::rejected(
            "this Azure report contains a TD report, which only its own machine can check; \
             verify the quote that Azure's metadata service returns for it",
        ));
    }
    Ok(Envelope { hardware, claims, quote: None }.to_bytes())
}

/// Everything that a verifier needs from an Azure machine.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Envelope {
    /// An SEV-SNP report or a TDX quote.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) hardware: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(crate) claims: Vec<u8>,
    /// Absent if the evidence was read from an HCL report alone.
    #[n(3)]
    pub(crate) quote: Option<SignedPcrs>,
}

impl Envelope {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [ENVELOPE_MAGIC, &cbor::encode(self)].concat()
    }

    /// Decodes an envelope, or returns `None` for any other report.
    pub(crate) fn parse(report: &[u8]) -> Result<Option<Self>, VerifyError> {
        let Some(body) = report.strip_prefix(ENVELOPE_MAGIC) else { return Ok(None) };
        let envelope: Self = cbor::decode(body, REPORT_BYTES_MAX).map_err(invalid)?;
        match Platform::of_native_report(&envelope.hardware) {
            Some(Platform::Snp | Platform::Tdx) => Ok(Some(envelope)),
            _ => Err(invalid("expected an SEV-SNP report or a TDX quote")),
        }
    }

    /// Checks the remaining parts against the claims of the verified hardware report, and adds
    /// what they establish.
    pub(crate) fn verify(&self, mut claims: Claims) -> Result<Claims, VerifyError> {
        check_digest(&claims.report_data, &self.claims)?;
        let runtime = RuntimeClaims::parse(&self.claims)?;
        claims.report_data = runtime.user_data()?;
        if let Some(quote) = &self.quote {
            let quoted = runtime.verify_quote(quote)?;
            if quoted.len() < QUOTED_BYTES_MIN || !claims.report_data.starts_with(quoted) {
                return Err(VerifyError::rejected("the vTPM's quote answers another request"));
            }
            claims.measurements.extend(tpm::measurements(&quote.pcrs));
        }
        claims.add_detail("cloud", "Azure");
        for (name, field) in [
            ("vm_id", "vmUniqueId"),
            ("secure_boot", "secure-boot"),
            ("serial_console", "console-enabled"),
        ] {
            if let Some(value) = runtime.0["vm-configuration"].get(field) {
                claims.add_detail(name, value.to_string().trim_matches('"'));
            }
        }
        Ok(claims)
    }
}

/// The paravisor's statement about the virtual machine.
struct RuntimeClaims(Value);

impl RuntimeClaims {
    fn parse(json: &[u8]) -> Result<Self, VerifyError> {
        serde_json::from_slice(json).map(Self).map_err(invalid)
    }

    /// Returns the user data, which is empty in reports from early paravisors.
    fn user_data(&self) -> Result<Vec<u8>, VerifyError> {
        let text = self.0["user-data"].as_str().unwrap_or_default();
        reader::hex(text).ok_or_else(|| invalid("the user data is not hexadecimal"))
    }

    /// Verifies a quote by the vTPM's attestation key, and returns its qualifying data.
    fn verify_quote<'q>(&self, quote: &'q SignedPcrs) -> Result<&'q [u8], VerifyError> {
        let key = self.0["keys"].as_array().into_iter().flatten().find(|key| key["kid"] == KEY_ID);
        let number = |name: &str| BASE64URL_NOPAD.decode(key?[name].as_str()?.as_bytes()).ok();
        let (n, e) = number("n").zip(number("e")).ok_or_else(|| invalid("it names no vTPM key"))?;
        let signature = quote.signature.strip_prefix(SIGNATURE_HEADER).unwrap_or_default();
        RsaPublicKeyComponents { n, e }
            .verify(&RSA_PKCS1_2048_8192_SHA256, &quote.message, signature)
            .map_err(|_| VerifyError::Signature { what: "the vTPM's quote".into() })?;
        tpm::qualifying_data(&quote.message, &quote.pcrs)
    }
}

/// Checks that the hardware's report data is the digest of the claims, followed by zeros.
fn check_digest(report_data: &[u8], claims: &[u8]) -> Result<(), VerifyError> {
    if report_data == [&Sha256::digest(claims)[..], &[0; 32]].concat() {
        return Ok(());
    }
    Err(VerifyError::rejected("Azure's runtime claims do not match the hardware's report"))
}

fn invalid(reason: impl std::fmt::Display) -> VerifyError {
    VerifyError::malformed(WHAT, reason)
}
