//! Detects HTTP/1 and HTTP/2 from the first bytes of a stream.
//!
//! Other traffic reaches the target unfiltered and could forge identity headers, so detection errs
//! towards HTTP. Any first line of text containing `http/` goes to the strict parser, as does
//! HTTP/0.9, after which some servers still read headers. A target that greets with HTTP/2 settings
//! never gets raw bytes.
//!
//! A control character in the first word marks a binary protocol such as TLS, AMQP or PostgreSQL. A
//! web server that accepts such characters in a method must be exposed with `--http`.

use super::limits::FIRST_LINE_BYTES_MAX;

/// The HTTP/2 connection preface (RFC 9113 §3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The detected protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DetectedProtocol {
    Http1,
    Http2,
    Bytes,
}

/// Detects the protocol, or returns `None` if more bytes are needed.
pub(super) fn classify(seen: &[u8]) -> Option<DetectedProtocol> {
    if seen.starts_with(PREFACE) {
        return Some(DetectedProtocol::Http2);
    }
    if PREFACE.starts_with(seen) {
        return None;
    }
    let full = seen.len() >= FIRST_LINE_BYTES_MAX;
    let Some(begin) = seen.iter().position(|b| !is_blank(*b)) else {
        return full.then_some(DetectedProtocol::Http1);
    };
    let line = &seen[begin..];
    let mut word = line.iter().take_while(|b| !is_blank(**b));
    if word.any(u8::is_ascii_control) {
        return Some(DetectedProtocol::Bytes);
    }
    match line.iter().position(|b| *b == b'\n') {
        Some(end) if names_http(&line[..end]) || is_simple(&line[..end]) => {
            Some(DetectedProtocol::Http1)
        }
        Some(_) => Some(DetectedProtocol::Bytes),
        None => full.then_some(DetectedProtocol::Http1),
    }
}

/// Returns whether any server might skip this byte as whitespace, including in Latin-1 or Unicode.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b'\t'..=b'\r' | 0x1c..=0x20 | 0x85 | 0xa0)
}

fn names_http(line: &[u8]) -> bool {
    line.windows(5).any(|part| part.eq_ignore_ascii_case(b"http/"))
}

/// Returns whether the line is an HTTP/0.9 request: just `GET` and a path.
fn is_simple(line: &[u8]) -> bool {
    let mut words = line.split(|b| is_blank(*b)).filter(|word| !word.is_empty());
    words.next() == Some(b"GET") && words.next().is_some() && words.next().is_none()
}

/// Returns whether a target's first bytes are HTTP/2 settings (RFC 9113 §3.4) or an HTTP/1
/// response. Returns `None` if more bytes are needed.
pub(super) fn is_http_banner(received: &[u8]) -> Option<bool> {
    // The frame type, empty flags and stream 0, which follow the 3-byte length.
    const SETTINGS: [u8; 6] = [4, 0, 0, 0, 0, 0];
    const STATUS_LINE: &[u8] = b"HTTP/";
    let frame = received.get(3..).unwrap_or_default();
    if frame.starts_with(&SETTINGS) || received.starts_with(STATUS_LINE) {
        return Some(true);
    }
    let open = SETTINGS.starts_with(frame) || STATUS_LINE.starts_with(received);
    if open { None } else { Some(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_seen_however_they_are_disguised() {
        for http in [
            "GET / HTTP/1.1\r\n",
            "\r\n\r\nGET / HTTP/1.1\r\n",
            "  GET / HTTP/1.0\n",
            "get\t/\thttp/1.1\r\n",
            "FROB \u{e9} HTTP/1.1\r\n",
            "GET\u{1c}/ HTTP/1.1\r\n",
            "GET\u{1f}/\u{1f}HTTP/1.1\r\n",
            "\u{a0}GET / HTTP/1.1\r\n",
            "{ / HTTP/1.1\r\n",
            &format!("{} / HTTP/1.1\r\n", "M".repeat(65)),
            "GET /admin\r\n",
            "GET\t http://localhost/ \n",
        ] {
            assert_eq!(classify(http.as_bytes()), Some(DetectedProtocol::Http1), "{http:?}");
            for cut in 0..http.len() - 1 {
                assert_eq!(classify(&http.as_bytes()[..cut]), None, "{http:?} cut at {cut}");
            }
        }
        let long = format!("GET /{} ", "a".repeat(FIRST_LINE_BYTES_MAX));
        assert_eq!(classify(long.as_bytes()), Some(DetectedProtocol::Http1));
    }

    #[test]
    fn blanks_without_end_are_left_to_the_strict_parser() {
        for end in ["", "GE"] {
            let blanks = " ".repeat(FIRST_LINE_BYTES_MAX - end.len()) + end;
            assert_eq!(classify(blanks.as_bytes()), Some(DetectedProtocol::Http1), "{end:?}");
        }
    }

    #[test]
    fn the_preface_is_http_2_once_it_is_whole() {
        assert_eq!(classify(PREFACE), Some(DetectedProtocol::Http2));
        assert_eq!(classify(&PREFACE[..PREFACE.len() - 1]), None);
    }

    #[test]
    fn a_web_server_is_known_by_its_greeting() {
        let settings = b"\0\0\x12\x04\0\0\0\0\0\0\x03";
        for (web, received) in [
            (true, settings.as_slice()),
            (true, b"\0\0\0\x04\0\0\0\0\0"),
            (true, b"HTTP/1.1 408 Request Timeout"),
            (false, b"SSH-2.0-OpenSSH_9.9\r\n"),
            (false, b"\x4a\0\0\0\x0a8.0.40\0"),
            (false, b"220 mail ESMTP\r\n"),
            (false, b"HTTQ"),
        ] {
            assert_eq!(is_http_banner(received), Some(web), "{received:?}");
        }
        assert!((0..9).all(|cut| is_http_banner(&settings[..cut]).is_none()));
    }

    #[test]
    fn other_protocols_pass_at_once() {
        for bytes in [
            b"\x16\x03\x01\x02".as_slice(),
            b"\x16\x03\x01 http/1.1\n",
            b"AMQP\0\0\x09\x01",
            b"SSH-2.0-OpenSSH_9.9\r\n",
            b"*1\r\n$4\r\nPING\r\n",
            b"\0\0\0\x08\x04\xd2\x16\x2f",
            b"EHLO example.org\r\n",
            b"SET key value\r\n",
            b"{\"jsonrpc\":\"2.0\"}\n",
        ] {
            assert_eq!(classify(bytes), Some(DetectedProtocol::Bytes), "{bytes:?}");
        }
    }
}
