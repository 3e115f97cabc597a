//! The HTTP/1 exchanges that are compared. `|` stands for a line break.

/// What must be true of an exchange through a proxy.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    /// Both sides see what they see without the proxy.
    Same,
    /// The client can tell that the response is incomplete.
    Broken,
    /// The client gets this status.
    Status(&'static str),
    /// The exchange succeeds, and neither side sees this field.
    Without(&'static str),
    /// The response has exactly this `Content-Length`.
    Length(&'static str),
}

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) request: String,
    pub(super) response: String,
    pub(super) expected: Expected,
}

#[rustfmt::skip]
pub(super) fn all() -> Vec<Case> {
    use Expected::{Broken, Length, Same, Status, Without};
    let get = "GET / HTTP/1.1||";
    let old = "GET / HTTP/1.0||";
    let head = "HEAD / HTTP/1.1||";
    let ok = "HTTP/1.1 200 OK|Content-Length: 2||ok";
    let chunked = "Transfer-Encoding: chunked||5;a=b|hello|6| world|0|";
    let coded = "HTTP/1.1 200 OK|Transfer-Encoding: gzip, chunked||2|\x1f\u{8b}|0||";
    let cut = "HTTP/1.1 200 OK|Transfer-Encoding: chunked||5|hello|";
    let long = "a".repeat(63 * 1_024);
    let many = (0..998).map(|n| format!("X-{}: {n}|", n % 500)).collect::<Vec<_>>().concat();
    let case = |name, request: &str, response: &str, expected| Case {
        name,
        request: request.replace('|', "\r\n"),
        response: response.replace('|', "\r\n"),
        expected,
    };
    vec![
        case("stale length in a response", get, &format!("HTTP/1.1 200 OK|Content-Length: 5|{chunked}|"), Same),
        case("stale length in a request", &format!("POST / HTTP/1.1|Content-Length: 5|{chunked}|"), ok, Same),
        case("coding before chunked", get, coded, Same),
        case("coding until the close", get, "HTTP/1.1 200 OK|Transfer-Encoding: gzip||\x1f\u{8b}", Same),
        case("coding for an HTTP/1.0 client", old, coded, Status("502")),
        case("list of equal lengths", get, "HTTP/1.1 200 OK|Content-Length: 2, 2||ok", Length("2")),
        case("equal lengths for HEAD", head, "HTTP/1.1 200 OK|Content-Length: 9|Content-Length: 9||", Length("9")),
        case("equal lengths in a request", "PUT / HTTP/1.1|Content-Length: 1|Content-Length: 1||a", ok, Same),
        case("different lengths", get, "HTTP/1.1 200 OK|Content-Length: 1|Content-Length: 2||ok", Status("502")),
        case("invalid length", get, "HTTP/1.1 200 OK|Content-Length: -2||ok", Status("502")),
        case("length for HEAD", head, "HTTP/1.1 200 OK|Content-Length: 9||", Length("9")),
        case("no length for HEAD", head, "HTTP/1.1 200 OK|Transfer-Encoding: chunked||", Without("content-length")),
        case("204", get, "HTTP/1.1 204 No Content|Content-Length: 9||", Same),
        case("304", get, "HTTP/1.1 304 Not Modified|ETag: \"a\"|Content-Length: 9||", Same),
        case("HTTP/1.0 server", get, "HTTP/1.0 200 OK||until the close", Same),
        case("HTTP/1.0 client", old, &format!("HTTP/1.1 200 OK|{chunked}|"), Same),
        case("truncated length", get, "HTTP/1.1 200 OK|Content-Length: 9||hello", Same),
        case("truncated chunks", get, cut, Same),
        case("truncated for an HTTP/1.0 client", old, cut, Broken),
        case("early hints", get, "HTTP/1.1 103 Early Hints|Link: </a>||HTTP/1.1 200 OK||ok", Same),
        case("expectation", "PUT / HTTP/1.1|Expect: 100-continue|Content-Length: 1||a", ok, Same),
        case("request trailer", &format!("POST / HTTP/1.1|Trailer: x|{chunked}X: {long}||"), ok, Same),
        case("response trailer", "GET / HTTP/1.1|TE: trailers||",
            &format!("HTTP/1.1 200 OK|Trailer: x|{chunked}X: {long}||"), Same),
        case("field named in Connection", "GET / HTTP/1.1|Connection: \u{e9}, X|X: 1||",
            "HTTP/1.1 200 OK|Connection: x|X: 1||", Without("x")),
        case("length named in Connection", "PUT / HTTP/1.1|Connection: content-length|Content-Length: 1||a", ok, Same),
        case("GET with a length", "GET / HTTP/1.1|Content-Length: 1||a", ok, Same),
        case("GET with chunks", &format!("GET / HTTP/1.1|{chunked}|"), ok, Same),
        case("DELETE with chunks", &format!("DELETE / HTTP/1.1|{chunked}|"), ok, Same),
        case("long URL", &format!("GET /?{long} HTTP/1.1||"), ok, Same),
        case("long fields", &format!("GET / HTTP/1.1|X: {long}||"), &format!("HTTP/1.1 200 OK|X: {long}||"), Same),
        case("many request fields", &format!("GET / HTTP/1.1|{many}|"), ok, Same),
        case("many response fields", get, &format!("HTTP/1.1 200 OK|{many}|"), Same),
        case("request over the limit", &format!("GET / HTTP/1.1|X: {long}|Y: {long}||"), ok, Status("431")),
        case("reason phrase", get, "HTTP/1.1 599 Out of Tokens||", Same),
        case("no reason phrase", get, "HTTP/1.1 200||", Same),
        case("unusual method and path", "PROPFIND //a/./%2f;b/{c}?d[]=%zz&& HTTP/1.1||", ok, Same),
        case("bytes beyond ASCII", "GET /\u{c3}\u{a9} HTTP/1.1|X: caf\u{e9}|Y:||",
            "HTTP/1.1 200 OK|X: caf\u{e9}||", Same),
        case("folded response field", get, "HTTP/1.1 200 OK|X: a| b||", Same),
        case("space before a response's colon", get, "HTTP/1.1 200 OK|X : a||", Same),
        case("upgrade required", get, "HTTP/1.1 426 Upgrade Required|Connection: upgrade|Upgrade: websocket||", Same),
    ]
}
