//! Follows one direction of an HTTP/1 connection as its bytes pass, without holding them up.
//!
//! It only observes, so nothing may be allowed on its word. What it cannot follow ends the reading.

use httparse::{EMPTY_HEADER, Header, Status};

/// The largest head or chunk line that is followed.
const HEAD_BYTES_MAX: usize = 64 * 1_024;
/// The most fields in a head that is followed, which is as many as the proxies pass on.
const HEADERS_MAX: usize = 1_024;
/// Heads with more fields than this are parsed again, on the heap.
const HEADERS_USUAL: usize = 100;

/// The first line and the headers of a request or response.
#[derive(Debug)]
pub struct Head<'a> {
    /// The method and target of a request.
    pub request: Option<(&'a str, &'a str)>,
    /// The status of a response.
    pub status: Option<u16>,
    /// The header fields in the order in which they arrived.
    pub headers: &'a [Header<'a>],
}

impl<'a> Head<'a> {
    /// Returns the first header of this name, if it is text.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let header = self.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        std::str::from_utf8(header.value).ok()
    }
}

/// What the receiver of a head knows about the bytes after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A body, if the headers announce one.
    Body,
    /// No body, whatever the headers say, as in the response to `HEAD`.
    End,
    /// Another head of the same message, as after `100 Continue`.
    Head,
    /// Another protocol.
    Stop,
}

/// Receives the parts of each message.
pub trait Parts {
    /// Receives the head of a message and tells the reader how to continue.
    fn on_head(&mut self, head: &Head<'_>) -> Next;
    /// Receives the next piece of the current message's body.
    fn on_body(&mut self, bytes: &[u8]);
    /// Marks the current message as complete.
    fn on_end(&mut self);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Head,
    Body(u64),
    ChunkSize,
    Chunk(u64),
    /// The line break after a chunk.
    ChunkEnd,
    Trailers,
    UntilClose,
    Stopped,
}

/// Reads the requests or the responses of one connection.
#[derive(Debug)]
pub struct Reader {
    reads_requests: bool,
    state: State,
    /// The start of a head or line whose end has not come yet.
    partial: Vec<u8>,
}

impl Reader {
    /// Creates a reader for the bytes that a client sends.
    pub fn of_requests() -> Self {
        Self { reads_requests: true, state: State::Head, partial: Vec::new() }
    }

    /// Creates a reader for the bytes that a server sends.
    pub fn of_responses() -> Self {
        Self { reads_requests: false, ..Self::of_requests() }
    }

    /// Returns whether the bytes are not HTTP/1, or no longer.
    pub(crate) fn has_stopped(&self) -> bool {
        self.state == State::Stopped
    }

    /// Returns whether a body would be truncated if the bytes ended here.
    pub(crate) fn expects_body(&self) -> bool {
        !matches!(self.state, State::Head | State::UntilClose | State::Stopped)
    }

    /// Reads more bytes.
    pub fn push(&mut self, mut bytes: &[u8], parts: &mut impl Parts) {
        while !bytes.is_empty() {
            let used = match self.state {
                State::Stopped => return,
                State::UntilClose => return parts.on_body(bytes),
                State::Head => self.read_head(bytes, parts),
                State::Body(left) | State::Chunk(left) => self.read_body(left, bytes, parts),
                State::ChunkSize | State::ChunkEnd | State::Trailers => {
                    self.read_line(bytes, parts)
                }
            };
            bytes = &bytes[used..];
            if self.partial.len() > HEAD_BYTES_MAX {
                self.state = State::Stopped;
            }
        }
    }

    fn read_head(&mut self, bytes: &[u8], parts: &mut impl Parts) -> usize {
        if self.partial.is_empty()
            && let Some(used) = self.parse_head(bytes, parts)
        {
            return used;
        }
        // A head that came in pieces is parsed again only at an empty line.
        let used = line_length(bytes);
        let mut head = std::mem::take(&mut self.partial);
        head.extend_from_slice(&bytes[..used]);
        let may_be_whole = head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n");
        if !may_be_whole || self.parse_head(&head, parts).is_none() {
            self.partial = head;
        }
        used
    }

