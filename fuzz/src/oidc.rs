//! The fuzz target for what a stranger can send when joining with OIDC.

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use homing_fleet::oidc::jwt::{KeySet, UnverifiedJwt};
use homing_fleet::oidc::{JoinCode, wire};
use homing_types::{Wall, cbor};
use serde_json::Value;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("fleet_oidc", fleet_oidc)];

const NOW: Wall = Wall(1_795_230_000_000);
const ISSUER: &str = "https://issuer.test";
const AUDIENCE: &str = "a";

/// Checks that join codes and the messages of a join survive a round trip, that no key set causes a
/// panic, and that the claims of a token that passes are as `spec/25-oidc.md` requires.
///
/// The input is also encoded as a code and as each part of a token, because mutations of encoded
/// text rarely get past the decoder.
pub fn fleet_oidc(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    check_code(&text);
    check_code(&format!("{}{}", JoinCode::PREFIX, BASE32_NOPAD.encode(data)));
    if let Some(request) = wire::Request::parse(data) {
        assert_eq!(wire::Request::parse(&cbor::encode(&request)), Some(request));
    }
    if let Some(reply) = wire::Reply::parse(data) {
        assert_eq!(wire::Reply::parse(&cbor::encode(&reply)), Some(reply));
    }
    drop(KeySet::parse(data));
    check_token(&text);
    for parts in [[data, b"{}", b"s"], [br#"{"alg":"ES256"}"#, data, b"s"]] {
        check_token(&parts.map(|part| BASE64URL_NOPAD.encode(part)).join("."));
    }
}

fn check_code(text: &str) {
    if let Ok(printed) = text.parse::<JoinCode>().map(|code| code.to_string()) {
        assert_eq!(printed.parse::<JoinCode>().map(|code| code.to_string()).ok(), Some(printed));
    }
}

fn check_token(token: &str) {
    if UnverifiedJwt::parse(token).and_then(|jwt| jwt.check(NOW, ISSUER, AUDIENCE)).is_err() {
        return;
    }
    let claims = token.split('.').nth(1).expect("a token has three parts");
    let claims = BASE64URL_NOPAD.decode(claims.as_bytes()).expect("valid Base64");
    let claims: Value = serde_json::from_slice(&claims).expect("valid JSON");
    let mut audiences = claims["aud"].as_array().into_iter().flatten();
    assert!(claims["aud"] == AUDIENCE || audiences.any(|named| named == AUDIENCE));
    assert_eq!(claims["iss"], ISSUER);
    let seconds_ahead = |time: &Value| time.as_f64().expect("a time") - NOW.0 as f64 / 1e3;
    assert!((-60.0..=25.0 * 3_600.0).contains(&seconds_ahead(&claims["exp"]).floor()));
    let mut starts = ["nbf", "iat"].into_iter().filter_map(|name| claims.get(name));
    assert!(starts.all(|start| seconds_ahead(start).floor() <= 60.0));
}
