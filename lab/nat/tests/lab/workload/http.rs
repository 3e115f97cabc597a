//! The HTTP/1.1 framing that an event stream needs (RFC 9112).

use std::io::{self, BufRead, BufReader, Read};
use std::net::TcpStream;

/// Reads up to the first empty line, and no further.
pub(super) fn read_head(mut socket: &TcpStream) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    Ok(head)
}

/// Frames one chunk. An empty one ends the body.
pub(super) fn chunk(data: &[u8]) -> Vec<u8> {
    [format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat()
}

/// Reads a chunked body, and fails if it is cut off.
pub(super) struct Chunks(io::Take<BufReader<TcpStream>>);

impl Chunks {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self(BufReader::new(socket).take(0))
    }

    fn next_length(&mut self) -> io::Result<u64> {
        for line in self.0.get_mut().lines() {
            let line = line?;
            if !line.is_empty() {
                return u64::from_str_radix(&line, 16).map_err(io::Error::other);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.limit() == 0 {
            let length = self.next_length()?;
            self.0.set_limit(length);
        }
        self.0.read(buffer)
    }
}
