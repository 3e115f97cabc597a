//! The mesh messages from outside: bytes pinned in `spec/vectors/mesh.json`, round trip, perturbation.

use std::net::SocketAddr;

use homing_core::Message;
use homing_core::introductions::{IntroductionMessage, Request, Step, Welcome};
use homing_core::key_checks::KeyMessage;
use homing_core::message::{
    ByeReason, Candidates, EchoReply, EndpointProof, Hello, LookupKey, LookupRequest,
    LookupResponse, MESH_VERSION, Network, Refusal, Socket, TrustSync,
};
use homing_core::ports::wire::{ForwarderReady, Ipv4Endpoint, Offer, PortMessage, Ready};
use homing_types::cbor::{self, CborError};
use homing_types::limits::{MESSAGE_BYTES_MAX, RECORD_BYTES_MAX, RECORDS_PER_MESSAGE_MAX};
use homing_types::sign1::{self, Domain};
use homing_types::{AgentRecord, IdentityKey, InstanceId, NodeId, Seq, Wall};
use proptest::prelude::*;
use serde_json::json;

use super::vectors_file::{compare, kind};

const ISSUED: Wall = Wall(1_795_230_000_000);

fn key() -> IdentityKey {
    IdentityKey::from_seed([1; 32])
}

fn record() -> Vec<u8> {
    let record = AgentRecord::new(key().public(), InstanceId([0x11; 32]), Seq(ISSUED.0), ISSUED);
    record.sign(&key()).expect("signs").bytes().to_vec()
}

fn proof() -> Vec<u8> {
    let proof =
        EndpointProof { instance: InstanceId([0x11; 32]), endpoint: InstanceId([0x22; 32]) };
    sign1::sign(&key(), Domain::EndpointProof, &cbor::encode(&proof))
}

fn sockets() -> Vec<SocketAddr> {
    ["192.0.2.1:4433", "[2001:db8::1]:4433"].map(|s| s.parse().expect("a socket")).into()
}

fn hello(proof: Option<Vec<u8>>) -> Message {
    let software = Some("homing 0.1.0".into());
    Message::Hello(Hello {
        version: MESH_VERSION,
        record: record(),
        proof,
        public: Some(true),
        software,
        dht: Some(true),
        brief: Some(true),
        leaf: None,
        pace: None,
        seen: None,
    })
}

fn dht_ping() -> homing_dht::wire::WireMessage {
    homing_dht::Message { id: 7, server: true, body: homing_dht::Body::Ping }
}

