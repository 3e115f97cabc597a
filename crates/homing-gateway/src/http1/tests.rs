use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::sleep;

use super::*;
use crate::replay::Replay;

const LONG: Duration = Duration::from_secs(60);
const HEAD: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}";

#[tokio::test(start_paused = true)]
async fn a_parked_request_holds_no_task_is_sent_once_and_leaves_its_connection_usable() {
    let (mut sender, mut server) = connect().await;
    for (method, body, text, answer) in [
        (Method::POST, "{}", POST, "ok"),
        (Method::HEAD, "", "HEAD / HTTP/1.1\r\n\r\n", ""),
        (Method::GET, "", "GET / HTTP/1.1\r\n\r\n", "ok"),
    ] {
        let serve = async {
            expect(&mut server, text).await;
            assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
            server.write_all(format!("{HEAD}{answer}").as_bytes()).await.unwrap();
        };
        let (received, ()) = tokio::join!(fetch(&mut sender, request(method, body)), serve);
        assert_eq!(received, answer);
        sender.ready().await;
    }
    drop(sender);
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pause_within_the_request_or_the_response_loses_nothing() {
    for cut in 0..HEAD.len() {
        let (mut sender, mut server) = connect().await;
        let serve = async {
            expect(&mut server, &POST[..cut]).await;
            server.write_all(&HEAD.as_bytes()[..cut]).await.unwrap();
            expect(&mut server, &POST[cut..]).await;
            server.write_all(format!("{}ok", &HEAD[cut..]).as_bytes()).await.unwrap();
        };
        let (received, ()) = tokio::join!(fetch(&mut sender, request(Method::POST, "{}")), serve);
        assert_eq!(received, "ok");
    }
}

#[tokio::test(start_paused = true)]
async fn a_parked_request_whose_server_closes_may_have_been_processed() {
    let (mut sender, mut server) = connect().await;
    tokio::spawn(async move { expect(&mut server, POST).await });
    let failure = sender.send(request(Method::POST, "{}")).await.unwrap_err();
    assert!(failure.cause.is_incomplete_message() && !failure.is_unprocessed);
}

#[tokio::test(start_paused = true)]
async fn dropping_a_parked_request_closes_its_connection() {
    let (mut sender, mut server) = connect().await;
    tokio::select! {
        _ = sender.send(request(Method::POST, "{}")) => panic!("there was no response"),
        () = expect(&mut server, POST) => {}
    }
    assert!(sender.is_closed());
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_parked_request_can_still_switch_protocols() {
    let (mut sender, mut server) = connect().await;
    tokio::spawn(async move {
        expect(&mut server, "GET / HTTP/1.1\r\nconnection: upgrade\r\n\r\n").await;
        server.write_all(b"HTTP/1.1 101 -\r\nupgrade: x\r\n\r\n!").await.unwrap();
    });
    let mut request = request(Method::GET, "");
    request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    let response = sender.send(request).await.map_err(|failure| failure.cause).unwrap();
    let mut tunnel = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    assert_eq!(tunnel.read_u8().await.unwrap(), b'!');
}

/// Connects through a pipe that is too narrow for a whole request.
async fn connect() -> (Http1Sender, DuplexStream) {
    let (client, server) = duplex(8);
    (Http1Sender::over(Box::new(client)).await.unwrap(), server)
}

fn request(method: Method, body: &'static str) -> Request<Outgoing> {
    let body = Full::<Bytes>::from(body).map_err(|never| match never {}).boxed_unsync();
    Request::builder().method(method).body(Replay::new(body, 0).restart().unwrap()).unwrap()
}

async fn fetch(sender: &mut Http1Sender, request: Request<Outgoing>) -> Bytes {
    let response = sender.send(request).await.map_err(|failure| failure.cause).unwrap();
    response.into_body().collect().await.unwrap().to_bytes()
}

/// Reads exactly `text`, and then takes a long time.
async fn expect(server: &mut DuplexStream, text: &str) {
    let mut read = vec![0; text.len()];
    server.read_exact(&mut read).await.unwrap();
    assert_eq!(String::from_utf8(read).unwrap(), text);
    sleep(LONG).await;
}
