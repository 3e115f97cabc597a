//! Tests requests to a tag, with three local servers that the mesh takes in turn.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use homing_api::{ApiError, Code};
use homing_gateway::limits::REPLAY_BYTES_MAX;
use homing_gateway::{Call, Mesh, MeshStream, Replica, Settings, Target, hop};
use homing_types::{Name, NodeId};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Well,
    Offline,
    /// Its daemon answers `target_down`.
    Down,
    /// Its daemon refuses the request by a rule.
    Denying,
    /// Its daemon refuses a part of the request, after the rest has run.
    DenyingPart,
    /// Its program answers 502.
    Failing,
    /// It reads the request and breaks the stream.
    Crashing,
}

struct Member {
    number: u8,
    address: SocketAddr,
    mode: Mutex<Mode>,
    open: AtomicUsize,
}

struct Fleet {
    members: Vec<Arc<Member>>,
    turn: AtomicUsize,
    gateway: SocketAddr,
}

struct Chosen(Arc<Member>);

#[async_trait]
impl Mesh for Fleet {
    async fn choose(&self, _: &Target, call: &mut Call) -> Result<Box<dyn Replica>, ApiError> {
        let fits = |member: &&Arc<Member>| match call.owner() {
            _ if member.mode() == Mode::Offline => false,
            None => !call.excluded().contains(&member.id()),
            Some(id) => id == member.id(),
        };
        let turn = self.turn.fetch_add(1, Ordering::SeqCst);
        let member = self.members.iter().cycle().skip(turn % 3).take(3).find(fits);
        let member = member.ok_or_else(|| ApiError::new(Code::PeerOffline, "nobody"))?;
        member.open.fetch_add(1, Ordering::SeqCst);
        Ok(Box::new(Chosen(member.clone())))
    }

    async fn open(&self, _: &Target, _: &mut Call) -> Result<Box<dyn MeshStream>, ApiError> {
        Err(ApiError::new(Code::Internal, "a request must choose its member"))
    }
}

#[async_trait]
impl Replica for Chosen {
    fn member(&self) -> NodeId {
        self.0.id()
    }

    fn name(&self) -> Option<Name> {
        format!("w{}", self.0.number).parse().ok()
    }

    async fn open(&mut self, _: &mut Call) -> Result<Box<dyn MeshStream>, ApiError> {
        Ok(Box::new(TcpStream::connect(self.0.address).await.unwrap()))
    }

    fn on_answer(&self) {}

    fn on_failure(&self) {}
}

impl Drop for Chosen {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

type Body = BoxBody<Bytes, !>;

impl Member {
    async fn start(number: u8) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mode) = (listener.local_addr().unwrap(), Mutex::new(Mode::Well));
        let member = Arc::new(Self { number, address, mode, open: AtomicUsize::new(0) });
        let serving = member.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        member
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let mut first = [0; 4];
        let is_http2 = stream.peek(&mut first).await.is_ok() && &first == b"PRI ";
        let (io, service) = (TokioIo::new(stream), service_fn(move |r| self.clone().answer(r)));
        let _ = if is_http2 {
            http2::Builder::new(TokioExecutor::new()).serve_connection(io, service).await
        } else {
            http1::Builder::new().serve_connection(io, service).await
        };
    }

    /// Echoes the body, or answers with the request's `x-reply` as a body or an endless stream.
    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, String> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let header = |name: &str| head.headers.get(name).map(|value| value.to_str().unwrap());
        let host = header("host").or(head.uri.host()).unwrap();
        let response = Response::builder().header("x-host", host);
        let response = match self.mode() {
            Mode::Crashing => return Err("crashed".to_owned()),
            Mode::Down => response.status(502).header(hop::UNPROCESSED, "1"),
            Mode::Denying => {
                response.status(403).header("homing-rule", "1").header(hop::UNPROCESSED, "1")
            }
            Mode::DenyingPart => response.status(403).header("homing-rule", "1"),
            Mode::Failing => response.status(502),
            _ if head.uri.path() == "/initialize" => response.header("mcp-session-id", "s1"),
            _ => response,
        };
        let reply = header("x-reply").map_or(body, |reply| reply.replace('|', "\n").into());
        if head.uri.path() != "/events" {
            return Ok(response.body(Full::new(reply).boxed()).unwrap());
        }
        let frames = stream::iter([Ok(Frame::data(reply))]).chain(stream::pending());
        let response = response.header("content-type", "text/event-stream");
        Ok(response.body(BodyExt::boxed(StreamBody::new(frames))).unwrap())
    }

    fn id(&self) -> NodeId {
        NodeId([self.number; 32])
    }

    fn mode(&self) -> Mode {
        *self.mode.lock().unwrap()
    }
}

