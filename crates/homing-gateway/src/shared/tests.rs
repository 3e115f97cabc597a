use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use homing_mcp::observe::shared::Readings;
use http_body_util::{BodyExt, Full};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;

use super::*;
use crate::hop::FAREWELL;
use crate::limits::STREAM_IDLE_MAX;
use crate::mesh::{Holder, Host, RequestRecord};
use crate::received::Received;
use crate::replay::Outgoing;

#[tokio::test]
async fn a_request_behind_the_upgrade_is_unprocessed_only_if_the_host_did_not_switch() {
    for (answer, is_unprocessed) in [(FAREWELL, true), (&[][..], true), (SWITCHING, false)] {
        let (channel, mut host) = connect();
        host.write_all(answer).await.unwrap();
        drop(host);
        assert_eq!(post(channel).await.err().unwrap().is_unprocessed, is_unprocessed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_running_requests_and_proves_that_later_ones_did_not_run() {
    let (first, host) = connect();
    let late = first.stream().channel().unwrap();
    let running = tokio::spawn(post(first));
    let (mut server, mut requests) = accept(host).await;
    let drained = tokio::spawn(async move { server.drain().await });
    let responder = requests.recv().await.unwrap();
    sleep(10 * STREAM_IDLE_MAX).await;
    assert!(post(late).await.err().unwrap().is_unprocessed);
    responder.send(Response::new(Full::<Bytes>::from("done"))).await;
    drained.await.unwrap();
    assert_eq!(running.await.unwrap().unwrap().collect().await.unwrap().to_bytes(), "done");
    assert!(requests.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_a_silent_caller() {
    let (mut caller, host) = duplex(1_024);
    caller.write_all(heads::UPGRADE_REQUEST).await.unwrap();
    caller.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let (mut server, _requests) = accept(host).await;
    tokio::time::timeout(Duration::from_secs(1), server.drain()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_and_a_stalled_reader_do_not_disturb_the_others() {
    let (first, host) = connect();
    let stream = first.stream().clone();
    for _ in 0..2_000 {
        assert!(post(stream.channel().unwrap()).now_or_never().is_none());
    }
    let (mut server, mut requests) = accept(host).await;
    let served = tokio::spawn(async move { server.serve().await });
    let large = Bytes::from(vec![0; 2 * limits::RESPONSE_WINDOW_BYTES as usize]);
    let expected = large.clone();
    tokio::spawn(async move {
        while let Some(responder) = requests.recv().await {
            tokio::spawn(responder.send(Response::new(Full::new(large.clone()))));
        }
    });
    let stalled = post(first).await.unwrap();
    assert!(stream.has_download());
    let other = post(stream.channel().unwrap()).await.unwrap();
    for response in [other, stalled] {
        assert!(response.collect().await.unwrap().to_bytes() == expected);
    }
    assert!(!stream.has_download());
    sleep(STREAM_IDLE_MAX + Duration::from_secs(1)).await;
    assert!(stream.is_closing() && served.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_download_on_a_long_path_gets_a_larger_window() {
    let (first, host) = connect_with_window(u64::MAX);
    let stream = first.stream().clone();
    let bytes = 3 * limits::RESPONSE_WINDOW_BYTES as usize;
    tokio::spawn(answer_all(host, bytes));
    let mut unread = post(first).await.unwrap();
    // A window grows only for a reader that makes progress.
    let mut read = 0;
    while read < bytes / 3 {
        read += unread.frame().await.unwrap().unwrap().into_data().unwrap().len();
    }
    sleep(Duration::from_secs(1)).await;
    assert!(stream.is_closing());
    let arrived = tokio::task::unconstrained(unread.collect()).now_or_never();
    assert_eq!(arrived.unwrap().unwrap().to_bytes().len(), bytes - read);
}

#[tokio::test(start_paused = true)]
async fn seventy_stalled_downloads_leave_room_for_another() {
    let (first, host) = connect();
    tokio::spawn(answer_all(host, 2 * limits::RESPONSE_WINDOW_BYTES as usize));
    let mut stalled = Vec::new();
    for _ in 0..70 {
        stalled.push(post(first.stream().channel().unwrap()).await.unwrap());
    }
    sleep(Duration::from_secs(1)).await;
    let body = post(first).await.unwrap().collect();
    tokio::time::timeout(Duration::from_secs(1), body).await.unwrap().unwrap();
}

async fn answer_all(host: DuplexStream, bytes: usize) {
    let (mut server, mut requests) = accept(host).await;
    tokio::spawn(async move { server.serve().await });
    let body = Bytes::from(vec![0; bytes]);
    while let Some(responder) = requests.recv().await {
        tokio::spawn(responder.send(Response::new(Full::new(body.clone()))));
    }
}

const SWITCHING: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\n\r\n";

fn connect() -> (Channel, DuplexStream) {
    connect_with_window(0)
}

fn connect_with_window(window_bytes: u64) -> (Channel, DuplexStream) {
    let (gateway, host) = duplex(1 << 20);
    (
        SharedStream::upgrade(
            Box::new(gateway),
            Arc::new(Unwatched { window_bytes }),
            Duration::ZERO,
        ),
        host,
    )
}

async fn accept(mut host: DuplexStream) -> (SharedServer, UnboundedReceiver<Responder>) {
    host.read_exact(&mut [0; heads::UPGRADE_REQUEST.len()]).await.unwrap();
    host.write_all(SWITCHING).await.unwrap();
    let (arrived, requests) = unbounded_channel();
    let handler = move |_, responder| drop(arrived.send(responder));
    (SharedServer::over(Box::new(host), Box::new(handler)).await.unwrap(), requests)
}

async fn post(channel: Channel) -> Result<Response<Received>, Lost> {
    let (head, ()) = Request::post("http://host/").body(()).unwrap().into_parts();
    channel.send(&head, Outgoing::default()).await
}

struct Unwatched {
    window_bytes: u64,
}

#[async_trait]
impl Host for Unwatched {
    fn holder(&self) -> Holder {
        unreachable!("no stream is chosen")
    }

    fn on_request(&self) {}

    fn on_response(&self) {}

    fn is_overdue(&self) -> bool {
        false
    }

    async fn is_gone(&self, _: Duration) -> bool {
        false
    }

    fn offers_sharing(&self) -> bool {
        true
    }

    fn on_shared(&self) {}

    fn window_bytes(&self) -> u64 {
        self.window_bytes
    }

    fn reserve_growth(&self, bytes: u64) -> u64 {
        bytes
    }

    fn reserve_for_stalls(&self, bytes: u64) -> u64 {
        bytes
    }

    fn record(&self, _: &Parts, _: Option<Readings>) -> Option<Arc<dyn RequestRecord>> {
        None
    }
}
