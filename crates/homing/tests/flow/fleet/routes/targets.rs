//! Programs that answer anything, and note each request before they do.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::support::Home;

/// An MCP server on stdio that appends each line to the file `$0`.
pub(super) const STDIO_SERVER: &str = r#"while read -r line; do
  printf '%s\n' "$line" >>"$0"
  id=${line#*'"id":'}
  printf '{"jsonrpc":"2.0","id":%s,"result":{}}\n' "${id%%[,\}]*}"
done"#;

/// The requests that the web servers have received in full.
#[derive(Clone, Default)]
pub(super) struct Seen(Arc<Mutex<Vec<String>>>);

impl Seen {
    /// Returns the path of the request with this mark, and forgets all requests.
    pub(super) fn take(&self, mark: &str) -> Option<String> {
        let request = self.0.lock().drain(..).find(|request| request.contains(mark))?;
        request.split(' ').nth(1).map(str::to_owned)
    }

    /// Starts a web server, and returns its port.
    pub(super) fn serve_port(&self, address: &str) -> u16 {
        let listener = TcpListener::bind(address).unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = self.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let seen = seen.clone();
                thread::spawn(move || seen.answer(stream));
            }
        });
        port
    }

    /// Serves through the local API, as the SDKs' listeners do.
    pub(super) fn listen(&self, home: &Home, service: &str, protocol: &str) {
        let socket = home.path("homing.sock");
        let mut events = UnixStream::connect(&socket).unwrap();
        let body = json!({ "service": service, "protocol": protocol }).to_string();
        let head = "POST /v1/listen HTTP/1.0\r\nhost: homing\r\ncontent-type: application/json";
        write!(events, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        assert!(read_head(&mut events).contains(" 200 "));
        let seen = self.clone();
        thread::spawn(move || {
            let id = |line: String| {
                serde_json::from_str::<Value>(line.strip_prefix("data:")?).ok()?["id"].as_u64()
            };
            for id in BufReader::new(events).lines().map_while(Result::ok).filter_map(id) {
                let Ok(mut stream) = UnixStream::connect(&socket) else { return };
                let fields = "host: homing\r\nconnection: upgrade\r\nupgrade: homing-stream";
                write!(stream, "POST /v1/streams/{id} HTTP/1.1\r\n{fields}\r\n\r\n").ok();
                read_head(&mut stream);
                let seen = seen.clone();
                thread::spawn(move || seen.answer(stream));
            }
        });
    }

    fn answer(&self, mut stream: impl Read + Write) -> Option<()> {
        let head = Some(read_head(&mut stream)).filter(|head| !head.is_empty())?;
        let fields = head.to_lowercase();
        let length =
            fields.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).ok()?;
        self.0.lock().push(format!("{head}{}", String::from_utf8_lossy(&body)));
        let ok = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type:";
        if head.starts_with("GET /sse ") {
            let event = "event: endpoint\ndata: /messages?session=1\n\n";
            write!(stream, "{ok} text/event-stream\r\n\r\n{event}").ok()?;
            return stream.read_exact(&mut [0]).ok();
        }
        let response = if fields.contains("upgrade: websocket") {
            "HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".to_owned()
        } else {
            let call: Value = serde_json::from_slice(&body).unwrap_or_default();
            let body = json!({ "jsonrpc": "2.0", "id": call["id"], "result": {} }).to_string();
            let body = if head.starts_with("HEAD") { "" } else { body.as_str() };
            format!("{ok} application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        };
        stream.write_all(response.as_bytes()).ok()
    }
}

/// Reads up to a blank line or the end of the stream, and no further.
pub(super) fn read_head(stream: &mut dyn Read) -> String {
    let mut head = String::new();
    let mut byte = [0];
    while !head.ends_with("\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
        head.push(char::from(byte[0]));
    }
    head
}
