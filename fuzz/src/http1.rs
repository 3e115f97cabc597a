//! Compares the reader that records HTTP/1 calls with `hyper`, on the same bytes.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use homing_node::fuzzing::read_http1;
use homing_streams::http1::{Head, Next, Parts, Reader};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::service::service_fn;
use hyper::{Request, Response, Uri, client, server};

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("http1_reader", http1_reader)];

/// Whether a head near the reader's limit of 64 KiB is followed depends on how it is split.
const HTTP_BYTES_MAX: usize = 32 * 1_024;

/// Checks that the reader finds every message that `hyper` accepts, however the bytes are split.
pub fn http1_reader(data: &[u8]) {
    for are_requests in [true, false] {
        let read = |piece_bytes| read_http1(data, piece_bytes, are_requests);
        let whole = read(usize::MAX);
        assert!([1, 7].iter().all(|size| read(*size) == whole) || data.len() > HTTP_BYTES_MAX);
    }
    if data.len() <= HTTP_BYTES_MAX {
        compare(Reader::of_requests(), data, &requests(data));
        compare(Reader::of_responses(), data, response(data).as_slice());
    }
}

fn compare(mut reader: Reader, data: &[u8], expected: &[Message]) {
    let mut found = Messages(Vec::new());
    reader.push(data, &mut found);
    assert!(found.0.len() >= expected.len(), "{:?} lacks some of {expected:?}", found.0);
    for (ours, theirs) in found.0.iter().zip(expected) {
        // Where `hyper` gives up, the reader may go on.
        assert!(ours.line == theirs.line && ours.body.starts_with(&theirs.body), "{theirs:?}");
        assert!(!theirs.is_whole || ours == theirs, "{ours:?} is not {theirs:?}");
    }
}

#[derive(Debug, PartialEq)]
struct Message {
    /// The method and the target, or the status.
    line: String,
    body: Vec<u8>,
    is_whole: bool,
}

impl Message {
    fn new(line: String) -> Self {
        Self { line, body: Vec::new(), is_whole: false }
    }
}

struct Messages(Vec<Message>);

impl Parts for Messages {
    fn on_head(&mut self, head: &Head<'_>) -> Next {
        let line = match (head.request, head.status.unwrap_or(0)) {
            (Some((method, target)), _) => {
                format!("{method} {}", target.parse::<Uri>().unwrap_or_default())
            }
            (None, 100 | 102..200) => return Next::Head,
            (None, status) => status.to_string(),
        };
        self.0.push(Message::new(line));
        if matches!(head.status, Some(101 | 204 | 304)) { Next::End } else { Next::Body }
    }

    fn on_body(&mut self, bytes: &[u8]) {
        self.0.last_mut().expect("a head comes first").body.extend(bytes);
    }

    fn on_end(&mut self) {
        self.0.last_mut().expect("a head comes first").is_whole = true;
    }
}

/// Returns the requests that a server of `hyper` reads.
fn requests(data: &[u8]) -> Vec<Message> {
    let log = &Log::default();
    let service = service_fn(|request: Request<Incoming>| async move {
        let line = format!("{} {}", request.method(), request.uri());
        log.read(line, request.into_body()).await.map(|()| Response::new(String::new()))
    });
    let peer = Peer { unread: data, is_waiting: false };
    log.run(server::conn::http1::Builder::new().serve_connection(peer, service), async {});
    log.messages.take()
}

/// Returns the response that a client of `hyper` reads after a `GET`.
fn response(data: &[u8]) -> Option<Message> {
    let handshake = pin!(client::conn::http1::handshake(Peer { unread: data, is_waiting: true }));
    let Poll::Ready(Ok((mut sender, connection))) = poll(handshake) else {
        unreachable!("HTTP/1 has no handshake on the wire");
    };
    let log = Log::default();
    let response = sender.send_request(Request::new(String::new()));
    log.run(connection, async {
        let response = response.await?;
        log.read(response.status().as_str().to_owned(), response.into_body()).await
    });
    log.messages.take().pop()
}

/// What `hyper` has read so far.
#[derive(Default)]
struct Log {
    messages: RefCell<Vec<Message>>,
    idle_polls: Cell<u8>,
}

impl Log {
    /// A piece of a message takes fewer polls than this to pass through `hyper`.
    const IDLE_POLLS_MAX: u8 = 4;

    /// Polls two tasks without a runtime, until they read nothing more.
    fn run(&self, connection: impl Future, client: impl Future) {
        let mut connection = Some(Box::pin(connection));
        let mut client = Some(Box::pin(client));
        while self.idle_polls.replace(self.idle_polls.get() + 1) < Self::IDLE_POLLS_MAX {
            connection.take_if(|task| poll(task.as_mut()).is_ready());
            client.take_if(|task| poll(task.as_mut()).is_ready());
        }
    }

    async fn read(&self, line: String, mut body: Incoming) -> hyper::Result<()> {
        self.messages.borrow_mut().push(Message::new(line));
        loop {
            self.idle_polls.set(0);
            let frame = body.frame().await.transpose()?;
            let mut messages = self.messages.borrow_mut();
            let message = messages.last_mut().expect("it was added above");
            let Some(frame) = frame else {
                message.is_whole = true;
                return Ok(());
            };
            message.body.extend(frame.into_data().unwrap_or_default());
        }
    }
}

fn poll<T: Future>(task: Pin<&mut T>) -> Poll<T::Output> {
    task.poll(&mut Context::from_waker(Waker::noop()))
}

/// The other end of a connection, which sends its bytes and never closes.
struct Peer<'a> {
    unread: &'a [u8],
    /// Whether it is a server that has had no request yet.
    is_waiting: bool,
}

impl Read for Peer<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_waiting || self.unread.is_empty() {
            return Poll::Pending;
        }
        let (piece, rest) = self.unread.split_at(self.unread.len().min(buffer.remaining()));
        buffer.put_slice(piece);
        self.unread = rest;
        Poll::Ready(Ok(()))
    }
}

impl Write for Peer<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_waiting = false;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The comparison would pass unnoticed if `hyper` read nothing.
#[test]
fn hyper_reads_whole_messages_without_a_runtime() {
    let rest = "transfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\nc: d\r\n\r\n";
    let whole = |line: &str| Message { line: line.into(), body: b"ab".into(), is_whole: true };
    let twice = format!("PUT / HTTP/1.1\r\n{rest}").repeat(2);
    assert_eq!(requests(twice.as_bytes()), [whole("PUT /"), whole("PUT /")]);
    assert_eq!(response(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()), Some(whole("200")));
}
