//! An HTTP/1 client and server on plain sockets, which share no code with the proxies.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use homing_testing::WAIT_LIMIT;

pub(crate) type Socket = BufReader<TcpStream>;

/// A request or response. Text is Latin-1, so that each character stands for one byte.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Message {
    pub(crate) line: String,
    pub(crate) fields: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Vec<(String, String)>,
}

impl Message {
    pub(crate) fn read_head(socket: &mut Socket) -> io::Result<Self> {
        Ok(Self { line: read_line(socket)?, fields: read_fields(socket)?, ..Self::default() })
    }

    /// Reads the body by RFC 9112 §6.3, and fails if it is incomplete.
    pub(crate) fn read_body(&mut self, socket: &mut Socket) -> io::Result<()> {
        if self.field("transfer-encoding").is_some_and(|codings| codings.ends_with("chunked")) {
            loop {
                let line = read_line(socket)?;
                let size = usize::from_str_radix(line.split(';').next().unwrap(), 16);
                match size.map_err(io::Error::other)? {
                    0 => break,
                    size => self.read_bytes(socket, size)?,
                }
                read_line(socket)?;
            }
            self.trailers = read_fields(socket)?;
        } else if let Some(length) = self.field("content-length") {
            let length = length.split(',').next().unwrap().parse().map_err(io::Error::other)?;
            self.read_bytes(socket, length)?;
        } else if self.line.starts_with("HTTP/") {
            socket.read_to_end(&mut self.body)?;
        }
        Ok(())
    }

    fn read_bytes(&mut self, socket: &mut Socket, count: usize) -> io::Result<()> {
        let read = socket.take(count as u64).read_to_end(&mut self.body)?;
        if read == count { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|field| field.0 == name).map(|field| field.1.as_str())
    }

    pub(crate) fn status(&self) -> &str {
        self.line.split(' ').nth(1).unwrap_or_default()
    }

    /// Leaves what a proxy must not change.
    pub(crate) fn end_to_end(mut self) -> Self {
        const OWN: [&str; 6] = [
            "connection",
            "content-length",
            "content-security-policy",
            "date",
            "host",
            "traceparent",
        ];
        self.line = self.line.replace("HTTP/1.0", "HTTP/1.1");
        self.fields.retain_mut(|(name, value)| {
            if name == "transfer-encoding" {
                *value = value.trim_end_matches("chunked").trim_end_matches(", ").to_owned();
                return !value.is_empty();
            }
            !OWN.contains(&name.as_str()) && !name.starts_with("homing-")
        });
        // Only the order among fields of one name has a meaning.
        self.fields.sort_by(|a, b| a.0.cmp(&b.0));
        self
    }
}

fn read_line(socket: &mut Socket) -> io::Result<String> {
    let mut line = Vec::new();
    socket.read_until(b'\n', &mut line)?;
    let line = line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(line.trim_ascii_end().iter().copied().map(char::from).collect())
}

fn read_fields(socket: &mut Socket) -> io::Result<Vec<(String, String)>> {
    let mut fields: Vec<(String, String)> = Vec::new();
    loop {
        let line = read_line(socket)?;
        if line.starts_with(' ') {
            fields.last_mut().unwrap().1.push_str(&line);
        } else if let Some((name, value)) = line.split_once(':') {
            fields.push((name.trim().to_lowercase(), value.trim().to_owned()));
        } else {
            return Ok(fields);
        }
    }
}

pub(crate) fn write(socket: &mut Socket, text: &str) -> io::Result<()> {
    let bytes: Vec<u8> = text.chars().map(|letter| letter.try_into().unwrap()).collect();
    socket.get_mut().write_all(&bytes)
}

pub(crate) fn connect(address: &str) -> Socket {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    socket.set_write_timeout(Some(WAIT_LIMIT)).unwrap();
    BufReader::new(socket)
}

/// Starts a server that closes each connection when `serve` returns, and returns its address.
pub(crate) fn server(
    serve: impl Fn(&mut Socket) -> io::Result<()> + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serve = Arc::new(serve);
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(&mut BufReader::new(socket)));
        }
    });
    address
}
