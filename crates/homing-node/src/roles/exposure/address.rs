//! The socket address of a server behind a service.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::limits::CONNECT_TIMEOUT;
use crate::handles::local::Local;

/// The socket address behind a service.
#[derive(Clone, Debug)]
pub(super) enum TargetAddress {
    /// A TCP address. `localhost` always means loopback and bypasses the resolver.
    Tcp {
        host: Arc<str>,
        port: u16,
    },
    Unix {
        path: Arc<PathBuf>,
    },
}

impl TargetAddress {
    /// Connects within [`CONNECT_TIMEOUT`].
    pub(super) async fn connect(&self) -> io::Result<Local> {
        let connecting = async {
            match self {
                TargetAddress::Tcp { host, port } => tcp(host, *port).await.map(Local::Tcp),
                TargetAddress::Unix { path } => UnixStream::connect(&**path).await.map(Local::Unix),
            }
        };
        timeout(CONNECT_TIMEOUT, connecting).await?
    }
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = match host {
        "localhost" => match TcpStream::connect(("127.0.0.1", port)).await {
            Err(error) => TcpStream::connect(("::1", port)).await.map_err(|_| error)?,
            Ok(stream) => stream,
        },
        host => TcpStream::connect((host, port)).await?,
    };
    stream.set_nodelay(true).ok();
    Ok(stream)
}
