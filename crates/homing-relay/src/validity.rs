//! Reads when a certificate expires. A full X.509 parser is not part of every build.

use std::path::Path;

use homing_types::Wall;
use homing_types::time::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::certificate::read_pem;

const TAG_VERSION: u8 = 0xa0;
const TAG_UTC_TIME: u8 = 0x17;

/// Returns the end of the first certificate in a PEM file.
pub fn end_of_file(chain: &Path) -> Option<Wall> {
    not_after(&CertificateDer::from_pem_slice(read_pem(chain).ok()?.as_bytes()).ok()?)
}

/// Follows the layout in section 4.1 of RFC 5280.
pub fn not_after(der: &[u8]) -> Option<Wall> {
    let (_, certificate) = elements(der).next()?;
    let (_, signed) = elements(certificate).next()?;
    // The serial number, the algorithm and the issuer come first.
    let (_, validity) = elements(signed).skip_while(|(tag, _)| *tag == TAG_VERSION).nth(3)?;
    let (tag, time) = elements(validity).nth(1)?;
    let century = match (tag, *time.first()?) {
        (TAG_UTC_TIME, b'5'..) => "19",
        (TAG_UTC_TIME, _) => "20",
        _ => "",
    };
    let mut text = format!("{century}{}", str::from_utf8(time).ok()?);
    if !text.is_ascii() || text.len() != "YYYYMMDDHHMMSSZ".len() {
        return None;
    }
    text.insert("YYYYMMDD".len(), 'T');
    Some(text.parse::<Timestamp>().ok()?.wall)
}

/// Lists the tags and contents of consecutive DER values.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, len, rest) = match der {
            [tag, len @ ..=0x7f, rest @ ..] | [tag, 0x81, len, rest @ ..] => (tag, [0, *len], rest),
            [tag, 0x82, high, low, rest @ ..] => (tag, [*high, *low], rest),
            _ => return None,
        };
        let (contents, next) = rest.split_at_checked(u16::from_be_bytes(len).into())?;
        der = next;
        Some((*tag, contents))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_are_read_and_a_cut_certificate_has_none() {
        for (year, seconds) in [(2_031, 1_924_992_000), (2_051, 2_556_144_000)] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let der: &[u8] = certificate.der();
            assert_eq!(not_after(der), Some(Wall(seconds * 1_000)));
            assert!((0..der.len()).all(|len| not_after(&der[..len]).is_none()));
        }
    }
}