    /// Returns the bytes that it has used, or `None` if the head is incomplete.
    fn parse_head(&mut self, bytes: &[u8], parts: &mut impl Parts) -> Option<usize> {
        self.parse_head_into(&mut [EMPTY_HEADER; HEADERS_USUAL], bytes, parts)
    }

    fn parse_head_into<'a>(
        &mut self,
        headers: &mut [Header<'a>],
        bytes: &'a [u8],
        parts: &mut impl Parts,
    ) -> Option<usize> {
        let may_grow = headers.len() < HEADERS_MAX;
        let (parsed, head) = if self.reads_requests {
            let mut request = httparse::Request::new(headers);
            let parsed = request.parse(bytes);
            let line = request.method.zip(request.path);
            (parsed, Head { request: line, status: None, headers: request.headers })
        } else {
            let mut response = httparse::Response::new(headers);
            let parsed = response.parse(bytes);
            (parsed, Head { request: None, status: response.code, headers: response.headers })
        };

        let used = match parsed {
            Ok(Status::Complete(used)) => used,
            Ok(Status::Partial) => return None,
            Err(httparse::Error::TooManyHeaders) if may_grow => {
                let mut more = vec![EMPTY_HEADER; HEADERS_MAX];
                return self.parse_head_into(&mut more, bytes, parts);
            }
            Err(_) => {
                self.state = State::Stopped;
                return Some(bytes.len());
            }
        };

        match parts.on_head(&head) {
            Next::Body => self.enter(self.body_of(&head), parts),
            Next::End => parts.on_end(),
            Next::Head => {}
            Next::Stop => self.state = State::Stopped,
        }
        Some(used)
    }

    /// Finds how a body is delimited (RFC 9112 §6.3).
    fn body_of(&self, head: &Head<'_>) -> State {
        let mut headers = head.headers.iter();
        let codings = headers.rfind(|header| header.name.eq_ignore_ascii_case("transfer-encoding"));
        match (codings, head.header("content-length")) {
            (Some(codings), _) if is_chunked(codings.value) => State::ChunkSize,
            (Some(_), _) if self.reads_requests => State::Stopped,
            (Some(_), _) => State::UntilClose,
            (None, Some(lengths)) => {
                // A proxy may have joined repeated headers (RFC 9110 §8.6).
                let length = lengths.split_once(',').map_or(lengths, |(first, _)| first);
                length.trim().parse().map_or(State::Stopped, State::Body)
            }
            (None, None) if self.reads_requests => State::Body(0),
            (None, None) => State::UntilClose,
        }
    }

    fn enter(&mut self, state: State, parts: &mut impl Parts) {
        self.state = match state {
            State::Body(0) => {
                parts.on_end();
                State::Head
            }
            State::Chunk(0) => State::ChunkEnd,
            other => other,
        };
    }

    fn read_body(&mut self, left: u64, bytes: &[u8], parts: &mut impl Parts) -> usize {
        let used = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        parts.on_body(&bytes[..used]);
        let rest = if matches!(self.state, State::Body(_)) { State::Body } else { State::Chunk };
        self.enter(rest(left - used as u64), parts);
        used
    }

