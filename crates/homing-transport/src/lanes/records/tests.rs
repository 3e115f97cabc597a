//! Compares the record layer with other implementations.
//!
//! A lane's records have another head than those of TLS, and its keys have other labels. So the
//! protection is given the heads and keys of TLS, and compared with `rustls` and RFC 8448. Whole
//! records are compared with the spec's, which OpenSSL computed through Python's `cryptography`.

use data_encoding::HEXLOWER;
use ring::aead::UnboundKey;
use rustls::crypto::cipher::{InboundOpaqueMessage, OutboundPlainMessage, make_tls13_aad};
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;
use rustls::internal::{derive_traffic_iv, derive_traffic_key};
use rustls::{ContentType, ProtocolVersion};
use sha2::{Digest, Sha256};

use super::*;

const SECRET: [u8; 32] = [1; 32];
const DATA: ContentType = ContentType::ApplicationData;
/// RFC 8446 §5.1.
const TLS_RECORD_BYTES_MAX: usize = 1 << 14;

#[test]
fn rustls_and_a_lane_open_each_others_records() {
    let suite = TLS13_AES_128_GCM_SHA256.tls13().unwrap();
    let expander = suite.hkdf_provider.expander_for_okm(&OkmBlock::new(&SECRET));
    let key = || derive_traffic_key(&*expander, suite.aead_alg);
    let iv = || derive_traffic_iv(&*expander);
    let mut encrypter = suite.aead_alg.encrypter(key(), iv());
    let mut decrypter = suite.aead_alg.decrypter(key(), iv());
    let ours = protection(key().as_ref(), iv().as_ref());
    // Every bit of the record number must reach its place in the nonce.
    for number in (0..64).map(|bit| 1 << bit).chain([0, u64::MAX]) {
        for size in [1, 15, 16, 17, TLS_RECORD_BYTES_MAX] {
            let text = vec![size as u8; size];
            let version = ProtocolVersion::TLSv1_2;
            let plain = OutboundPlainMessage { typ: DATA, version, payload: text[..].into() };
            let theirs = encrypter.encrypt(plain, number).unwrap().encode();
            assert_eq!(open_tls(&ours, number, &theirs), Ok((DATA, text.clone())));
            assert_eq!(open_tls(&ours, number ^ 1, &theirs), Err(Invalid));

            let mut record = seal_tls(&ours, number, DATA, &text);
            assert_eq!(record, theirs, "record {number} of {size} bytes");
            let sealed = InboundOpaqueMessage::new(DATA, version, &mut record[5..]);
            assert_eq!(decrypter.decrypt(sealed, number).unwrap().payload, text);
        }
    }
}

/// The application data and the alerts of §3.
#[test]
fn the_records_of_rfc_8448_are_reproduced() {
    let side = |key, iv| protection(&hex(key), &hex(iv));
    let client = side("17422dda596ed5d9acd890e3c63f5051", "5b78923dee08579033e523d9");
    let server = side("9f02283b6c9c07efc26bb9f2ac92e356", "cf782b88dd83549aadf1e984");
    let data = (DATA, (0..50).collect());
    let alert = (ContentType::Alert, vec![1, 0]);
    let request = "1703030043a23f7054b62c94d0affafe8228ba55cbefacea42f914aa66bcab3f2b9819a8\
                   a5b46b395bd54a9a20441e2b62974e1f5a6292a2977014bd1e3deae63aeebb21694915e4";
    let response = "17030300432e937e11ef4ac740e538ad36005fc4a46932fc3225d05f82aa1b36e30efaf9\
                    7d90e6dffc602dcb501a59a8fcc49c4bf2e5f0a21c0047c2abf332540dd032e167c2955d";
    for (side, number, content, record) in [
        (&client, 0, &data, request),
        (&client, 1, &alert, "1703030013c9872760655666b74d7ff1153efd6db6d0b0e3"),
        (&server, 1, &data, response),
        (&server, 2, &alert, "1703030013b58fd67166ebf599d24720cfbe7efa7a8864a9"),
    ] {
        assert_eq!(seal_tls(side, number, content.0, &content.1), hex(record));
        assert_eq!(open_tls(side, number, &hex(record)).as_ref(), Ok(content));
    }
}

