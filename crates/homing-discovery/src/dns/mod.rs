//! An optional DNS server that resolves `NAME.agent.internal` for unmodified programs.
//!
//! It is authoritative for two zones, never forwards, and queries the network only with `dns.scope
//! = "all"`. `zone` parses names and `answer` builds responses. An unavailable port raises the
//! `dns_off` health item. `homing dns setup` prints the resolver configuration.

mod answer;
mod limits;
mod zone;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use homing_home::config::DnsConfig;
use homing_http::server::Acceptor;
use homing_os::{boxed, task};
use homing_streams::dialer::Dialer;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use answer::Responder;

/// Serves until the node stops, and returns the address. Returns `None` if DNS is disabled or the
/// port is unavailable.
#[boxed]
pub async fn start(wanted: &DnsConfig, dialer: &Dialer) -> Option<SocketAddr> {
    let Dialer { agent, health, .. } = dialer;
    let addr = wanted.listen?;
    let off = |error| health.raise("dns_off", format!("cannot listen on {addr}: {error}"));
    let (listen, udp, tcp) = bind(addr).await.map_err(off).ok()?;
    let handler = Arc::new(Handler {
        responder: Responder { dialer: dialer.clone(), scope: wanted.scope },
        places: Arc::new(Semaphore::new(limits::QUESTIONS_MAX)),
        pace: Mutex::default(),
    });
    agent.spawn(handler.clone().datagrams(Arc::new(udp)));
    agent.spawn(handler.connections(tcp));
    Some(listen)
}

/// Binds UDP and TCP on the same port.
async fn bind(addr: SocketAddr) -> io::Result<(SocketAddr, UdpSocket, TcpListener)> {
    let tcp = TcpListener::bind(addr).await?;
    let listen = tcp.local_addr()?;
    Ok((listen, UdpSocket::bind(listen).await?, tcp))
}

/// Counts queries in the current second.
#[derive(Default)]
struct RateWindow {
    second: u64,
    questions: u32,
}

/// The query handler.
struct Handler {
    responder: Responder,
    places: Arc<Semaphore>,
    pace: Mutex<RateWindow>,
}

impl Handler {
    async fn datagrams(self: Arc<Self>, socket: Arc<UdpSocket>) {
        let mut buffer = [0; limits::UDP_BYTES_MAX];
        loop {
            let (length, from) = match socket.recv_from(&mut buffer).await {
                Ok(received) => received,
                // Back off after an ICMP error or a resource shortage.
                Err(_) => {
                    tokio::time::sleep(limits::IDLE / 100).await;
                    continue;
                }
            };
            let Ok(place) = self.places.clone().try_acquire_owned() else { continue };
            let (handler, socket) = (self.clone(), socket.clone());
            let question = buffer[..length].to_vec();
            task::spawn(async move {
                if let Some(answer) = handler.answer(&question, true).await {
                    socket.send_to(&answer, from).await.ok();
                }
                drop(place);
            });
        }
    }

    async fn connections(self: Arc<Self>, listener: TcpListener) {
        let acceptor = Acceptor::new(limits::CONNECTIONS_MAX, limits::IDLE / 100);
        acceptor.serve(listener, |stream| self.clone().serve_connection(stream)).await;
    }

    /// Answers the queries on one TCP connection in order (RFC 1035 §4.2.2, RFC 7766).
    async fn serve_connection(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let length = usize::from(timeout(limits::IDLE, stream.read_u16()).await??);
            if length > limits::TCP_QUESTION_BYTES_MAX {
                return Ok(());
            }
            let mut question = vec![0; length];
            timeout(limits::IDLE, stream.read_exact(&mut question)).await??;
            let Some(answer) = self.answer(&question, false).await else { return Ok(()) };
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            let framed = [&length.to_be_bytes()[..], &answer].concat();
            timeout(limits::IDLE, stream.write_all(&framed)).await??;
        }
    }

    async fn answer(&self, question: &[u8], over_udp: bool) -> Option<Vec<u8>> {
        if !self.within_rate_limit() {
            return None;
        }
        self.responder.answer(question, over_udp).await
    }

    fn within_rate_limit(&self) -> bool {
        let second = self.responder.dialer.agent.clock.mono().0 / 1_000_000;
        let mut pace = self.pace.lock();
        if pace.second != second {
            *pace = RateWindow { second, questions: 0 };
        }
        pace.questions += 1;
        pace.questions <= limits::QUESTIONS_PER_SECOND_MAX
    }
}