/// Lists every message kind, with each optional field both present and absent.
fn messages() -> Vec<(&'static str, Message)> {
    let ask = |key| Message::Ask(LookupRequest { id: 7, key, delegated: None });
    let candidates = Candidates {
        endpoint: InstanceId([0x22; 32]),
        proof: Some(proof()),
        direct: sockets(),
        relays: vec!["https://relay.example/#quic=7000".parse().expect("a relay")],
        network: Network { udp_v4: Some(true), udp_v6: Some(false), mapping_varies: None },
        port_prediction: None,
    };
    let bare = Hello {
        version: MESH_VERSION,
        record: record(),
        proof: None,
        public: None,
        software: None,
        dht: None,
        brief: None,
        leaf: None,
        pace: None,
        seen: None,
    };
    let request = Request {
        fleet: homing_types::fleet::FleetId(IdentityKey::from_seed([2; 32]).public()),
        digest: homing_types::fleet::NoticeId::of(&[]),
        endpoint: InstanceId([0x22; 32]),
        proof: Some(proof()),
        known: Seq(7),
        record: None,
    };
    let welcome = Welcome {
        caller: InstanceId([0x55; 32]),
        instance: InstanceId([0x11; 32]),
        hello: Hello { record: Vec::new(), proof: Some(proof()), ..bare.clone() },
        candidates: Candidates { proof: None, ..candidates.clone() },
    };
    let member = NodeId([0x33; 32]);
    let to = |step| Message::Introduction(IntroductionMessage::To(member, step).encode());
    let from = |step| Message::Introduction(IntroductionMessage::From(member, step).encode());
    let refused = Some(Refusal::ScopeDenied);
    let down = vec!["web".parse().expect("a service")];
    let availability = homing_core::io::Availability { draining: true, down };
    let draining = homing_core::availability::AvailabilityMessage { version: 2, availability };
    let port = |word: PortMessage| Message::Port(word.encode());
    let place = Ipv4Endpoint { ip: [203, 0, 113, 7], port: 41_641 };
    let plain = bare.clone();
    vec![
        ("hello", Message::Hello(bare)),
        ("hello with everything", hello(Some(proof()))),
        ("records", Message::Records(vec![record().into()])),
        ("ask for a node ID", ask(LookupKey::NodeId(NodeId([0x33; 32])))),
        ("ask for an address", ask(LookupKey::Address([0x33; 15]))),
        ("ask for a name", ask(LookupKey::Name("planner".parse().expect("a name")))),
        (
            "ask: errand",
            Message::Ask(LookupRequest {
                id: 7,
                key: LookupKey::NodeId(NodeId([0x33; 32])),
                delegated: Some(true),
            }),
        ),
        ("answer", Message::Answer(LookupResponse { id: 7, records: vec![record().into()] })),
        ("answer: not here", Message::Answer(LookupResponse { id: 7, records: vec![] })),
        ("watch", Message::Watch(vec![NodeId([0x33; 32])])),
        ("trust", Message::Trust(TrustSync { mine: Some(vec![0xaa]), yours: Some(vec![0xbb]) })),
        ("trust: nothing held", Message::Trust(TrustSync { mine: None, yours: None })),
        ("candidates", Message::Candidates(candidates.clone())),
        (
            "candidates: port prediction",
            Message::Candidates(Candidates { port_prediction: Some(true), ..candidates }),
        ),
        ("ping", Message::Ping(1)),
        ("pong", Message::Pong(u64::MAX)),
        ("pace", Message::Pace(7_800)),
        ("hello: seen", Message::Hello(Hello { seen: Some(Socket(sockets()[0])), ..plain })),
        (
            "dial back",
            Message::DialBack(Socket(([192, 0, 2, 1], 4_433).into()), InstanceId([7; 32])),
        ),
        ("moved", Message::Moved),
        ("reached", Message::Reached(Socket(sockets()[0]))),
        ("echo", Message::Echo(500)),
        ("echo reply", Message::EchoReply(EchoReply { token: 500, refused: None })),
        ("echo reply: refused", Message::EchoReply(EchoReply { token: 500, refused })),
        ("bye", Message::Bye(ByeReason::Superseded)),
        ("dht: ping", Message::Dht(homing_dht::wire::encode(&dht_ping()))),
        (
            "port: offer",
            port(PortMessage::Offer(Offer { attempt: 7, secret: [0x44; 32], at: place })),
        ),
        ("port: ready", port(PortMessage::Ready(Ready { attempt: 7, ip: place.ip }))),
        ("availability", Message::Availability(draining.encode())),
        (
            "keys: query",
            Message::Keys(
                KeyMessage::Query(vec![(NodeId([0x33; 32]), homing_types::Generation(7))]).encode(),
            ),
        ),
        (
            "keys: reply",
            Message::Keys(
                KeyMessage::Reply {
                    peers: vec![NodeId([0x33; 32])],
                    records: vec![vec![0xaa].into()],
                }
                .encode(),
            ),
        ),
        ("port: no", port(PortMessage::No(7))),
        ("port: through", port(PortMessage::Through(ForwarderReady { attempt: 7, entry: place }))),
        ("introduction: request", to(Step::Request(request))),
        ("introduction: queued", from(Step::Queued)),
        ("introduction: welcome", from(welcome.sign(&key()))),
        ("introduction: declined", from(Step::Declined)),
        ("introduction: withdrawn", from(Step::Withdrawn)),
    ]
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[test]
fn the_bytes_are_pinned() {
    let valid: Vec<_> = messages()
        .into_iter()
        .map(|(name, message)| {
            let bytes = message.encode();
            let length = u32::try_from(bytes.len()).expect("at most 64 KiB").to_be_bytes();
            json!({ "name": name, "message": hex(&bytes), "frame": hex(&[&length, &bytes[..]].concat()) })
        })
        .collect();
    let invalid = [
        ("empty", vec![]),
        ("unknown index", vec![0x82, 0x18, 0x63, 0x80]),
        ("index not shortest", vec![0x82, 0x18, 0x08, 0x81, 0x01]),
        ("ping without a token", vec![0x82, 0x08, 0x80]),
        ("bye for an unknown reason", vec![0x82, 0x0c, 0x81, 0x18, 0x63]),
        ("trailing byte", [Message::Ping(1).encode(), vec![0]].concat()),
        ("over 64 KiB", vec![0; MESSAGE_BYTES_MAX + 1]),
    ];
    let invalid = invalid.map(|(name, bytes)| {
        let error = Message::decode(&bytes).expect_err(name);
        let shown =
            if bytes.len() > 100 { format!("{} zero bytes", bytes.len()) } else { hex(&bytes) };
        json!({ "name": name, "message": shown, "error": kind(&error) })
    });
    compare(
        "mesh.json",
        &json!({
            "schema": "homing.vectors/v1", "about": "spec/04-mesh.md", "valid": valid, "invalid": invalid,
            "endpoint_proof": {
                "secret_key": hex(&[1; 32]), "instance": hex(&[0x11; 32]), "endpoint": hex(&[0x22; 32]),
                "bytes": hex(&proof()),
            },
        }),
    );
}

#[test]
fn every_message_reads_back() {
    for (name, message) in messages() {
        assert_eq!(Message::decode(&message.encode()), Ok(message), "{name}");
    }
}

#[test]
fn a_full_load_of_records_fits_into_one_message() {
    let full = Message::Records(vec![vec![0; RECORD_BYTES_MAX].into(); RECORDS_PER_MESSAGE_MAX]);
    assert_eq!(Message::decode(&full.encode()), Ok(full));
}

#[test]
fn a_message_that_announces_more_than_it_brings_is_refused() {
    // Records, an array of 2^32 - 1 byte strings: refused before anything is reserved for them.
    let bytes = [0x82, 0x02, 0x81, 0x9a, 0xff, 0xff, 0xff, 0xff];
    assert_eq!(Message::decode(&bytes), Err(CborError::Truncated));
}

proptest! {
    #[test]
    fn perturbed_messages_never_panic(
        which in any::<prop::sample::Index>(),
        at in any::<prop::sample::Index>(),
        with in any::<u8>(),
        cut in any::<bool>(),
    ) {
        let all = messages();
        let mut bytes = which.get(&all).1.encode();
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at) } else { bytes[at] = with }
        if let Ok(message) = Message::decode(&bytes) {
            prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
        }
    }

    #[test]
    fn any_bytes_end_in_a_verdict(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = Message::decode(&bytes);
    }
}

