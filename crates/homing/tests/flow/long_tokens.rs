//! A daemon dials an address whose answer leaves no room in its next packet (RUSTSEC-2026-0524).

use std::collections::BTreeSet;
use std::net::UdpSocket;

use homing_testing::WAIT_LIMIT;
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::Side;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::quic::Version;

use crate::support::Home;

/// Everyone knows the key that protects a Retry packet (RFC 9001 §5.8).
const KEY: u128 = 0xbe0c_690b_9f66_575a_1d76_6b54_e368_c84e;
const NONCE: [u8; 12] = [0x46, 0x15, 0x99, 0xd3, 0x5d, 0x63, 0x2b, 0xf2, 0x23, 0x98, 0x25, 0xbb];

/// The server's connection ID, after its length.
const SERVER_ID: [u8; 9] = [8; 9];

/// Answers an Initial packet that has no token yet with a Retry, and with a packet that must be
/// acknowledged (RFC 9000 §17.2).
fn answers(initial: &[u8], token_bytes: usize) -> Option<[Vec<u8>; 2]> {
    let (start, rest) = initial.split_at(5);
    if start[0] & 0xb0 != 0x80 {
        return None;
    }
    let (to, rest) = rest.split_at(1 + usize::from(rest[0]));
    let (from, rest) = rest.split_at(1 + usize::from(rest[0]));
    if rest[0] != 0 {
        return None;
    }
    let names = [&start[1..], from, &SERVER_ID].concat();
    let retry = [&[0xf0], &names[..], &vec![7; token_bytes]].concat();
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &KEY.to_be_bytes()).unwrap());
    let (nonce, covered) = (Nonce::assume_unique_for_key(NONCE), Aad::from([to, &retry].concat()));
    let tag = key.seal_in_place_separate_tag(nonce, covered, &mut []).unwrap();
    Some([[&retry, tag.as_ref()].concat(), ping(&names)])
}

fn ping(names: &[u8]) -> Vec<u8> {
    let suite = TLS13_AES_128_GCM_SHA256.tls13().unwrap().quic_suite().unwrap();
    let keys = suite.keys(&SERVER_ID[1..], Side::Server, Version::V1).local;
    // No token, and a length of 1,217 with the packet number and the tag.
    let mut header = [&[0xc0], names, &[0, 0x44, 0xc1, 0]].concat();
    let mut payload = vec![1; 1_200];
    let tag = keys.packet.encrypt_in_place(0, &header, &mut payload).unwrap();
    let [first, .., number] = &mut header[..] else { unreachable!() };
    keys.header.encrypt_in_place(&payload[3..19], first, std::slice::from_mut(number)).unwrap();
    [&header, &payload, tag.as_ref()].concat()
}

#[test]
fn a_token_that_fills_a_packet_ends_only_its_connection() {
    let mut gone = Home::new();
    gone.start(&["--listen", "127.0.0.1:0"]);
    let ticket = gone.run(&["info", "--ticket"]).stdout.trim().to_owned();
    let address = gone.json(&["info"])["direct"][0].as_str().unwrap().to_owned();
    gone.kill();
    let socket = UdpSocket::bind(&address).unwrap();
    socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    // A ticket is dialled by the main door, and a bare address by a socket that asks for its key.
    for peer in [&ticket, &address] {
        for token_bytes in [1_150, 1_170, 5_000] {
            let mut home = Home::new();
            home.start(&["--listen", "127.0.0.1:0", "--peer", peer]);
            let mut packet = [0; 65_536];
            // Two dials can run at once, so the third shows that the daemon has survived one.
            let (mut connections, mut repeats) = (BTreeSet::new(), 0);
            while connections.len() < 3 {
                let (length, from) = socket.recv_from(&mut packet).expect("the daemon dials");
                let Some(answers) = answers(&packet[..length], token_bytes) else {
                    repeats += 1;
                    assert!(repeats < 20, "a token of {token_bytes} bytes has started a flood");
                    continue;
                };
                for answer in answers {
                    socket.send_to(&answer, from).unwrap();
                }

                // A connection begins with a destination ID of its own, after the ID's length.
                if connections.insert(packet[6..][..usize::from(packet[5])].to_vec()) {
                    repeats = 0;
                }
            }

            home.json(&["status"]);
            home.kill();
            socket.set_nonblocking(true).unwrap();
            while socket.recv(&mut packet).is_ok() {}
            socket.set_nonblocking(false).unwrap();
        }
    }
}