impl Fleet {
    async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let members = vec![Member::start(0).await, Member::start(1).await, Member::start(2).await];
        let gateway = listener.local_addr().unwrap();
        let fleet = Arc::new(Self { members, turn: AtomicUsize::new(0), gateway });
        let (settings, never) = (Settings::default(), std::future::pending());
        tokio::spawn(homing_gateway::serve(
            listener,
            homing_gateway::Gateway::new(fleet.clone(), settings),
            never,
        ));
        fleet
    }

    /// Sets the modes of the first members, and gives the first of all the next turn.
    fn set(&self, modes: &[Mode]) {
        for (member, mode) in self.members.iter().zip(modes) {
            *member.mode.lock().unwrap() = *mode;
        }
        self.turn.store(0, Ordering::SeqCst);
    }

    fn open_requests(&self) -> usize {
        self.members.iter().map(|member| member.open.load(Ordering::SeqCst)).sum()
    }

    /// Sends a request such as `GET /x`, which may end in ` HTTP/2`.
    async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Response<Incoming> {
        let words: Vec<_> = line.split(' ').collect();
        let url = format!("http://{}/@tag:worker/web{}", self.gateway, words[1]);
        let mut request = Request::builder().method(words[0]).uri(url);
        for (name, value) in [&[("content-type", "application/json")][..], headers].concat() {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let client = Client::builder(TokioExecutor::new()).http2_only(words.len() > 2).build_http();
        client.request(request).await.unwrap()
    }

    /// Returns the status and the member that served, as in `200 w1`.
    async fn outcome(&self, line: &str, headers: &[(&str, &str)], body: &str) -> String {
        let (head, body) = self.send(line, headers, body).await.into_parts();
        body.collect().await.unwrap();
        let member = head.headers.get("homing-replica").map_or("-", |name| name.to_str().unwrap());
        format!("{} {member}", head.status.as_u16())
    }

    /// Asserts that a request goes to the first member, whoever's turn it is.
    async fn assert_stays(&self, line: &str, headers: &[(&str, &str)], body: &str) {
        self.turn.store(1, Ordering::SeqCst);
        assert_eq!(self.outcome(line, headers, body).await, "200 w0", "{line} {body}");
    }
}

#[tokio::test]
async fn each_request_is_balanced_keeps_the_tags_host_and_names_its_member() {
    let fleet = Fleet::start().await;
    for line in ["GET /", "POST /", "GET / HTTP/2", "POST / HTTP/2"] {
        for member in &fleet.members {
            let response = fleet.send(line, &[], "").await;
            assert_eq!(response.headers()["homing-replica-id"], member.id().to_string(), "{line}");
            assert_eq!(response.headers()["x-host"], "web.worker.tag.agent.internal");
        }
    }
}

#[tokio::test]
async fn only_unprocessed_or_idempotent_requests_go_to_another_member() {
    let fleet = Fleet::start().await;
    for version in ["", " HTTP/2"] {
        for (mode, method, expected) in [
            (Mode::Down, "POST", "200 w1"),
            (Mode::Denying, "POST", "200 w1"),
            (Mode::DenyingPart, "POST", "403 w0"),
            (Mode::Failing, "GET", "502 w0"),
            (Mode::Crashing, "POST", "502 -"),
            (Mode::Crashing, "PUT", "200 w1"),
            (Mode::Crashing, "GET", "200 w1"),
        ] {
            fleet.set(&[mode]);
            let line = format!("{method} /{version}");
            assert_eq!(fleet.outcome(&line, &[], "{}").await, expected, "{line}");
        }
    }
    fleet.set(&[Mode::Denying; 3]);
    assert_eq!(fleet.outcome("POST /", &[], "{}").await, "403 w2");
    fleet.set(&[Mode::Down; 3]);
    let (head, body) = fleet.send("POST /", &[], "{}").await.into_parts();
    assert!(!head.headers.contains_key(hop::UNPROCESSED));
    let body = body.collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&body).contains("\"code\":\"target_down\""), "{body:?}");
}