#[test]
fn both_ends_change_keys_where_the_spec_does() {
    for change in [1 << 18, 1 << 32] {
        let mut sealer = cipher_at(change - 1);
        let mut opener = cipher_at(change - 1);
        for number in [change - 1, change] {
            let record = example(&format!("`hello` as record {number}"));
            assert_eq!(sealer.seal("hello".into()).parts().concat(), record);
            assert_eq!(opener.open(record[..].into()), Ok("hello".into()));
        }
    }
}

#[test]
fn the_largest_record_is_that_of_the_spec() {
    let record = Cipher::new(&SECRET).seal(BytesMut::zeroed(RECORD_BYTES_MAX)).parts().concat();
    assert_eq!(Sha256::digest(&record)[..], example("SHA-256 of 262,144 zeros as record 0"));
    assert_eq!(Record::size_of(&record), Ok(Some(record.len())));
    for length in [0, RECORD_BYTES_MAX as u32 + 1] {
        assert_eq!(Record::size_of(&length.to_be_bytes()), Err(Invalid));
    }
}

/// RFC 8446 §5.5 allows 2^24.5 full records, and `rustls` rounds that down. What counts is the
/// number of blocks, since a lane's records are larger.
#[test]
fn a_key_protects_fewer_blocks_than_rustls_allows() {
    let tls_records = TLS13_AES_128_GCM_SHA256.tls13().unwrap().common.confidentiality_limit;
    let blocks = |records: u64, bytes: usize| records * (bytes as u64 / 16 + 1);
    assert!(blocks(RECORDS_PER_KEY, RECORD_BYTES_MAX) < blocks(tls_records, TLS_RECORD_BYTES_MAX));
}

#[test]
#[should_panic = "2^64 records"]
fn the_record_number_never_wraps() {
    cipher_at(u64::MAX).seal("hello".into());
}

#[test]
fn a_change_of_any_bit_is_refused() {
    let record = example("`hello` as record 0");
    let mut opener = Cipher::new(&SECRET);
    for bit in 0..8 * record.len() {
        let mut changed = BytesMut::from(&record[..]);
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(opener.open(changed), Err(Invalid), "bit {bit}");
    }
    assert_eq!(opener.open(record[..].into()), Ok("hello".into()));
}

fn hex(text: &str) -> Vec<u8> {
    HEXLOWER.decode(text.as_bytes()).unwrap()
}

/// Returns the bytes in a row of the spec's table.
fn example(name: &str) -> Vec<u8> {
    let spec = include_str!("../../../../../spec/27-lanes.md");
    let (_, rest) = spec.split_once(&format!("| {name} | `")).unwrap();
    hex(rest.split('`').next().unwrap())
}

fn cipher_at(number: u64) -> Cipher {
    let mut cipher = Cipher::new(&SECRET);
    cipher.next = number;
    cipher.protection.key = key_of(&cipher.secret, number / RECORDS_PER_KEY);
    cipher
}

fn protection(key: &[u8], iv: &[u8]) -> Protection {
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, key).unwrap());
    Protection { key, iv: iv.try_into().unwrap() }
}

/// Builds a `TLSCiphertext` (RFC 8446 §5.2).
fn seal_tls(ours: &Protection, number: u64, kind: ContentType, text: &[u8]) -> Vec<u8> {
    let mut body = [text, &[u8::from(kind)]].concat();
    let head = make_tls13_aad(body.len() + TAG_BYTES);
    let tag = ours.seal(number, &head, &mut body);
    [&head[..], &body, &tag].concat()
}

fn open_tls(
    ours: &Protection,
    number: u64,
    record: &[u8],
) -> Result<(ContentType, Vec<u8>), Invalid> {
    let (head, sealed) = record.split_at(5);
    let body = ours.open(number, head, sealed.into())?;
    let (kind, text) = body.split_last().unwrap();
    Ok((ContentType::from(*kind), text.to_vec()))
}
