//! Tests relay verification, discovery, allow-lists and failover.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use homing_core::io::{DialId, DialTarget, Door, Input};
use homing_core::message::Message;
use homing_os::clock;
use homing_relay::RelayAccess;
use homing_transport::{TransportConfig, TransportEvent, Via, WellKnown};
use homing_types::{AgentRecord, IdentityKey, RelayRef, Seq};

use super::support::{Peer, Relay, connect};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_relay_url_is_refused_with_its_cause() {
    let relay = Relay::start().await;
    let wrong = RelayRef { pin: Some([7; 32]), ..relay.known.clone() };
    let unpinned = RelayRef { pin: None, ..relay.known.clone() };
    let plain = RelayRef { url: relay.known.url.replace("https:", "http:"), ..unpinned.clone() };
    for (known, cause) in
        [(wrong, "certificate does not match"), (unpinned, "has no pin"), (plain, "scheme")]
    {
        let config = TransportConfig { relays: vec![known.clone()], ..TransportConfig::default() };
        let mut peer = Peer::start(config).await;
        peer.transport.dial(DialId(1), DialTarget::Relay(known));
        let error = peer.outcome(DialId(1)).await.unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert!(!peer.transport.facts().online);
    }
    assert_eq!(relay.server.counts().accepted, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_behind_a_relay_is_found_by_its_record() {
    let relay = Relay::start().await;
    let mut host = Peer::start(TransportConfig {
        listen: vec!["127.0.0.1:0".parse().unwrap()],
        relays: vec![relay.known.clone()],
        public: true,
        ..TransportConfig::default()
    })
    .await;
    assert_eq!(host.transport.instance(), host.transport.main());
    let mut guest = Peer::private(&[&relay]).await;

    guest.transport.dial(DialId(1), DialTarget::Relay(relay.known.clone()));
    let error = guest.outcome(DialId(1)).await.unwrap_err();
    assert!(error.contains("no homing node behind it"), "{error}");

    let key = IdentityKey::from_seed([5; 32]);
    let wall = clock::wall();
    let mut record =
        AgentRecord::new(key.public(), host.transport.instance(), Seq::default().next(wall), wall);
    record.relays = vec![relay.known.clone()];
    let record = record.sign(&key).unwrap().bytes().to_vec();
    let answer = WellKnown { record, direct: vec![host.socket()] };
    relay.well_known.send_replace(homing_types::cbor::encode(&answer));
    host.online().await;
    let (at_guest, _) =
        connect(&mut guest, &mut host, 2, DialTarget::Relay(relay.known.clone())).await;
    assert_eq!(at_guest.remote, host.transport.instance());
    assert_eq!(at_guest.door, Door::Front);

    // The record is kept for as long as the connection on which the node has spoken.
    relay.well_known.send_replace(Vec::new());
    connect(&mut guest, &mut host, 3, DialTarget::Relay(relay.known.clone())).await;
    relay.server.stop().await;
    guest.facts("losing the relay", |f| !f.online).await;
    guest.transport.dial(DialId(4), DialTarget::Relay(relay.known.clone()));
    let error = guest.outcome(DialId(4)).await.unwrap_err();
    assert!(error.starts_with("Relay"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_with_different_relays_meet_at_the_callees() {
    let (one, two) = (Relay::start().await, Relay::start().await);
    let (mut a, mut b) = (Peer::private(&[&one]).await, Peer::private(&[&two]).await);
    b.online().await;
    let target = b.target(Door::Front, &[&two]);
    let (at_a, _) = connect(&mut a, &mut b, 1, target).await;
    assert_eq!(a.transport.path(at_a.link).unwrap().via, Via::Relay(two.known.clone()));
    assert_eq!(
        a.transport.facts().relays,
        std::slice::from_ref(&one.known),
        "learnt relays are not one's own"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_allow_list_lets_in_its_identities_only() {
    let (member, other) = (IdentityKey::from_seed([1; 32]), IdentityKey::from_seed([2; 32]));
    let list = BTreeSet::from([member.node_id()]);
    let relay = Relay::start_with(RelayAccess::AllowList(list)).await;
    let config = |identity: Option<&IdentityKey>| TransportConfig {
        relays: vec![relay.known.clone()],
        identity: identity.cloned(),
        ..TransportConfig::default()
    };
    let mut inside = Peer::start(config(Some(&member))).await;
    inside.online().await;
    for identity in [Some(&other), None] {
        let mut outside = Peer::start(config(identity)).await;
        let error = outside
            .until("the denial", |e| match e {
                TransportEvent::RelayDown { error, .. } => Some(error),
                _ => None,
            })
            .await;
        assert!(error.contains("denies access"), "{error}");
        assert!(!outside.transport.facts().online);
    }
    assert_eq!(relay.server.counts().clients, 2, "the member's two doors");
    relay.server.set_access(RelayAccess::AllowList(BTreeSet::new()));
    inside.facts("being thrown out", |f| !f.online).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_home_relay_is_left_for_the_other() {
    let (one, two) = (Relay::start().await, Relay::start().await);
    let (mut a, mut b) = (Peer::private(&[&one, &two]).await, Peer::private(&[&one, &two]).await);
    let home = b.online().await.relays[0].clone();
    a.online().await;
    let (dead, left) = if home == one.known { (one, two) } else { (two, one) };

    let start = Instant::now();
    dead.server.stop().await;
    // A single event may report both the failure and the new home relay.
    b.facts("a new home alone", |f| f.online && f.relays == [left.known.clone()]).await;
    eprintln!("re-homed in {:?}", start.elapsed());
    assert!(b.transport.relays().iter().any(|r| r.relay == dead.known && r.error.is_some()));

    // A peer that still lists the dead relay can reach it.
    let target = DialTarget::Endpoint {
        endpoint: b.transport.instance(),
        from: Door::Front,
        relays: vec![dead.known.clone(), left.known.clone()],
        direct: Vec::new(),
    };
    connect(&mut a, &mut b, 1, target).await;
    eprintln!("dialled at the new home after {:?}", start.elapsed());
}

/// Forwards TCP to a relay until frozen; then existing and new connections hang.
async fn freezable(relay: &Relay) -> (RelayRef, tokio::sync::watch::Sender<bool>) {
    let (freeze, frozen) = tokio::sync::watch::channel(false);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let behind = relay.server.addr();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut frozen = frozen.clone();
            tokio::spawn(async move {
                let mut server = tokio::net::TcpStream::connect(behind).await.unwrap();
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
                    _ = frozen.wait_for(|f| *f) => {}
                }
                std::future::pending::<()>().await;
            });
        }
    });
    (RelayRef { url: format!("https://127.0.0.1:{port}/"), ..relay.known.clone() }, freeze)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_outlives_a_relay_that_hangs() {
    let (relay, other) = (Relay::start().await, Relay::start().await);
    let (hanging, freeze) = freezable(&relay).await;
    let config = |relays| TransportConfig { relays, ..TransportConfig::default() };
    let mut a = Peer::start(config(vec![hanging.clone(), other.known.clone()])).await;
    let mut b = Peer::start(config(vec![hanging.clone(), other.known.clone()])).await;
    homing_testing::until_async("four clients", || async { other.server.counts().clients == 4 })
        .await;
    b.online().await;
    let target = DialTarget::Endpoint {
        endpoint: b.transport.instance(),
        from: Door::Front,
        relays: vec![hanging.clone()],
        direct: Vec::new(),
    };
    let (at_a, _) = connect(&mut a, &mut b, 1, target).await;
    freeze.send_replace(true);
    a.transport.send(at_a.link, &Message::Ping(7));
    b.until("the message", |event| match event {
        TransportEvent::Input(Input::Message { message, .. }) => {
            (*message == Message::Ping(7)).then_some(())
        }
        _ => None,
    })
    .await;
    a.facts("a new home", |f| f.online && f.relays == [other.known.clone()]).await;
    assert_eq!(a.transport.path(at_a.link).unwrap().via, Via::Relay(other.known.clone()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_that_returns_is_used_again_at_once() {
    let relay = Relay::start().await;
    let mut peer = Peer::private(&[&relay]).await;
    peer.online().await;
    let relay = relay.restart(Duration::from_secs(3)).await;
    let start = Instant::now();
    peer.facts("losing the relay", |f| !f.online).await;
    peer.online().await;
    eprintln!("back online in {:?}", start.elapsed());
    assert_eq!(relay.server.relay_ref("127.0.0.1"), relay.known);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_relay_is_enough_to_know_that_the_mapping_does_not_vary() {
    let relay = Relay::start().await;
    let mut peer = Peer::private(&[&relay]).await;
    let known = |f: &homing_core::io::EndpointFacts| f.network.mapping_varies.is_some();
    let facts = peer.facts("the mapping", known).await;
    assert_eq!(facts.network.mapping_varies, Some(false));
    assert_eq!(facts.network.udp_v4, Some(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_relays_dials_through_the_relay_of_its_peer() {
    let relay = Relay::start().await;
    let (mut a, mut b) = (Peer::private(&[]).await, Peer::private(&[&relay]).await);
    b.online().await;
    let target = b.target(Door::Front, &[&relay]);
    let (at_a, _) = connect(&mut a, &mut b, 1, target).await;
    assert_eq!(a.transport.path(at_a.link).unwrap().via, Via::Relay(relay.known.clone()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_relay_is_kept_while_it_is_slow_and_turns_new_connections_away() {
    let relay = Relay::start().await;
    let (hanging, freeze) = freezable(&relay).await;
    let behind = hanging.authority();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let relays = vec![RelayRef { url, ..relay.known.clone() }];
    let (refusals, mut refused) = tokio::sync::watch::channel(0_u32);
    let frozen = freeze.subscribe();
    let serving = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            if *frozen.borrow() {
                refusals.send_modify(|count| *count += 1);
                continue;
            }
            let mut server = tokio::net::TcpStream::connect(behind).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    };
    let checking = async {
        let config = TransportConfig { relays: relays.clone(), ..TransportConfig::default() };
        let mut a = Peer::start(config).await;
        let mut b = Peer::private(&[&relay]).await;
        a.online().await;
        b.online().await;
        let endpoint = b.transport.instance();
        let target =
            DialTarget::Endpoint { endpoint, from: Door::Front, relays, direct: Vec::new() };
        let (at_a, _) = connect(&mut a, &mut b, 1, target).await;
        freeze.send_replace(true);
        a.transport.send(at_a.link, &Message::Ping(7));
        refused.wait_for(|count| *count >= 2).await.unwrap();
        let error = a
            .until("the report", |event| match event {
                TransportEvent::RelayDown { error, .. } => Some(error),
                _ => None,
            })
            .await;
        assert!(error.contains("overloaded"), "{error}");
        assert!(a.transport.facts().online);
    };
    tokio::select! {
        () = serving => {}
        () = Box::pin(checking) => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_relay_is_reached_through_a_filter_for_its_name() {
    let relay = Relay::start().await;
    let behind = relay.server.addr();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}/", listener.local_addr().unwrap().port());
    let filter = move |mut client: tokio::net::TcpStream| async move {
        let mut hello = [0; 2_048];
        let length = client.peek(&mut hello).await.unwrap_or(0);
        if String::from_utf8_lossy(&hello[..length]).contains("localhost") {
            let mut server = tokio::net::TcpStream::connect(behind).await.unwrap();
            tokio::io::copy_bidirectional(&mut client, &mut server).await.ok();
        }
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(filter(client));
        }
    });
    let relays = vec![RelayRef { url, ..relay.known.clone() }];
    Peer::start(TransportConfig { relays, ..TransportConfig::default() }).await.online().await;
}