#[tokio::test]
async fn a_body_is_sent_again_whole_or_not_at_all() {
    let fleet = Fleet::start().await;
    let body = "0123456789".repeat(20_000);
    fleet.set(&[Mode::Down, Mode::Down]);
    let echo = fleet.send("POST /", &[], &body).await.into_body().collect().await.unwrap();
    assert!(echo.to_bytes() == body);

    let long = "x".repeat(2 * REPLAY_BYTES_MAX);
    fleet.set(&[Mode::Down, Mode::Well]);
    assert_eq!(fleet.outcome("POST /", &[], &long).await, "502 -");
}

#[tokio::test]
async fn an_mcp_session_stays_with_its_member_and_ends_with_it() {
    let (fleet, session) = (Fleet::start().await, [("mcp-session-id", "s1")]);
    assert_eq!(fleet.outcome("POST /initialize", &[], "{}").await, "200 w0");
    fleet.assert_stays("POST /", &session, "{}").await;
    fleet.assert_stays("GET /", &session, "").await;
    for gone in [Mode::Down, Mode::Offline] {
        fleet.set(&[gone]);
        assert_eq!(fleet.outcome("POST /", &session, "{}").await, "404 -");
    }
}

#[tokio::test]
async fn an_event_stream_counts_as_open_and_its_endpoint_stays_with_it() {
    let fleet = Fleet::start().await;
    let endpoint = [("x-reply", "event: endpoint|data: messages/?session_id=7||")];
    let mut events = fleet.send("GET /events", &endpoint, "").await.into_body();
    events.frame().await.unwrap().unwrap();
    assert_eq!(fleet.open_requests(), 1);
    fleet.assert_stays("POST /messages/?session_id=7", &[], "{}").await;
    assert_eq!(fleet.outcome("POST /messages/?session_id=8", &[], "{}").await, "200 w2");
}

#[tokio::test]
async fn an_a2a_task_and_its_context_stay_with_their_member() {
    let task = r#"{"id":"t 1","contextId":"c1"}"#;
    for (line, body, reply) in [
        ("POST /", r#"{"method":"message/send"}"#, format!(r#"{{"id":"1","result":{task}}}"#)),
        ("POST /v1/message:send", "{}", format!(r#"{{"task":{task}}}"#)),
        (
            "POST /events",
            r#"{"method":"SendStreamingMessage"}"#,
            format!(r#"data: {{"result":{{"task":{task}}}}}||"#),
        ),
    ] {
        let fleet = Fleet::start().await;
        let mut answer = fleet.send(line, &[("x-reply", &reply)], body).await.into_body();
        answer.frame().await.unwrap().unwrap();
        for (line, body) in [
            ("POST /", r#"{"id":"1","method":"tasks/get","params":{"id":"t 1"}}"#),
            ("POST /", r#"{"method":"SendMessage","params":{"message":{"contextId":"c1"}}}"#),
            ("POST /message:send", r#"{"message":{"parts":[{}],"taskId":"t 1"}}"#),
            ("POST /v1/tasks/t%201:cancel", ""),
            ("GET /tasks/t%201?historyLength=1", ""),
            ("GET /tasks?contextId=c1", ""),
        ] {
            fleet.assert_stays(line, &[], body).await;
        }
        let other = r#"{"id":"t 1","params":{"metadata":{"taskId":"t 1"}}}"#;
        assert_eq!(fleet.outcome("POST /", &[], other).await, "200 w2");
        fleet.set(&[Mode::Offline]);
        assert_eq!(fleet.outcome("GET /tasks/t%201", &[], "").await, "200 w1");
    }
}
