//! HTTP/2 clients, with servers of both versions.

use std::future::ready;
use std::sync::Arc;

use homing_testing::WAIT_LIMIT;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Collected, Empty, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::http::response::Parts;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{RwLock, oneshot};

use super::wire::{self, Message};
use super::{Route, World};

const UNLIMITED: u32 = 1 << 20;

type Body = BoxBody<Bytes, !>;

#[tokio::test(flavor = "multi_thread")]
async fn requests_share_a_stream_unless_a_download_is_on_it() {
    let (caller, host, _relay, _) = super::pair();
    std::fs::create_dir(host.path("site")).unwrap();
    std::fs::write(host.path("site/small"), "ok").unwrap();
    std::fs::write(host.path("site/large"), vec![0; 16 << 20]).unwrap();
    host.json(&["expose", host.path("site").to_str().unwrap(), "--name", "web"]);
    let info = caller.json(&["info"]);
    let [_, route, ..] = Route::all("", "", info["gateway"]["listen"].as_str().unwrap());
    let get = |path: &str| Request::get(path).body(Empty::new().boxed()).unwrap();
    let streams = || host.json(&["expose", "list"])["services"][0]["streams"].clone();

    send(&route, get("/small")).await;
    let mut client = connect(&route).await;
    let download = client.send_request(routed(&route, get("/large"))).await.unwrap();
    assert_eq!(streams(), 1);
    assert_eq!(send(&route, get("/small")).await.1.to_bytes(), "ok");
    assert_eq!(streams(), 2);
    drop(download);
    homing_testing::until("the cancelled download's stream closes", || streams() == 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_fields_and_trailers_pass_both_ways() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(UNLIMITED);
            tokio::spawn(builder.serve_connection(TokioIo::new(socket), service_fn(echo)));
        }
    });
    let world = World::exposing(&address);
    let mut fields = HeaderMap::new();
    fields.insert("x", "Z".repeat(63 * 1_024).parse().unwrap());
    for route in world.mesh_routes() {
        let body = Full::new(Bytes::from("a")).with_trailers(ready(Some(Ok(fields.clone()))));
        let request = Request::post("/").header("x", &fields["x"]).body(body.boxed());
        let (head, body) = send(route, request.unwrap()).await;
        assert!(head.headers.get("x") == fields.get("x"), "{}: {}", route.name, head.status);
        assert!(body.trailers() == Some(&fields), "{}", route.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_translated_for_an_http_1_server() {
    let world = World::exposing(&wire::server(|socket| {
        let request = Message::read_head(socket)?;
        let coding = if request.line.contains("/coded") { "gzip, chunked" } else { "chunked" };
        let seen = ["cookie", "content-length"].map(|name| request.field(name).unwrap_or("none"));
        let response = format!(
            "HTTP/1.1 200 OK\r\nConnection: close\r\nSeen: {}\r\nContent-Length: 1\r\n\
             Transfer-Encoding: {coding}\r\n\r\n2\r\nok\r\n0\r\nSum: 1\r\n\r\n",
            seen.join(" and ")
        );
        wire::write(socket, &response)
    }));
    for route in world.mesh_routes() {
        let request = Request::post("/").header("cookie", "a=1").header("cookie", "b=2");
        let (head, body) = send(route, request.body(Empty::new().boxed()).unwrap()).await;
        assert_eq!(head.headers["seen"], "a=1; b=2 and 0", "{}", route.name);
        assert_eq!(body.trailers().unwrap()["sum"], "1", "{}", route.name);
        assert_eq!(body.to_bytes(), "ok", "{}", route.name);

        let request = Request::get("/coded").body(Empty::new().boxed()).unwrap();
        assert_eq!(send(route, request).await.0.status, 502, "{}", route.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_uploads_neither_break_nor_block_their_channel() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let world = World::exposing(&listener.local_addr().unwrap().to_string());
    let gate = Arc::new(RwLock::new(()));
    tokio::spawn(serve_late(listener, gate.clone()));
    for route in world.mesh_routes() {
        let closed = gate.write().await;
        let mut sender = connect(route).await;
        let mut call = |path: &str, count: usize, size: usize| {
            let (sent, is_sent) = oneshot::channel::<()>();
            let frames = (0..count).map(move |_| {
                let _until_dropped = &sent;
                Ok(Frame::data(Bytes::from(vec![0; size])))
            });
            let body = StreamBody::new(futures_util::stream::iter(frames)).boxed();
            let request = Request::post(path).header("content-type", "application/grpc");
            (sender.send_request(routed(route, request.body(body).unwrap())), is_sent)
        };
        let calls = async {
            let mut uploads = Vec::new();
            for (count, size) in [(15_000, 60), (60, 15_000), (60, 15_000), (60, 15_000)] {
                let (response, is_sent) = call("/late", count, size);
                is_sent.await.ok();
                uploads.push(response);
            }
            assert_eq!(call("/now", 1, 5).0.await.expect(route.name).headers()["read"], "5");
            drop(closed);
            for upload in uploads {
                assert_eq!(upload.await.expect(route.name).headers()["read"], "900000");
            }
        };
        tokio::time::timeout(WAIT_LIMIT, calls).await.expect(route.name);
    }
}

/// Counts each request's bytes, but reads those for `/late` only while the gate is open.
async fn serve_late(listener: TcpListener, gate: Arc<RwLock<()>>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let gate = gate.clone();
        async move {
            if request.uri().path() == "/late" {
                drop(gate.read().await);
            }
            let read = request.into_body().collect().await.unwrap().to_bytes().len();
            Response::builder().header("read", read).body(Empty::<Bytes>::new())
        }
    });
    while let Ok((socket, _)) = listener.accept().await {
        let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(1 << 16).initial_connection_window_size(1 << 24);
        tokio::spawn(builder.serve_connection(TokioIo::new(socket), service.clone()));
    }
}

async fn echo(request: Request<Incoming>) -> hyper::http::Result<Response<Incoming>> {
    let (head, body) = request.into_parts();
    Response::builder().header("x", &head.headers["x"]).body(body)
}

fn routed(route: &Route, mut request: Request<Body>) -> Request<Body> {
    let origin = format!("http://{}", route.host);
    let prefix = route.prefix.trim_start_matches(origin.as_str());
    *request.uri_mut() = format!("{origin}{prefix}{}", request.uri()).parse().unwrap();
    request
}

async fn connect(route: &Route) -> client::conn::http2::SendRequest<Body> {
    let socket = TokioIo::new(TcpStream::connect(&route.address).await.unwrap());
    let mut builder = client::conn::http2::Builder::new(TokioExecutor::new());
    builder.max_header_list_size(UNLIMITED);
    let (sender, connection) = builder.handshake(socket).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn send(route: &Route, request: Request<Body>) -> (Parts, Collected<Bytes>) {
    let request = routed(route, request);
    let mut sender = connect(route).await;
    let exchange = async {
        let (head, body) = sender.send_request(request).await.expect(route.name).into_parts();
        (head, body.collect().await.expect(route.name))
    };
    tokio::time::timeout(WAIT_LIMIT, exchange).await.expect(route.name)
}
