//! HTTP/2 clients, with servers of both versions.

use std::convert::Infallible;
use std::future::ready;

use homing_testing::WAIT_LIMIT;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Collected, Empty, Full};
use hyper::body::{Bytes, Incoming};
use hyper::http::response::Parts;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};

use super::wire::{self, Message};
use super::{Route, World};

const UNLIMITED: u32 = 1 << 20;

type Body = BoxBody<Bytes, Infallible>;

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

async fn echo(request: Request<Incoming>) -> hyper::http::Result<Response<Incoming>> {
    let (head, body) = request.into_parts();
    Response::builder().header("x", &head.headers["x"]).body(body)
}

async fn send(route: &Route, mut request: Request<Body>) -> (Parts, Collected<Bytes>) {
    let origin = format!("http://{}", route.host);
    let prefix = route.prefix.trim_start_matches(origin.as_str());
    *request.uri_mut() = format!("{origin}{prefix}{}", request.uri()).parse().unwrap();
    let socket = TokioIo::new(TcpStream::connect(&route.address).await.unwrap());
    let mut builder = client::conn::http2::Builder::new(TokioExecutor::new());
    builder.max_header_list_size(UNLIMITED);
    let (mut sender, connection) = builder.handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let exchange = async {
        let (head, body) = sender.send_request(request).await.expect(route.name).into_parts();
        (head, body.collect().await.expect(route.name))
    };
    tokio::time::timeout(WAIT_LIMIT, exchange).await.expect(route.name)
}
