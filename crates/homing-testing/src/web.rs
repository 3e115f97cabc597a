//! A web and MCP server that remembers what it has processed, and a client that repeats nothing.
//!
//! ```text
//! GET  /work   answers with the server's name
//! POST /work   also records the body as an ID
//! POST /hold   the same, but answers only after `Server::release`
//! POST /mcp    Streamable HTTP with sessions; the tool `work` acts like POST /work
//! ```

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::{Value, json};

/// The time after which a request counts as hung.
const ANSWER_LIMIT: Duration = Duration::from_secs(120);
const MCP_VERSION: &str = "2025-06-18";
const UNKNOWN_SESSION: &str = "unknown session";
/// How many sessions one tool call may begin. The server can move again during a handshake.
const SESSIONS_MAX: usize = 3;

/// A running server. Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    /// The listening socket, as the type that can shut it down.
    port: Option<TcpStream>,
    acceptor: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    name: String,
    processed: Mutex<Vec<String>>,
    connections: Mutex<BTreeMap<usize, TcpStream>>,
    is_released: Mutex<bool>,
    release: Condvar,
}

impl Server {
    /// Serves the connections to `listener`.
    pub fn start(name: &str, listener: TcpListener) -> Self {
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            processed: Mutex::default(),
            connections: Mutex::default(),
            is_released: Mutex::default(),
            release: Condvar::new(),
        });
        let port = TcpStream::from(OwnedFd::from(listener.try_clone().unwrap()));
        let serving = Arc::clone(&shared);
        let acceptor = thread::spawn(move || {
            for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
                serving.connections.lock().unwrap().insert(number, stream.try_clone().unwrap());
                let shared = Arc::clone(&serving);
                thread::spawn(move || {
                    let _ = shared.serve(stream);
                    shared.connections.lock().unwrap().remove(&number);
                });
            }
        });
        Self { shared, port: Some(port), acceptor: Some(acceptor) }
    }

    /// Returns the name with which it answers.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// Returns the IDs of the POST requests and tool calls that have arrived, with any repeats.
    pub fn processed(&self) -> Vec<String> {
        self.shared.processed.lock().unwrap().clone()
    }

    /// Lets the requests for `/hold` finish.
    pub fn release(&self) {
        *self.shared.is_released.lock().unwrap() = true;
        self.shared.release.notify_all();
    }

    /// Closes the port and the connections, and keeps what was processed.
    pub fn stop(&mut self) {
        if let Some(port) = self.port.take()
            && port.shutdown(Shutdown::Both).is_err()
        {
            // macOS cannot shut a listener down. One more connection wakes it, to fail at the next.
            port.set_nonblocking(true).unwrap();
            let _ = port.local_addr().and_then(TcpStream::connect);
        }
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
        for connection in self.shared.connections.lock().unwrap().values() {
            let _ = connection.shutdown(Shutdown::Both);
        }
        self.release();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    /// Answers requests until the connection ends.
    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        loop {
            let request = Message::read(&mut stream)?;
            let (status, headers, body) = match (request.word(0), request.word(1)) {
                ("GET", "/work") => (200, String::new(), self.name.clone()),
                ("POST", path @ ("/work" | "/hold")) => {
                    self.processed.lock().unwrap().push(request.body.clone());
                    if path == "/hold" {
                        let guard = self.is_released.lock().unwrap();
                        drop(self.release.wait_while(guard, |is_released| !*is_released));
                    }
                    (200, String::new(), self.name.clone())
                }
                ("POST", "/mcp") => self.mcp(&request),
                _ => (405, String::new(), request.first_line.clone()),
            };
            let length = body.len();
            let response =
                format!("HTTP/1.1 {status} -\r\n{headers}content-length: {length}\r\n\r\n{body}");
            stream.get_mut().write_all(response.as_bytes())?;
        }
    }

    /// Answers an MCP message. Sessions are named after the server, so no other server knows them.
    fn mcp(&self, request: &Message) -> (u16, String, String) {
        let message: Value = serde_json::from_str(&request.body).unwrap_or_default();
        let result = match message["method"].as_str().unwrap_or_default() {
            "initialize" => json!({
                "protocolVersion": MCP_VERSION,
                "capabilities": { "tools": {} },
                "serverInfo": { "name": self.name, "version": "1" },
            }),
            _ if request.header("mcp-session-id") != self.name => {
                return (404, String::new(), UNKNOWN_SESSION.to_owned());
            }
            "tools/call" => {
                let id = message["params"]["arguments"]["id"].as_str().unwrap_or_default();
                self.processed.lock().unwrap().push(id.to_owned());
                json!({ "content": [{ "type": "text", "text": self.name }] })
            }
            _ => return (202, String::new(), String::new()),
        };
        let headers =
            format!("content-type: application/json\r\nmcp-session-id: {}\r\n", self.name);
        let answer = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        (200, headers, answer.to_string())
    }
}

trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

type Connect = Box<dyn FnMut() -> io::Result<Box<dyn Stream>> + Send>;

/// An HTTP/1.1 client that keeps its connection. Its methods describe a failure as text.
pub struct Client {
    host: String,
    connect: Connect,
    stream: Option<BufReader<Box<dyn Stream>>>,
    mcp_session: Option<String>,
}

impl Client {
    /// Creates a client of the gateway at `address`.
    pub fn of_gateway(address: SocketAddr) -> Self {
        Self::through(address, TcpStream::connect)
    }

