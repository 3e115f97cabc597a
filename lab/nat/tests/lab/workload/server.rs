//! The listener behind a workload's services, which hands both ends of a connection to the test.

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use anyhow::{Context, Result};
use homing_nat_lab::sockets::Sockets;
use homing_testing::WAIT_LIMIT;

use super::http::read_head;

/// The word that tells the workload's connections from the daemon's health checks.
pub(super) const MARK: &str = "workload";

pub(super) struct Server {
    pub(super) port: u16,
    listener: TcpListener,
    accepted: Receiver<TcpStream>,
}

pub(super) struct Connection {
    pub(super) client: TcpStream,
    pub(super) server: TcpStream,
}

impl Server {
    pub(super) fn start(sockets: &Sockets) -> Result<Self> {
        let listener = sockets.listen((Ipv4Addr::UNSPECIFIED, 0).into())?;
        let (sender, accepted) = mpsc::channel();
        let copy = listener.try_clone()?;
        thread::spawn(move || {
            for socket in copy.incoming().map_while(Result::ok) {
                let sender = sender.clone();
                thread::spawn(move || answer(socket, &sender));
            }
        });
        Ok(Self { port: listener.local_addr()?.port(), listener, accepted })
    }

    /// Sends `head`, which must contain [`MARK`], and waits for it to arrive here.
    pub(super) fn accept(&self, mut client: TcpStream, head: &str) -> Result<Connection> {
        client.write_all(format!("{head}\r\n\r\n").as_bytes())?;
        let server = self.accepted.recv_timeout(WAIT_LIMIT);
        Ok(Connection { client, server: server.with_context(|| format!("sending {head:?}"))? })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // This wakes the thread that accepts.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

fn answer(mut socket: TcpStream, accepted: &Sender<TcpStream>) -> io::Result<()> {
    if read_head(&socket)?.contains(MARK) {
        return accepted.send(socket).map_err(io::Error::other);
    }
    socket.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}
