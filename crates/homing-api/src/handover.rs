//! Passes a program's connected socket to the daemon, so that stream data bypasses the program.
//!
//! ```text
//! program → daemon   POST … Upgrade: homing-socket
//! program ← daemon   101, then a zero byte: ready to receive a descriptor
//! program → daemon   a zero byte with the socket attached
//! program ← daemon   a zero byte if the stream ended cleanly, then close;
//!                    otherwise GET /v1/streams/{id} has the reason
//! ```
//! The socket is sent with `SCM_RIGHTS` (unix(7)). Both processes share one open file, whose flags
//! and options then belong to the daemon. The program first sets `SO_LINGER` to zero, and the
//! daemon clears it after the last byte, so the other end sees a reset if either process dies. If
//! the program dies, the daemon aborts the stream. A program that has shut its socket down can send
//! another zero byte and disconnect; the daemon then completes the stream without it.
//!
//! macOS discards the input of a socket that only a queued message refers to. A program that wants
//! to close its copy therefore attaches the socket to the byte 1, and waits for a zero byte.

mod flags;

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer, SendAncillaryMessage, recvmsg,
    sendmsg,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

/// The payload of every message; ancillary data needs at least one byte.
const BYTE: u8 = 0;
/// The payload with which a program asks the daemon to confirm that it has the socket.
const RECEIPT_REQUEST: u8 = 1;

/// Signals that the daemon is ready for the socket.
///
/// # Errors
/// Fails if the program has disconnected.
pub async fn invite(program: &mut UnixStream) -> io::Result<()> {
    program.write_all(&[BYTE]).await
}

/// Waits until the daemon is ready for the socket; `read` holds bytes already read from it.
///
/// # Errors
/// Fails if the daemon has disconnected or sent something else.
pub async fn invited(daemon: &mut UnixStream, read: &[u8]) -> io::Result<()> {
    let received = match read {
        [] => daemon.read_u8().await?,
        [received] => *received,
        _ => !BYTE,
    };
    if received == BYTE { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Sends the socket, leaving the caller's descriptor open.
///
/// # Errors
/// Fails if the daemon has disconnected.
pub async fn give(daemon: &UnixStream, socket: BorrowedFd<'_>) -> io::Result<()> {
    give_all(daemon, &[socket]).await
}

/// Sends a socket and, for a socket pair, its other end.
pub(crate) async fn give_all(daemon: &UnixStream, sockets: &[BorrowedFd<'_>]) -> io::Result<()> {
    give_with(daemon, sockets, &[BYTE]).await.map(drop)
}

/// Sends one or two sockets with the first of `bytes`, and returns how many bytes have gone.
///
/// # Errors
/// Fails if the other side has disconnected.
pub async fn give_with(
    other: &UnixStream,
    sockets: &[BorrowedFd<'_>],
    bytes: &[u8],
) -> io::Result<usize> {
    let send = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut beside = SendAncillaryBuffer::new(&mut space);
        let fits = beside.push(SendAncillaryMessage::ScmRights(sockets));
        debug_assert!(fits, "the buffer holds two descriptors");
        Ok(sendmsg(other, &[IoSlice::new(bytes)], &mut beside, flags::for_sending(other)?)?)
    };
    other.async_io(Interest::WRITABLE, send).await
}

/// Receives the socket.
///
/// # Errors
/// Fails if the program has disconnected or sent no socket.
pub async fn take(program: &UnixStream) -> io::Result<OwnedFd> {
    take_pair(program).await.map(|(socket, _)| socket)
}

/// Waits for the socket and, if the program sent a socket pair, its other end.
///
/// # Errors
/// If the program has exited or sent no socket.
pub async fn take_pair(program: &UnixStream) -> io::Result<(OwnedFd, Option<OwnedFd>)> {
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let (mut beside, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
        let mut bytes = [IoSliceMut::new(&mut byte)];
        recvmsg(program, &mut bytes, &mut beside, flags::RECEIVING)?;
        let sent = beside.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut sockets) => Some((sockets.next()?, sockets.next())),
            _ => None,
        });
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "no socket was received");
        let (socket, other_end) = sent.ok_or_else(missing)?;
        std::iter::once(&socket).chain(&other_end).try_for_each(flags::after_receiving)?;
        Ok((socket, other_end, byte))
    };
    let (socket, other_end, byte) = program.async_io(Interest::READABLE, receive).await?;
    if byte == [RECEIPT_REQUEST] {
        let confirm = || Ok(rustix::net::send(program, &[BYTE], flags::for_sending(program)?)?);
        program.async_io(Interest::WRITABLE, confirm).await?;
    }
    Ok((socket, other_end))
}

/// Signals that the stream ended cleanly.
///
/// # Errors
/// Fails if the program has disconnected.
pub async fn end(program: &mut UnixStream) -> io::Result<()> {
    program.write_all(&[BYTE]).await
}

/// Waits until the other side closes or writes, and returns whether it signalled a clean end.
pub async fn ended(other: &mut UnixStream) -> bool {
    other.read_u8().await.is_ok_and(|received| received == BYTE)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    #[tokio::test]
    async fn a_passed_socket_stays_open_for_the_sender() {
        let (mut daemon, mut program) = UnixStream::pair().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut mine = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut other, _) = listener.accept().unwrap();
        invite(&mut program).await.unwrap();
        invited(&mut daemon, &[]).await.unwrap();
        give(&daemon, mine.as_fd()).await.unwrap();
        let mut theirs = TcpStream::from(take(&program).await.unwrap());
        theirs.write_all(b"a").unwrap();
        drop(theirs);
        mine.write_all(b"b").unwrap();
        let mut both = [0; 2];
        other.read_exact(&mut both).unwrap();
        assert_eq!(&both, b"ab");
        end(&mut program).await.unwrap();
        assert!(ended(&mut daemon).await);
        drop(daemon);
        assert!(!ended(&mut program).await);
    }

    #[tokio::test]
    async fn a_receipt_is_sent_only_on_request() {
        for (byte, expected) in [(BYTE, &[][..]), (RECEIPT_REQUEST, &[BYTE])] {
            let (mut daemon, program) = UnixStream::pair().unwrap();
            let (socket, _other) = UnixStream::pair().unwrap();
            let sockets = [socket.as_fd()];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut beside = SendAncillaryBuffer::new(&mut space);
            beside.push(SendAncillaryMessage::ScmRights(&sockets));
            let flags = flags::for_sending(&daemon).unwrap();
            sendmsg(&daemon, &[IoSlice::new(&[byte])], &mut beside, flags).unwrap();
            let taken = take(&program).await.unwrap();
            assert_eq!(rustix::io::fcntl_getfd(taken), Ok(rustix::io::FdFlags::CLOEXEC));
            drop(program);
            let mut answer = Vec::new();
            daemon.read_to_end(&mut answer).await.unwrap();
            assert_eq!(answer, expected);
        }
    }

    #[tokio::test]
    async fn a_byte_without_a_socket_is_an_error() {
        let (mut daemon, program) = UnixStream::pair().unwrap();
        invite(&mut daemon).await.unwrap();
        assert_eq!(take(&program).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        drop(daemon);
        assert_eq!(take(&program).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