#[test]
fn fleet_messages_match_their_vectors() {
    use homing_core::fleets::wire::{
        Addresses, Census, Edition, Exchange, Fellow, Fingerprint, FleetHello, FleetMessage,
        Listing, StandIns, Summary,
    };
    use homing_types::fleet::{FleetId, NoticeId};

    let (fleet, digest, member) = (FleetId(key().public()), NoticeId([7; 16]), key().node_id());
    let opaque = || vec![0xd2].into();
    let fleets = vec![Summary {
        fleet,
        name: "research".parse().unwrap(),
        digest,
        administers: None,
        looks_after: None,
        key_proof: None,
    }];
    let listing = Listing {
        member,
        membership: opaque(),
        record: None,
        holds_name: true,
        left: false,
        presence: Default::default(),
        pending: None,
        seniority: None,
        departure: None,
        confirmation: None,
        addresses: None,
    };
    let reported =
        Listing { left: true, seniority: Some(5), departure: Some(opaque()), ..listing.clone() };
    let mut draining = listing.clone();
    draining.presence.online = true;
    draining.presence.draining = Some(true);
    draining.presence.down = Some(vec!["web".parse().unwrap()]);
    let copy = Listing { confirmation: Some(opaque()), ..listing.clone() };
    let edition =
        Edition { member, from: homing_types::Wall(2), signed: homing_types::Wall(1), left: false };
    let census = Census { at: homing_types::Wall(2), members: 3 };
    let addresses = Addresses {
        direct: vec![([192, 0, 2, 1], 4433).into()],
        since: census.at,
        is_open: Some(true),
    };
    let addressed = Listing { addresses: Some(addresses.clone()), ..listing.clone() };
    let stand_ins = StandIns { at: census.at, members: vec![member], crowd: 400 };
    let worker = || "worker".parse().unwrap();
    let about = |exchange| FleetMessage::About(fleet, exchange);
    let valid = [
        (
            "greeting",
            FleetMessage::FleetHello(FleetHello {
                fleets,
                memberships: vec![opaque()],
                reply: true,
            }),
        ),
        ("have", about(Exchange::Have { ids: vec![digest], reply: true })),
        ("notices", about(Exchange::Notices { notices: vec![opaque()], digest })),
        ("find", about(Exchange::Find(1, LookupKey::NodeId(member)))),
        ("list", about(Exchange::List(2, member))),
        ("members", about(Exchange::Members(2, vec![listing.clone()]))),
        ("holder", about(Exchange::Holder(Box::new(listing.clone())))),
        ("apply", about(Exchange::Apply(opaque()))),
        ("certificate", about(Exchange::Certificate(opaque()))),
        ("used_up", about(Exchange::UsedUp)),
        ("leave", about(Exchange::Leave)),
        ("unconfirmed", about(Exchange::Unconfirmed(vec![opaque()]))),
        ("confirm", about(Exchange::Confirm(vec![opaque()]))),
        ("report", about(Exchange::Report(1, vec![reported]))),
        ("received", about(Exchange::Received(8))),
        ("resend", about(Exchange::Resend)),
        ("departure", about(Exchange::Departure(opaque()))),
        ("tagged", about(Exchange::Tagged(3, "worker".parse().unwrap(), member))),
        ("changed", about(Exchange::Changed(vec![draining]))),
        ("unwatch", about(Exchange::Unwatch("worker".parse().unwrap()))),
        ("suspect", about(Exchange::Suspect(member))),
        ("offer", about(Exchange::Offer(vec![edition]))),
        ("want", about(Exchange::Want(vec![member], Some(member)))),
        ("copies", about(Exchange::Copies(vec![copy]))),
        ("transfer", about(Exchange::Transfer(opaque()))),
        ("census", about(Exchange::Census(Some(census)))),
        ("recollection", about(Exchange::Recollection(true, Some(census)))),
        ("addresses", about(Exchange::Addresses(addresses.clone()))),
        (
            "fellows",
            about(Exchange::Fellows(vec![Fellow { member, membership: opaque(), addresses }])),
        ),
        ("stand_ins", about(Exchange::StandIns(stand_ins))),
        ("roster", about(Exchange::Roster(vec![addressed]))),
        ("resume", about(Exchange::Resume(worker(), vec![Fingerprint(1, 2)]))),
        ("gone", about(Exchange::Gone(worker(), vec![1]))),
    ]
    .map(|(name, message)| {
        let bytes = message.encode();
        assert_eq!(FleetMessage::decode(&bytes), Ok(message));
        json!({"name": name, "bytes": data_encoding::HEXLOWER.encode(&bytes)})
    });
    let long = about(Exchange::Members(2, vec![listing; 17])).encode();
    let (bytes, error) =
        (data_encoding::HEXLOWER.encode(&long), kind(&FleetMessage::decode(&long).unwrap_err()));
    let invalid = [json!({"name": "17 members", "bytes": bytes, "error": error})];
    // Serde has no arrays of this length.
    let valid = valid.as_slice();
    compare(
        "fleet-messages.json",
        &json!({"schema": "homing.vectors/v1", "about": "spec/20-fleets.md", "valid": valid, "invalid": invalid}),
    );
}
