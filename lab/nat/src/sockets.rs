//! TCP sockets inside a namespace, for servers and clients that run in the test's own process.
//!
//! A socket stays in the namespace in which it was created. `lab-probe sockets` runs there, creates
//! sockets on request and passes them over its standard input, which is a Unix socket.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::sync::{Mutex, PoisonError};

use homing_testing::WAIT_LIMIT;
use homing_testing::namespace::Namespace;
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketType,
};

const BACKLOG: i32 = 128;

/// The flags for receiving and sending. The lab runs only on Linux, but compiles everywhere.
#[cfg(target_os = "linux")]
const FLAGS: (RecvFlags, SendFlags) = (RecvFlags::CMSG_CLOEXEC, SendFlags::NOSIGNAL);
#[cfg(not(target_os = "linux"))]
const FLAGS: (RecvFlags, SendFlags) = (RecvFlags::empty(), SendFlags::empty());

/// A source of sockets in one namespace.
#[derive(Debug)]
pub struct Sockets {
    supplier: Child,
    channel: Mutex<UnixStream>,
}

impl Sockets {
    /// Starts `probe`, the path of `lab-probe`, in `namespace`.
    pub fn open(namespace: &Namespace, probe: &str) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(WAIT_LIMIT))?;
        let supplier =
            namespace.command(probe).arg("sockets").stdin(OwnedFd::from(theirs)).spawn()?;
        Ok(Self { supplier, channel: Mutex::new(ours) })
    }

    /// Listens on an IPv4 address of the namespace.
    pub fn listen(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = self.take()?;
        net::bind(&socket, &address)?;
        net::listen(&socket, BACKLOG)?;
        Ok(socket.into())
    }

    /// Connects from the namespace to an IPv4 address.
    pub fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = self.take()?;
        net::connect(&socket, &address)?;
        Ok(socket.into())
    }

    fn take(&self) -> io::Result<OwnedFd> {
        let mut channel = self.channel.lock().unwrap_or_else(PoisonError::into_inner);
        channel.write_all(&[0])?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let (mut control, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
        let mut bytes = [IoSliceMut::new(&mut byte)];
        net::recvmsg(&*channel, &mut bytes, &mut control, FLAGS.0)?;
        let socket = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
            _ => None,
        });
        socket.ok_or_else(|| io::Error::other("lab-probe passed no socket"))
    }
}

impl Drop for Sockets {
    fn drop(&mut self) {
        let _ = self.supplier.kill();
        let _ = self.supplier.wait();
    }
}

/// Answers each byte on standard input with a new socket, until the input ends.
pub fn supply() -> io::Result<()> {
    let mut channel = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    while channel.read(&mut [0])? == 1 {
        let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
        let sockets = [socket.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&sockets));
        net::sendmsg(&channel, &[IoSlice::new(&[0])], &mut control, FLAGS.1)?;
    }
    Ok(())
}
