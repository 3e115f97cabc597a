//! Binds and connects the local addresses that are given on the command line.

use std::io;

use homing_api::places::{Host, LocalAddress};
use homing_api::{ApiError, Code, unix_socket};
use homing_node::local_listener::cannot_bind;
use tokio::net::UdpSocket;

use super::socket::Socket;

pub(crate) async fn bind_udp(at: &Host) -> Result<UdpSocket, ApiError> {
    let bound = UdpSocket::bind((at.host.as_str(), at.port)).await;
    bound.map_err(|error| cannot_bind(&LocalAddress::Udp(at.clone()), &error))
}

pub(crate) async fn connect_udp(to: &Host) -> io::Result<UdpSocket> {
    let mut failed = io::Error::from(io::ErrorKind::NotFound);
    for to in tokio::net::lookup_host((to.host.as_str(), to.port)).await? {
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).await?;
        match socket.connect(to).await {
            Ok(()) => return Ok(socket),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

pub(crate) async fn connect(to: &LocalAddress) -> Result<Socket, ApiError> {
    let connected = match to {
        LocalAddress::Tcp(host) => {
            homing_http::dial::tcp(&host.host, host.port).await.map(Socket::tcp)
        }
        LocalAddress::Unix(path) => unix_socket::connect(path).await.map(Socket::Unix),
        LocalAddress::Udp(_) => Err(io::Error::from(io::ErrorKind::Unsupported)),
    };
    connected.map_err(|error| {
        ApiError::new(Code::TargetDown, format!("nothing is listening on {to}"))
            .why(error.to_string())
            .hint("start the program, or pass a different address to --to")
    })
}
