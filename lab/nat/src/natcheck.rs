//! Classifies a NAT with plain UDP sockets, following RFC 5780.
//!
//! A *reflector* has two public addresses with two ports each. A request selects the socket that
//! replies, and the reply contains the observed source address.
//!
//! ```text
//! question: a serial byte, then s(ame), p(ort differs), i(p differs) or b(oth differ)
//! answer:   the serial byte, then "IP:PORT"
//! ```
//! The mapping test compares what three of the sockets observe. The filtering test contacts one and
//! has the others reply. A question that is repeated may be answered twice, and the serial keeps
//! the second answer from being taken for that of the next question.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::nat::{Filtering, Mapping};

/// The two ports of the reflector.
pub const PORTS: [u16; 2] = [3478, 3479];

/// The silence that counts as a dropped packet, long enough for a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_millis(400);

/// Attempts before giving up. Each lost ARP request delays the first packet by a second.
const TRIES: usize = 8;

/// Answers probes on both addresses until the process exits, and calls `ready` first.
///
/// # Errors
/// When a socket cannot be bound.
pub fn reflect(addresses: [Ipv4Addr; 2], ready: impl FnOnce()) -> io::Result<()> {
    let mut sockets = Vec::new();
    for address in addresses {
        for port in PORTS {
            sockets.push(UdpSocket::bind((address, port))?);
        }
    }
    let sockets = Arc::new(sockets);
    let serve = |index: usize| {
        let sockets = Arc::clone(&sockets);
        thread::spawn(move || answer_all(&sockets, index))
    };
    let threads: Vec<_> = (0..sockets.len()).map(serve).collect();
    ready();
    for thread in threads {
        thread.join().map_err(|_| io::Error::other("a reflector thread panicked"))??;
    }
    Ok(())
}

/// Serves one socket; index bit 0 is the port, bit 1 the address.
fn answer_all(sockets: &[UdpSocket], index: usize) -> io::Result<()> {
    let mut question = [0; 16];
    loop {
        let (length, source) = sockets[index].recv_from(&mut question)?;
        let [serial, kind] = question[..length] else { continue };
        let Some(flip) = b"spib".iter().position(|known| *known == kind) else { continue };
        let answer = [&[serial][..], source.to_string().as_bytes()].concat();
        sockets[index ^ flip].send_to(&answer, source)?;
    }
}

/// Classifies the NAT between this host and a reflector. Fails only if a socket cannot be bound.
pub fn classify(addresses: [Ipv4Addr; 2]) -> io::Result<(Mapping, Filtering)> {
    let mapping = mapping(addresses)?;
    if mapping == Mapping::None {
        return Ok((Mapping::None, Filtering::None));
    }
    Ok((mapping, filtering(addresses)?))
}

/// Reports one socket's external address, and every change, until killed or the socket fails.
pub fn follow(reflector: Ipv4Addr, mut tell: impl FnMut(&str)) -> io::Result<()> {
    let mut probe = Probe::bind(Ipv4Addr::UNSPECIFIED)?;
    let mut last = String::new();
    loop {
        if let Some(seen) = probe.ask(SocketAddrV4::new(reflector, PORTS[0]), b's')?
            && seen != last
        {
            tell(&seen);
            last = seen;
        }
        thread::sleep(Duration::from_millis(50));
    }
}

fn mapping([first, second]: [Ipv4Addr; 2]) -> io::Result<Mapping> {
    let mut probe = Probe::bind(Ipv4Addr::UNSPECIFIED)?;
    let mut seen = |address, port| probe.ask(SocketAddrV4::new(address, port), b's');
    let Some(base) = seen(first, PORTS[0])? else { return Ok(Mapping::None) };
    let other_port = seen(first, PORTS[1])?;
    let other_address = seen(second, PORTS[0])?;
    Ok(match (other_port == Some(base.clone()), other_address == Some(base)) {
        (true, true) => Mapping::EndpointIndependent,
        (true, false) => Mapping::Address,
        (false, _) => Mapping::AddressAndPort,
    })
}

fn filtering([first, _]: [Ipv4Addr; 2]) -> io::Result<Filtering> {
    let mut probe = Probe::bind(Ipv4Addr::UNSPECIFIED)?;
    let target = SocketAddrV4::new(first, PORTS[0]);
    probe.ask(target, b's')?;
    if probe.ask(target, b'b')?.is_some() && probe.ask(target, b'i')?.is_some() {
        return Ok(Filtering::EndpointIndependent);
    }
    Ok(match probe.ask(target, b'p')? {
        Some(_) => Filtering::Address,
        None => Filtering::AddressAndPort,
    })
}

/// A socket that asks a reflector.
struct Probe {
    socket: UdpSocket,
    serial: u8,
}

impl Probe {
    fn bind(address: Ipv4Addr) -> io::Result<Self> {
        let socket = UdpSocket::bind((address, 0))?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self { socket, serial: 0 })
    }

    /// Sends a question, with retries.
    fn ask(&mut self, target: SocketAddrV4, kind: u8) -> io::Result<Option<String>> {
        self.serial = self.serial.wrapping_add(1);
        for _ in 0..TRIES {
            self.socket.send_to(&[self.serial, kind], target)?;
            match self.answer() {
                Err(error) if is_silence(&error) => {}
                answer => return answer.map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the answer to the last question, and skips those to earlier ones.
    fn answer(&self) -> io::Result<String> {
        let mut answer = [0; 64];
        loop {
            let length = self.socket.recv(&mut answer)?;
            if let Some(seen) = answer[..length].strip_prefix(&[self.serial]) {
                return Ok(String::from_utf8_lossy(seen).into_owned());
            }
        }
    }
}

fn is_silence(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut | ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_answer_to_one_question_does_not_answer_the_next() {
        let mut probe = Probe::bind(Ipv4Addr::LOCALHOST).unwrap();
        let reflector = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let target = SocketAddrV4::new(Ipv4Addr::LOCALHOST, reflector.local_addr().unwrap().port());
        for answer in [&b"\x01first"[..], b"\x01first", b"\x01first", b"\x02second"] {
            reflector.send_to(answer, probe.socket.local_addr().unwrap()).unwrap();
        }
        assert_eq!(probe.ask(target, b's').unwrap().as_deref(), Some("first"));
        assert_eq!(probe.ask(target, b's').unwrap().as_deref(), Some("second"));
    }
}