    /// Works like [`Self::of_gateway`], but lets `connect` open the connections.
    pub fn through(
        address: SocketAddr,
        connect: impl Fn(SocketAddr) -> io::Result<TcpStream> + Send + 'static,
    ) -> Self {
        let connect: Connect = Box::new(move || {
            let stream = connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(ANSWER_LIMIT))?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        });
        Self { host: address.to_string(), connect, stream: None, mcp_session: None }
    }

    /// Creates a client of the local API of the daemon in `home`.
    pub fn of_daemon(home: &Path) -> Self {
        let socket = home.join("homing.sock");
        let connect: Connect = Box::new(move || {
            let stream = UnixStream::connect(&socket)?;
            stream.set_read_timeout(Some(ANSWER_LIMIT))?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        });
        Self { host: "homing".to_owned(), connect, stream: None, mcp_session: None }
    }

    /// Returns the body of a successful GET request.
    pub fn get(&mut self, path: &str) -> Result<String, String> {
        self.send("GET", path, "", "")?.into_body()
    }

    /// Returns the body of a successful POST request.
    pub fn post(&mut self, path: &str, body: &str) -> Result<String, String> {
        self.send("POST", path, "", body)?.into_body()
    }

    /// Calls the MCP tool `work` and returns its text. As MCP requires, it begins a new session if
    /// the server says that it does not know the current one.
    pub fn call_tool(&mut self, path: &str, id: &str) -> Result<String, String> {
        for _ in 0..=SESSIONS_MAX {
            if self.mcp_session.is_none() {
                self.begin_session(path)?;
            }
            let params = json!({ "name": "work", "arguments": { "id": id } });
            let call =
                json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params });
            let answer = self.send_mcp(path, &call)?;
            if answer.body != UNKNOWN_SESSION {
                let body = answer.into_body()?;
                let answer: Value = serde_json::from_str(&body).unwrap_or_default();
                return answer["result"]["content"][0]["text"]
                    .as_str()
                    .map(str::to_owned)
                    .ok_or(body);
            }
            self.mcp_session = None;
        }
        Err(format!("the server forgot {SESSIONS_MAX} sessions in a row"))
    }

    fn begin_session(&mut self, path: &str) -> Result<(), String> {
        let client = json!({ "name": "test", "version": "1" });
        let params =
            json!({ "protocolVersion": MCP_VERSION, "capabilities": {}, "clientInfo": client });
        let hello = json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params });
        let answer = self.send_mcp(path, &hello)?;
        let session = answer.header("mcp-session-id").to_owned();
        answer.into_body()?;
        self.mcp_session = Some(session);
        let ready = json!({ "jsonrpc": "2.0", "method": "notifications/initialized" });
        let answer = self.send_mcp(path, &ready)?;
        if answer.body == UNKNOWN_SESSION { Ok(()) } else { answer.into_body().map(drop) }
    }

    fn send_mcp(&mut self, path: &str, message: &Value) -> Result<Message, String> {
        let mut headers = "accept: application/json, text/event-stream\r\n".to_owned();
        if let Some(session) = &self.mcp_session {
            headers +=
                &format!("mcp-session-id: {session}\r\nmcp-protocol-version: {MCP_VERSION}\r\n");
        }
        self.send("POST", path, &headers, &message.to_string())
    }

    fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<Message, String> {
        let mut request = format!("{method} {path} HTTP/1.1\r\nhost: {}\r\n{headers}", self.host);
        if !body.is_empty() {
            request +=
                &format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
        }
        request += &format!("\r\n{body}");
        self.exchange(&request).map_err(|error| format!("{method} {path}: {error}"))
    }

    fn exchange(&mut self, request: &str) -> io::Result<Message> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => BufReader::new((self.connect)()?),
        };
        stream.get_mut().write_all(request.as_bytes())?;
        let response = Message::read(&mut stream)?;
        if response.header("connection") != "close" {
            self.stream = Some(stream);
        }
        Ok(response)
    }
}

/// A request or a response.
struct Message {
    first_line: String,
    headers: BTreeMap<String, String>,
    body: String,
}

impl Message {
    fn read(stream: &mut impl BufRead) -> io::Result<Self> {
        let mut message =
            Self { first_line: read_line(stream)?, headers: BTreeMap::new(), body: String::new() };
        while let Some((name, value)) = read_line(stream)?.split_once(':') {
            message.headers.insert(name.to_lowercase(), value.trim().to_owned());
        }
        if message.header("transfer-encoding") != "chunked" {
            let length = message.header("content-length").parse().unwrap_or(0);
            message.body = read_text(stream, length)?;
            return Ok(message);
        }
        loop {
            let length =
                usize::from_str_radix(&read_line(stream)?, 16).map_err(io::Error::other)?;
            message.body += &read_text(stream, length)?;
            read_line(stream)?;
            if length == 0 {
                return Ok(message);
            }
        }
    }

    fn word(&self, index: usize) -> &str {
        self.first_line.split(' ').nth(index).unwrap_or_default()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns the body of a successful response, or else the status and the body.
    fn into_body(self) -> Result<String, String> {
        if self.word(1).starts_with('2') {
            Ok(self.body)
        } else {
            Err(format!("{} {}", self.word(1), self.body))
        }
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if stream.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}

fn read_text(stream: &mut impl Read, length: usize) -> io::Result<String> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes)?;
    String::from_utf8(bytes).map_err(io::Error::other)
}
