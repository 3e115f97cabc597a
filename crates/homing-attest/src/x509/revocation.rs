//! Revocation checks against stored CRLs and OCSP responses.

use homing_types::Wall;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::{describe, ocsp, wall};
use crate::collateral::Kind;
use crate::evidence::Context;
use crate::limits::{CLOCK_SKEW_MAX, STATUS_LIFETIME_DEFAULT};
use crate::{Check, Claims, VerifyError};

/// A certificate's status, as signed by its issuer.
pub(crate) struct Status {
    pub(super) revoked: bool,
    pub(super) from: Wall,
    pub(super) until: Wall,
}

/// Fails if the certificate is revoked, and records a skipped check if no status is current.
pub(crate) fn require(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    context: &Context<'_>,
    claims: &mut Claims,
) -> Result<(), VerifyError> {
    let what = describe(certificate);
    match check(certificate, issuer, context)? {
        Some(until) if context.now <= until => claims.expire_by(until),
        Some(until) => {
            claims.skip(Check::Revocation, format!("the status of {what} expired at {until}"))
        }
        None => claims.skip(Check::Revocation, format!("no CRL or OCSP response covers {what}")),
    }
    Ok(())
}

/// Fails if the newest authentic status is a revocation, even an expired one. Otherwise returns
/// when that status expires.
pub(crate) fn check(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    context: &Context<'_>,
) -> Result<Option<Wall>, VerifyError> {
    let lists =
        context.items(Kind::Crl).filter_map(|crl| crl_status(crl.bytes(), certificate, issuer));
    let subject = ocsp::subject(certificate.raw_serial());
    let responses =
        context.items(Kind::Ocsp).filter(|response| response.subject == subject).filter_map(
            |response| ocsp::Response::parse(response.bytes())?.status(certificate, issuer),
        );
    let newest = lists
        .chain(responses)
        .filter(|status| status.from <= context.now.after(CLOCK_SKEW_MAX))
        .max_by_key(|status| (status.from, status.revoked));
    match newest {
        Some(status) if status.revoked => Err(VerifyError::Revoked { what: describe(certificate) }),
        status => Ok(status.map(|status| status.until)),
    }
}

fn crl_status(
    der: &[u8],
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Option<Status> {
    let crl = parse_crl(der).filter(|crl| crl.issuer().as_raw() == issuer.subject().as_raw())?;
    crl.verify_signature(issuer.public_key()).ok()?;
    let revoked =
        crl.iter_revoked_certificates().any(|entry| *entry.serial() == certificate.serial);
    // A critical extension marks a delta or partial list, which may omit revocations.
    let complete = crl.extensions().iter().all(|extension| !extension.critical);
    let (from, until) = crl_validity(&crl);
    (revoked || complete).then_some(Status { revoked, from, until })
}

pub(crate) fn parse_crl(der: &[u8]) -> Option<CertificateRevocationList<'_>> {
    let (rest, crl) = CertificateRevocationList::from_der(der).ok()?;
    rest.is_empty().then_some(crl)
}

pub(crate) fn crl_validity(crl: &CertificateRevocationList<'_>) -> (Wall, Wall) {
    let from = wall(crl.last_update());
    (from, crl.next_update().map_or(from.after(STATUS_LIFETIME_DEFAULT), wall))
}