    fn read_line(&mut self, bytes: &[u8], parts: &mut impl Parts) -> usize {
        let used = line_length(bytes);
        self.partial.extend_from_slice(&bytes[..used]);
        if self.partial.ends_with(b"\n") {
            let is_empty = self.partial.trim_ascii().is_empty();
            let next = match (self.state, chunk_size(&self.partial)) {
                (State::ChunkEnd, _) if is_empty => State::ChunkSize,
                (State::Trailers, _) if is_empty => State::Body(0),
                (State::Trailers, _) | (State::ChunkSize, Some(0)) => State::Trailers,
                (State::ChunkSize, Some(size)) => State::Chunk(size),
                _ => State::Stopped,
            };
            self.partial.clear();
            self.enter(next, parts);
        }
        used
    }
}

/// Returns whether `chunked` is the last in a list of transfer codings.
fn is_chunked(codings: &[u8]) -> bool {
    let last = codings.rsplit(|byte| *byte == b',').next().unwrap_or_default();
    codings.is_ascii() && last.trim_ascii().eq_ignore_ascii_case(b"chunked")
}

/// Parses a chunk's first line. Servers accept any number of leading zeros, and `httparse` does not.
fn chunk_size(line: &[u8]) -> Option<u64> {
    let zeros = line.windows(2).take_while(|pair| pair[0] == b'0' && pair[1].is_ascii_hexdigit());
    match httparse::parse_chunk_size(&line[zeros.count()..]) {
        Ok(Status::Complete((_, size))) => Some(size),
        _ => None,
    }
}

fn line_length(bytes: &[u8]) -> usize {
    bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes what it sees as text.
    #[derive(Default)]
    struct Transcript(String);

    impl Parts for Transcript {
        fn on_head(&mut self, head: &Head<'_>) -> Next {
            self.0 += &format!("<{:?} {:?}>", head.request, head.status);
            match head.status {
                Some(100) => Next::Head,
                Some(101) => Next::Stop,
                Some(204) => Next::End,
                _ => Next::Body,
            }
        }

        fn on_body(&mut self, bytes: &[u8]) {
            self.0 += &String::from_utf8_lossy(bytes);
        }

        fn on_end(&mut self) {
            self.0 += "|";
        }
    }

    fn read(mut reader: Reader, bytes: &[u8], piece: usize) -> (String, bool) {
        let mut seen = Transcript::default();
        bytes.chunks(piece).for_each(|piece| reader.push(piece, &mut seen));
        (seen.0, reader.has_stopped())
    }

    #[test]
    fn messages_are_found_however_they_are_cut() {
        let requests = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n\
            POST /b HTTP/1.1\r\ncontent-length: 3\r\n\r\nGET\
            PUT /c HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nab\r\n1\r\n\n\r\n0\r\nT: 1\r\n\r\n";
        let responses = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 None\r\n\r\n\
            HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\nHTTP/1.0 200 OK\r\n\r\nrest";
        for piece in 1..=requests.len() {
            let expected = r#"<Some(("GET", "/a")) None>|<Some(("POST", "/b")) None>GET|"#
                .to_owned()
                + "<Some((\"PUT\", \"/c\")) None>ab\n|";
            assert_eq!(read(Reader::of_requests(), requests, piece), (expected, false));
            let expected = "<None Some(100)><None Some(204)>|<None Some(200)>|<None Some(200)>rest";
            assert_eq!(read(Reader::of_responses(), responses, piece), (expected.into(), false));
        }
    }

    #[test]
    fn other_protocols_and_endless_heads_end_the_reading() {
        let endless = [&b"GET /"[..], &vec![b'a'; HEAD_BYTES_MAX]].concat();
        for bytes in [&b"SSH-2.0-OpenSSH\r\n"[..], b"\x16\x03\x01", b"PRI * HTTP/2.0\r\n", &endless]
        {
            assert_eq!(read(Reader::of_requests(), bytes, 4_096), (String::new(), true));
        }
    }

    #[test]
    fn damaged_chunks_are_read_the_same_however_they_are_cut() {
        const PIECES: [&str; 6] = ["0", "2", "a", ";", "\r\n", "\n"];
        for case in 0..PIECES.len().pow(5) {
            let digits = (0..5).map(|place| case / PIECES.len().pow(place) % PIECES.len());
            let body: String = digits.map(|digit| PIECES[digit]).collect();
            let bytes = format!("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{body}");
            let [whole, cut] =
                [100, 1].map(|piece| read(Reader::of_requests(), bytes.as_bytes(), piece).0);
            assert_eq!(whole, cut, "{body:?}");
        }
    }
}
