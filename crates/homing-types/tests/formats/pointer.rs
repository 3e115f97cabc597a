//! Tests for pointers and codes. The NAT lab checks them against iroh's pkarr server.

use homing_types::limits::{NAME_BYTES_MAX, RELAY_URL_BYTES_MAX};
use homing_types::pointer::{PAYLOAD_BYTES_MAX, POINTER_RELAYS_MAX, Pointer, PointerKey};
use homing_types::{InstanceId, RelayRef, ServiceProtocols, UnverifiedRecord};
use proptest::prelude::*;

use crate::formats::arbitrary::{key, plain};

fn pointer(url_bytes: usize, relays: usize) -> Pointer {
    let url = format!("https://{}/", "r".repeat(url_bytes - "https:///".len()));
    let relay = RelayRef { url, pin: Some([1; 32]), quic_port: Some(u16::MAX) };
    Pointer { instance: InstanceId([2; 32]), relays: vec![relay; relays] }
}

#[test]
fn the_example_of_the_specification_holds() {
    let pointer_key = PointerKey::of(&key(3));
    assert_eq!(
        pointer_key.to_string(),
        "homingcode1yizgu6s3plc54bkuu652uduaj6ir55tu2pymx4pl5chmsr7x52lshxg7"
    );
    assert_eq!(pointer_key.label(), "ae3gw615xmn7hbkww674wdwyj6et77uw4xaczhxm7n8c1t9z74mo");
    let relays = vec!["https://relay.example/".parse().unwrap()];
    let payload = Pointer { instance: InstanceId([2; 32]), relays }.sign(&key(3), 1_000_000);
    let start = data_encoding::HEXLOWER.encode(&payload[..16]);
    assert_eq!(start, "02367cb41ed339a02a0d5f271bd09fb5");
}

#[test]
fn the_largest_pointer_fits_a_pkarr_packet() {
    let payload = pointer(RELAY_URL_BYTES_MAX, POINTER_RELAYS_MAX + 1).sign(&key(3), u64::MAX);
    assert!(payload.len() <= PAYLOAD_BYTES_MAX);
    assert!(Pointer::verify(&PointerKey::of(&key(3)), &payload).is_some());
}

#[test]
fn a_record_names_a_pointer_key_only_if_asked_to() {
    for named in [None, Some(PointerKey::of(&key(3)))] {
        let signed =
            plain(&key(3)).sign_with_all(&key(3), 0, &ServiceProtocols::new(), named, &[], &[]);
        let read = UnverifiedRecord::parse(signed.unwrap().bytes()).unwrap();
        assert_eq!(read.verify_signature().unwrap().pointer_key(), named);
    }
}

proptest! {
    #[test]
    fn a_pointer_verifies_only_unchanged_and_under_its_key(
        url_bytes in 10..=RELAY_URL_BYTES_MAX,
        relays in 1..=POINTER_RELAYS_MAX,
        time_us in any::<u64>(),
        index in any::<prop::sample::Index>(),
    ) {
        let own = PointerKey::of(&key(3));
        let pointer = pointer(url_bytes, relays);
        let mut payload = pointer.sign(&key(3), time_us);
        prop_assert_eq!(Pointer::verify(&own, &payload), Some((pointer, time_us)));
        prop_assert_eq!(Pointer::verify(&PointerKey::of(&key(4)), &payload), None);
        let at = index.index(payload.len());
        prop_assert_eq!(Pointer::verify(&own, &payload[..at]), None);
        payload[at] ^= 1;
        prop_assert_eq!(Pointer::verify(&own, &payload), None);
    }

    #[test]
    fn a_code_is_no_name_and_reveals_a_typing_error(
        seed in any::<u8>(),
        index in any::<prop::sample::Index>(),
    ) {
        let own = PointerKey::of(&key(seed));
        let mut code = own.to_string();
        prop_assert!(code.len() > NAME_BYTES_MAX);
        prop_assert_eq!(code.parse::<PointerKey>(), Ok(own));
        let at = index.index(code.len());
        prop_assert!(code[..at].parse::<PointerKey>().is_err());
        let other = if code[at..].starts_with('a') { "b" } else { "a" };
        code.replace_range(at..=at, other);
        prop_assert!(code.parse::<PointerKey>().is_err());
    }
}
