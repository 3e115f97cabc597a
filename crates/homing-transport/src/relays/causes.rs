//! Describes an unexpected answer from a relay's address: what was seen, then what may explain it.
//!
//! Anyone on the way can have given that answer. So no text advises dropping a pin, or trusting a
//! certificate for another name.

use std::io;

use homing_http::UnknownAuthority;
use homing_types::attestation::printable;
use hyper::{HeaderMap, StatusCode, Uri, header};

/// The name in the certificate that a Homing relay makes for itself.
pub const SELF_MADE_NAME: &str = "relay.homing.invalid";

/// What may explain a port that is silent or closed.
pub(crate) const NOT_REACHED: &str =
    "the relay may be down, or a firewall or a captive portal may be in the way";
const PORTAL: &str = "this network may have a captive portal (sign in with a browser)";
const NEW_CERTIFICATE: &str = "the relay may have a new certificate: use the URL that `homing \
    relay serve` currently prints; for a fleet, on the machine with the fleet key: homing fleet \
    relay add URL";

/// Describes a certificate that is not the pinned one, and may have a `foreign` name.
pub(crate) fn of_pin(foreign: Option<&str>) -> String {
    let seen = "its certificate does not match the #sha256=… pin in the URL";
    match foreign {
        Some(SELF_MADE_NAME) => format!("{seen}; {NEW_CERTIFICATE}"),
        Some(name) => format!("{seen}, and is for {name}; {PORTAL}, or {NEW_CERTIFICATE}"),
        None => format!(
            "{seen}; a proxy may inspect TLS (have the relay exempted), {PORTAL}, or \
             {NEW_CERTIFICATE}"
        ),
    }
}

/// Describes the certificate of an unpinned relay that is for another `name`.
pub(crate) fn of_name(name: &str) -> String {
    if name == SELF_MADE_NAME {
        return "its certificate is self-signed and the URL has no pin; use the full URL that \
                `homing relay serve` prints, including #sha256=…"
            .to_owned();
    }
    format!(
        "its certificate is for {name}; {PORTAL}, or the URL may need a different host name or \
         the relay's pin"
    )
}

/// Describes a failed TLS handshake.
pub(crate) fn of_tls(error: &io::Error) -> String {
    use rustls::CertificateError as Certificate;
    use rustls::Error::{General, InvalidCertificate, InvalidMessage, Other};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Other(other)) => match other.0.downcast_ref() {
            Some(UnknownAuthority { self_signed: true }) => format!(
                "its certificate is self-signed and the URL has no pin; {PORTAL}; if the \
                 certificate is your own, add its #sha256=… pin to the URL, or set SSL_CERT_FILE to it"
            ),
            Some(_) => format!(
                "its certificate is not from a trusted authority; {PORTAL}; if the authority is \
                 your own, install it on this machine, or set SSL_CERT_FILE to its certificate"
            ),
            None => other.to_string(),
        },
        Some(InvalidCertificate(Certificate::Other(_))) => format!(
            "its certificate cannot be verified, for example because it is an authority's own; \
             {PORTAL}; otherwise give the relay one that an authority in SSL_CERT_FILE issued, or \
             add its #sha256=… pin to the URL"
        ),
        Some(InvalidCertificate(Certificate::Expired | Certificate::ExpiredContext { .. })) => {
            "its certificate has expired; renew it, or check this machine's clock".to_owned()
        }
        Some(InvalidCertificate(
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. },
        )) => "its certificate is not valid yet; check this machine's clock".to_owned(),
        Some(InvalidMessage(_)) => {
            format!(
                "the server does not use TLS; the URL's scheme or port may be wrong, or {PORTAL}"
            )
        }
        Some(General(reason)) => reason.clone(),
        _ => format!("the TLS handshake failed: {error}; {NOT_REACHED}"),
    }
}

/// Describes the response to an upgrade, if it tells enough without a further request.
pub(crate) fn of_upgrade(status: StatusCode, headers: &HeaderMap) -> Option<String> {
    let text = |name: header::HeaderName| headers.get(name)?.to_str().ok();
    Some(match (status.as_u16(), text(header::SEC_WEBSOCKET_PROTOCOL)) {
        (101 | 400 | 426, Some(wanted)) => format!(
            "it asks for the protocol version {} (HTTP {status}); it may need a newer Homing: \
             upgrade, or use another relay",
            printable(wanted)
        ),
        (426, None) => format!(
            "it returned HTTP {status}; it may want a newer protocol version (upgrade Homing), or \
             a proxy may not pass WebSockets"
        ),
        (200..300, _) => format!(
            "it answered the WebSocket upgrade with HTTP {status}; {PORTAL}, a proxy may not pass \
             WebSockets, or the URL may be wrong"
        ),
        (300..400, _) => {
            // The rest of a portal's URL can hold a session, and differs each time.
            let to = text(header::LOCATION).and_then(|to| to.parse::<Uri>().ok());
            let host = printable(to.as_ref().and_then(Uri::host).unwrap_or("another page"));
            format!("it redirects to {host} (HTTP {status}); {PORTAL}, or the URL may be wrong")
        }
        (511, _) => of_status(status),
        _ => return None,
    })
}

/// Describes the failure of a plain request that every relay answers.
pub(crate) fn of_status(status: StatusCode) -> String {
    let seen = format!("it returned HTTP {status}");
    match status.as_u16() {
        404 => format!("{seen}, so it is probably not a relay; check the URL's host and port"),
        511 => format!("{seen}; {PORTAL}"),
        300..=399 | 401 | 403 => format!("{seen}; {PORTAL}, or a proxy may block the relay"),
        502..=504 => format!("{seen}; the relay may be down behind a proxy"),
        _ => seen,
    }
}
