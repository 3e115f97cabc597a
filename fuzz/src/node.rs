//! Fuzz targets for homing-node.

use homing_api::sse::SseDecoder;
use homing_attest::statement::Statement;
use homing_attest::tpm::Quote;
use homing_fleet::{policy_file, update};
use homing_home::{config, identity_file};
use homing_os::spelling;
use homing_transport::stream::{Header, read_reply};
use homing_types::attestation::Requirement;
use homing_types::cbor;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("attestation", attestation),
    ("call_log", call_log),
    ("certificate_end", certificate_end),
    ("config_file", config_file),
    ("contract_event", contract_event),
    ("fleet_update", fleet_update),
    ("fleet_policy_file", fleet_policy_file),
    ("key_file", key_file),
    ("detour_frame", detour_frame),
    ("stale_acks", stale_acks),
    ("lan_packet", lan_packet),
    ("lane_frames", lane_frames),
    ("no_proxy", no_proxy),
    ("peer_spelling", peer_spelling),
    ("relay_frame", relay_frame),
    ("sse_events", sse_events),
    ("stream_header", stream_header),
    ("time_stamp", time_stamp),
    ("write_ahead_log", write_ahead_log),
];

/// Checks that requirements survive both forms, and that no statement or TPM quote causes a panic.
pub fn attestation(data: &[u8]) {
    let text = String::from_utf8_lossy(data).parse::<Requirement>();
    for requirement in text.into_iter().chain(cbor::decode::<Requirement>(data, data.len())) {
        assert_eq!(requirement.to_string().parse().as_ref(), Ok(&requirement));
        assert_eq!(cbor::decode(&cbor::encode(&requirement), usize::MAX), Ok(requirement));
    }
    drop(Statement::parse(data));
    drop(Quote::parse(data).and_then(|quote| quote.verify(&[0; 32])));
}

/// Checks that no entry of a `NO_PROXY` list hides a later one.
pub fn no_proxy(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let list = homing_http::NoProxy::parse(&format!("{text},192.0.2.0/24"));
    assert!(list.covers("192.0.2.7", 443));
    let _ = list.covers(&text, 443);
}

/// Checks that cutting an undamaged write-ahead log, as a crash does, never counts as damage.
pub fn write_ahead_log(data: &[u8]) {
    use homing_home::store::log_is_damaged;
    assert!(log_is_damaged(data) || !log_is_damaged(&data[..data.len() / 2]));
}

/// Checks that loading `config.toml` is deterministic and leaves the file unchanged.
pub fn config_file(data: &[u8]) {
    let path = std::env::temp_dir().join(format!("homing-fuzz-{}.toml", std::process::id()));
    std::fs::write(&path, data).expect("writing to the temporary directory");
    let first = config::Settings::of_file(&path);
    let second = config::Settings::of_file(&path);
    assert_eq!(first.is_ok(), second.is_ok());
    if let Err(error) = first {
        assert!(!error.to_string().is_empty());
    }
    assert_eq!(std::fs::read(&path).expect("still there"), data);
    std::fs::remove_file(&path).expect("still there");
}

/// Checks that a key file in any format either loads or is refused with a cause.
///
/// This covers backups too, and keys among other text.
pub fn key_file(data: &[u8]) {
    let _ = homing_node::fuzzing::Secrets::default().in_bytes(data);
    let path = std::env::temp_dir().join(format!("homing-fuzz-{}.key", std::process::id()));
    std::fs::write(&path, data).expect("writing to the temporary directory");
    if let Err(error) = identity_file::load_for_import(&path) {
        assert!(!error.to_string().is_empty());
    }
    std::fs::remove_file(&path).expect("still there");
}

/// Checks that normalising a peer never panics and that an accepted name is already normal.
pub fn peer_spelling(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // Unlike a signed value, a number is within the fuzzer's reach.
    let _ = homing_os::pasted::parse::<u16>(&text, "1");
    let peer = spelling::peer(&text);
    if let Ok(name) = spelling::hostname(&peer) {
        assert_eq!(spelling::peer(name.as_str()), name.as_str());
    }
}

