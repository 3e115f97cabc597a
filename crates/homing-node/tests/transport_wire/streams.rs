//! Tests application streams at the transport level.

use std::assert_matches;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use homing_api::streams::Protocol;
use homing_core::io::{DialId, Door, Input, LinkId};
use homing_core::message::{ByeReason, Message, Refusal};
use homing_transport::stream::Header;
use homing_transport::{ALPN_STREAM, IncomingStream, OpenedStream, StreamError, TransportEvent};
use homing_types::InstanceId;
use iroh::endpoint::presets;
use tokio::time::timeout;

use super::support::{Peer, Relay};

fn header(service: &str) -> Header {
    Header::new(service.parse().unwrap(), false)
}

async fn incoming(peer: &mut Peer) -> IncomingStream {
    let stream = |e| if let TransportEvent::Stream(s) = e { Some(s) } else { None };
    peer.until("a stream", stream).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_opened_refused_and_severed() {
    let relay = Relay::start().await;
    let (a, mut b) = (Peer::private(&[&relay]).await, Peer::private(&[&relay]).await);
    let target = b.target(Door::Main, &[]);

    // Not admitted: no stream reaches the shell, even over UDP.
    let error = a.transport.open_stream(&target, header("mcp")).await.unwrap_err();
    assert_matches!(&error, StreamError::Broken(e) if e.contains("not admitted"));

    b.admit(a.transport.main());
    let host = tokio::spawn(async move {
        let stream = incoming(&mut b).await;
        assert_eq!(stream.service.as_str(), "mcp");
        let OpenedStream { mut send, mut recv, .. } = stream.accept(Protocol::Http).await.unwrap();
        let asked = recv.read_to_end(64).await.unwrap();
        send.write_all(&asked).await.unwrap();
        send.finish().unwrap();
        incoming(&mut b).await.refuse(Refusal::ScopeDenied);
        drop(incoming(&mut b).await);
        let OpenedStream { send, recv, .. } =
            incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap();
        (b, send, recv)
    });
    let start = Instant::now();
    let opened = a.transport.open_stream(&target, header("mcp")).await.unwrap();
    assert_eq!(opened.protocol, Protocol::Http);
    let (mut send, mut recv) = (opened.send, opened.recv);
    eprintln!("first stream open in {:?}", start.elapsed());
    send.write_all(b"hello").await.unwrap();
    send.finish().unwrap();
    assert_eq!(recv.read_to_end(64).await.unwrap(), b"hello");

    let start = Instant::now();
    let error = a.transport.open_stream(&target, header("ssh")).await.unwrap_err();
    assert_eq!(error, StreamError::Refused(Refusal::ScopeDenied));
    eprintln!("next stream on the pooled connection answered in {:?}", start.elapsed());
    let error = a.transport.open_stream(&target, header("x")).await.unwrap_err();
    assert_eq!(error, StreamError::Refused(Refusal::NoSuchService));

    let opened = a.transport.open_stream(&target, header("mcp")).await.unwrap();
    assert_eq!(opened.protocol, Protocol::Bytes);
    let mut recv = opened.recv;
    let (b, mut host_send, _host_recv) = host.await.unwrap();
    b.transport.expel(a.transport.main());
    let written = host_send.write(b"x").now_or_never();
    assert_matches!(written, Some(Err(_)), "the stream outlived the call: {written:?}");
    recv.read_to_end(64).await.unwrap_err();
    let again = a.transport.open_stream(&target, header("mcp")).await.unwrap_err();
    assert_matches!(again, StreamError::Broken(_));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_given_up_before_its_answer_is_reset() {
    let (a, mut b) = (Peer::private(&[]).await, Peer::private(&[]).await);
    let target = b.target(Door::Main, &[]);
    b.admit(a.transport.main());
    let mut opening = Box::pin(a.transport.open_stream(&target, header("mcp")));
    let asked = tokio::select! {
        opened = &mut opening => panic!("it ended without an answer: {opened:?}"),
        asked = incoming(&mut b) => asked,
    };
    let mut accepted = asked.accept(Protocol::Bytes).await.unwrap();
    drop(opening);
    accepted.recv.read_to_end(64).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_pooled_connection_is_replaced() {
    let (a, mut b) = (Peer::private(&[]).await, Peer::private(&[]).await);
    let target = b.target(Door::Main, &[]);
    b.admit(a.transport.main());
    for round in 0..2 {
        let (transport, target) = (a.transport.clone(), target.clone());
        let opened =
            tokio::spawn(async move { transport.open_stream(&target, header("mcp")).await });
        incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap();
        opened.await.unwrap().unwrap();
        if round == 0 {
            b.transport.sever(&[a.transport.main()]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_answer_costs_one_stream_and_no_other() {
    let (a, mut b) = (Peer::private(&[]).await, Peer::private(&[]).await);
    let target = b.target(Door::Main, &[]);
    b.admit(a.transport.main());
    let (transport, there) = (a.transport.clone(), target.clone());
    let first = tokio::spawn(async move { transport.open_stream(&there, header("mcp")).await });
    let mut host = incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap();
    let mut first = first.await.unwrap().unwrap();

    let (transport, there) = (a.transport.clone(), target.clone());
    let second = tokio::spawn(async move { transport.open_stream(&there, header("mcp")).await });
    let unanswered = incoming(&mut b).await;
    let late = second.await.unwrap().unwrap_err();
    assert_matches!(late, StreamError::Broken(_));
    drop(unanswered);

    host.send.write_all(b"still here").await.unwrap();
    let mut heard = [0; 10];
    first.recv.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"still here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_patient_caller_waits_for_a_host_that_is_only_slow() {
    let a = Peer::private(&[]).await;
    let mut b = Peer::private(&[]).await;
    let target = b.target(Door::Main, &[]);
    b.admit(a.transport.main());
    let patient = a.transport.open_stream_within(&target, header("mcp"), None, Duration::MAX);
    let (opened, _accepted) = tokio::join!(patient, async {
        let held = incoming(&mut b).await;
        // A later caller without patience gives up meanwhile.
        a.transport.open_stream(&target, header("ssh")).await.unwrap_err();
        held.accept(Protocol::Http).await.unwrap()
    });
    assert_eq!(opened.unwrap().0.protocol, Protocol::Http);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_find_the_usual_packet_size_with_one_probe() {
    let a = Peer::private(&[]).await;
    let mut b = Peer::private(&[]).await;
    let target = b.target(Door::Main, &[]);
    b.admit(a.transport.main());
    let (opened, accepted) = tokio::join!(a.transport.open_stream(&target, header("mcp")), async {
        incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap()
    });
    for stream in &[opened.unwrap(), accepted] {
        let stats = || stream.connection.paths().iter().next().unwrap().stats();
        homing_testing::until_async("full packets", || async { stats().current_mtu == 1_452 })
            .await;
        assert_eq!(stats().sent_plpmtud_probes - stats().lost_plpmtud_probes, 1);
    }
}

/// Streams that never send a header time out without affecting other peers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_half_open_streams_keep_nobody_out() {
    const HALF_OPEN: usize = 10_000;
    let (a, mut b) = (Peer::private(&[]).await, Peer::private(&[]).await);
    let crowd = iroh::Endpoint::builder(presets::Minimal)
        .relay_mode(iroh::RelayMode::Disabled)
        .bind()
        .await
        .unwrap();
    b.admit(a.transport.main());
    b.admit(InstanceId(*crowd.id().as_bytes()));
    let id = iroh::EndpointId::from_bytes(&b.transport.main().0).unwrap();
    let there = iroh::EndpointAddr::new(id).with_ip_addr(b.socket());
    let connection = crowd.connect(there, ALPN_STREAM).await.unwrap();
    let opening = connection.clone();
    let opened = tokio::spawn(async move {
        let mut thrown_out = tokio::task::JoinSet::new();
        for _ in 0..HALF_OPEN {
            let (mut send, mut recv) = opening.open_bi().await.unwrap();
            thrown_out.spawn(async move {
                send.write_all(&[0, 0]).await.unwrap();
                recv.read_to_end(1).await.unwrap_err();
                send.reset(0_u32.into()).ok();
            });
        }
        thrown_out.join_all().await.len()
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!opened.is_finished(), "they had no time for a header");
    let target = b.target(Door::Main, &[]);
    let asking = a.transport.open_stream(&target, header("mcp"));
    let (asked, _) = tokio::join!(asking, async {
        incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap()
    });
    asked.unwrap();
    // Each has five seconds to send a header.
    let thrown_out = timeout(Duration::from_secs(180), opened).await.unwrap().unwrap();
    assert_eq!(thrown_out, HALF_OPEN);
    assert!(connection.close_reason().is_none());
}

/// Connections beyond the limit are refused, and existing ones keep working.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_has_few_connections() {
    let mut b = Peer::private(&[]).await;
    let crowd = iroh::Endpoint::builder(presets::Minimal)
        .relay_mode(iroh::RelayMode::Disabled)
        .bind()
        .await
        .unwrap();
    b.admit(InstanceId(*crowd.id().as_bytes()));
    let id = iroh::EndpointId::from_bytes(&b.transport.main().0).unwrap();
    let there = iroh::EndpointAddr::new(id).with_ip_addr(b.socket());
    let mut held = Vec::new();
    for _ in 0..12 {
        held.push(crowd.connect(there.clone(), ALPN_STREAM).await.unwrap());
    }
    let open = || held.iter().filter(|c| c.close_reason().is_none()).count();
    homing_testing::until_async("the excess is closed", || async { open() <= 8 }).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(open(), 8);
    let (mut send, _recv) = held[0].open_bi().await.unwrap();
    let asked = homing_types::cbor::encode(&header("mcp"));
    send.write_all(&u32::try_from(asked.len()).unwrap().to_be_bytes()).await.unwrap();
    send.write_all(&asked).await.unwrap();
    assert_eq!(incoming(&mut b).await.service.as_str(), "mcp");
}

/// Dials a link that streams may share, and returns its ID at the dialler.
async fn shared_link(a: &mut Peer, b: &mut Peer) -> LinkId {
    a.transport.dial_for_streams(DialId(1), b.target(Door::Main, &[]));
    let link = a.link_up().await.link;
    a.transport.send(link, &Message::Ping(1));
    assert_eq!(b.message().await, Message::Ping(1));
    link
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_share_a_links_connection_crowd_it_and_outlive_it() {
    let mut a = Peer::private(&[]).await;
    let mut b = Peer::private(&[]).await;
    let link = shared_link(&mut a, &mut b).await;
    b.admit(a.transport.main());
    let target = b.target(Door::Main, &[]);
    let mut streams = Vec::new();
    for number in 1..=8 {
        let (opened, accepted) =
            tokio::join!(a.transport.open_stream(&target, header("mcp")), async {
                incoming(&mut b).await.accept(Protocol::Bytes).await.unwrap()
            });
        assert_eq!(accepted.send.id().index(), number, "the link is stream 0");
        streams.push((opened.unwrap(), accepted));
    }
    a.input("a crowded link", |it| matches!(it, Input::LinkCrowded { .. }).then_some(())).await;
    a.transport.close_link(link, ByeReason::Duplicate);
    for peer in [&mut a, &mut b] {
        peer.input("the link's end", |it| matches!(it, Input::LinkDown { .. }).then_some(())).await;
    }
    let (opened, accepted) = &mut streams[0];
    accepted.send.write_all(b"x").await.unwrap();
    opened.recv.read_exact(&mut [0]).await.unwrap();
    b.transport.expel(a.transport.main());
    opened.recv.read_to_end(64).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_gives_a_stranger_no_stream() {
    let mut a = Peer::private(&[]).await;
    let mut b = Peer::private(&[]).await;
    shared_link(&mut a, &mut b).await;
    let target = b.target(Door::Main, &[]);
    let error = a.transport.open_stream(&target, header("mcp")).await.unwrap_err();
    assert_matches!(&error, StreamError::Broken(e) if e.contains("not admitted"));
}

async fn open_pair(a: &Peer, b: &mut Peer) -> (OpenedStream, OpenedStream) {
    b.admit(a.transport.main());
    let target = b.target(Door::Main, &[]);
    let (opened, accepted) = tokio::join!(a.transport.open_stream(&target, header("mcp")), async {
        incoming(b).await.accept(Protocol::Bytes).await.unwrap()
    });
    (opened.unwrap(), accepted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_without_a_link_lasts_only_as_long_as_its_streams() {
    let staying = Peer::private(&[]).await;
    let leaving = Peer::private(&[]).await;
    let mut host = Peer::private(&[]).await;
    let (mut kept, mut served) = open_pair(&staying, &mut host).await;
    let (mut opened, mut accepted) = open_pair(&leaving, &mut host).await;
    opened.send.write_all(b"last").await.unwrap();
    drop(opened);
    timeout(Duration::from_secs(120), accepted.connection.closed()).await.unwrap();
    assert_eq!(accepted.recv.read_to_end(64).await.unwrap(), b"last");
    served.send.write_all(b"x").await.unwrap();
    kept.recv.read_exact(&mut [0]).await.unwrap();
    open_pair(&leaving, &mut host).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_connection_closes_after_its_link_and_its_streams() {
    let mut a = Peer::private(&[]).await;
    let mut b = Peer::private(&[]).await;
    let link = shared_link(&mut a, &mut b).await;
    let (opened, accepted) = open_pair(&a, &mut b).await;
    drop(opened);
    a.transport.close_link(link, ByeReason::Idle);
    timeout(Duration::from_secs(60), accepted.connection.closed()).await.unwrap();
}
