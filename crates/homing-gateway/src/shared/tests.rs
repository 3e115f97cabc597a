use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;

use super::*;
use crate::connection::is_refusal;
use crate::limits::{HEAD_MAX, HTTP2_WINDOW_BYTES};
use crate::received::Received;
use crate::serve::PREFACE;

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_running_requests_and_proves_that_later_ones_did_not_run() {
    let (caller, host) = connect().await;
    let running = tokio::spawn(post(caller.clone()));
    // The request must be on its way before the drain begins.
    sleep(Duration::from_secs(1)).await;
    let (mut server, mut requests) = accept(host).await;
    let drained = tokio::spawn(async move { server.drain().await });
    let responder = requests.recv().await.unwrap();
    sleep(10 * HEAD_MAX).await;
    assert!(is_refusal(&post(caller).await.err().unwrap()));
    responder.send(Response::new(Full::<Bytes>::from("done"))).await;
    drained.await.unwrap();
    assert_eq!(running.await.unwrap().unwrap().collect().await.unwrap().to_bytes(), "done");
    assert!(requests.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_a_silent_caller() {
    let (mut caller, host) = duplex(1_024);
    caller.write_all(PREFACE).await.unwrap();
    let (mut server, _requests) = accept(host).await;
    tokio::time::timeout(Duration::from_secs(1), server.drain()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_and_a_stalled_reader_do_not_disturb_the_others() {
    let (caller, host) = connect().await;
    for _ in 0..2_000 {
        drop(caller.clone().send_request(request(), true).unwrap());
    }
    let (mut server, mut requests) = accept(host).await;
    let served = tokio::spawn(async move { server.serve().await });
    let large = Bytes::from(vec![0; 8 << 20]);
    let expected = large.clone();
    tokio::spawn(async move {
        while let Some(responder) = requests.recv().await {
            tokio::spawn(responder.send(Response::new(Full::new(large.clone()))));
        }
    });
    let stalled = post(caller.clone()).await.unwrap();
    let other = post(caller.clone()).await.unwrap();
    for response in [other, stalled] {
        assert!(response.collect().await.unwrap().to_bytes() == expected);
    }
    sleep(3 * HEAD_MAX).await;
    assert!(served.is_finished());
}

/// Returns the caller's and the host's end of a stream that has been upgraded.
async fn connect() -> (SendRequest<Bytes>, DuplexStream) {
    let (gateway, host) = duplex(1 << 20);
    let mut builder = Builder::new();
    builder.initial_connection_window_size(HTTP2_WINDOW_BYTES).max_local_error_reset_streams(None);
    let (caller, connection) = builder.handshake(gateway).await.unwrap();
    tokio::spawn(connection);
    (caller, host)
}

async fn accept(host: DuplexStream) -> (SharedServer, UnboundedReceiver<Responder>) {
    let (arrived, requests) = unbounded_channel();
    let handler = move |_, responder| drop(arrived.send(responder));
    (SharedServer::over(Box::new(host), Box::new(handler)).await.unwrap(), requests)
}

fn request() -> Request<()> {
    Request::post("http://host/").body(()).unwrap()
}

async fn post(mut caller: SendRequest<Bytes>) -> Result<Received, h2::Error> {
    let (response, _) = caller.send_request(request(), true)?;
    Ok(Received::Shared(SharedBody::new(response.await?.into_body(), None)))
}