/// Checks that the decoded events do not depend on how the bytes are split.
pub fn sse_events(data: &[u8]) {
    let decode = |chunk_bytes| {
        let mut decoder = SseDecoder::with_limit(usize::MAX / 2);
        data.chunks(chunk_bytes).for_each(|chunk| decoder.push(chunk).expect("below the limit"));
        std::iter::from_fn(|| decoder.poll_event()).collect::<Vec<_>>()
    };
    assert_eq!(decode(1), decode(usize::MAX));
}

/// Checks that an accepted fleet update survives a round trip.
pub fn fleet_update(data: &[u8]) {
    if let Ok(notices) = update::decode(&String::from_utf8_lossy(data)) {
        assert_eq!(update::decode(&update::encode(notices.iter())), Ok(notices));
    }
}

/// Checks that an accepted policy file survives a round trip.
pub fn fleet_policy_file(data: &[u8]) {
    if let Ok(policy) = policy_file::parse(&String::from_utf8_lossy(data)) {
        assert_eq!(policy_file::parse(&policy_file::print(&policy)), Ok(policy));
    }
}

/// Fuzzes the frames that a relay sends.
pub fn relay_frame(data: &[u8]) {
    homing_node::fuzzing::read_relay_frame(data);
}

/// Fuzzes the frames of detours.
pub fn detour_frame(data: &[u8]) {
    homing_node::fuzzing::read_detour_frame(data);
}

/// Fuzzes the removal of stale acknowledgements from QUIC packets.
pub fn stale_acks(data: &[u8]) {
    homing_node::fuzzing::blank_stale_acks(data);
}

/// Fuzzes the packets of multicast DNS.
pub fn lan_packet(data: &[u8]) {
    homing_node::fuzzing::fuzz_packet(data);
}

/// Fuzzes the offers, frames and records of TCP lanes.
pub fn lane_frames(data: &[u8]) {
    homing_node::fuzzing::read_lane(data);
}

/// Fuzzes stream headers and their replies.
pub fn stream_header(data: &[u8]) {
    if let Ok(header) = Header::decode(data) {
        let bytes = homing_types::cbor::encode(&header);
        assert_eq!(Header::decode(&bytes).as_ref(), Ok(&header));
    }
    let _ = read_reply(data);
}

/// Checks that no RFC 3161 token verifies for two different messages.
pub fn time_stamp(data: &[u8]) {
    let covers = |message: &[u8]| homing_anchor::tsa::verify(data, message, &[]).is_ok();
    assert!(!(covers(b"") && covers(b"other")));
}

/// Checks that the same bytes decode as a contract event with at most one number of topics.
pub fn contract_event(data: &[u8]) {
    let decode = |count: usize| {
        let (topics, data) = data.split_at_checked(count * 32)?;
        let topics: Vec<_> = topics.as_chunks::<32>().0.iter().map(Into::into).collect();
        homing_anchor::evm::decode_event(&topics, data)
    };
    assert!((0..=5).filter_map(decode).count() <= 1);
}

/// Checks that any line can be filtered, and that no proof of a call leads to a fixed root.
pub fn call_log(data: &[u8]) {
    use homing_core::audit::{Fact, Hash, entry::KeyEvent};
    let query = r#"{"peer":"tag:db","denied":true,"since":"2026-11-21T03:00:00Z"}"#;
    let query = serde_json::from_str(query).expect("a valid query");
    let filter = homing_call_log::query::Filter::new(&query, None).expect("a valid limit");
    assert!(!filter.matches(data) || String::from_utf8_lossy(data).contains("\"db\""));
    let Ok(proof) = serde_json::from_slice(data) else { return };
    let (event, purpose) = ("sealed 1 call".into(), "call log".into());
    let fact = Fact::Key(KeyEvent { event, purpose, key: None, digest: Some(Hash::empty()) });
    assert!(homing_call_log::proof::verify(&proof, &fact).is_err());
}

/// Checks that bytes after a certificate do not change when it expires.
pub fn certificate_end(data: &[u8]) {
    if let Some(end) = homing_node::fuzzing::certificate_end(data) {
        assert_eq!(homing_node::fuzzing::certificate_end(&data.repeat(2)), Some(end));
    }
}
