//! A loopback port, which stays open while a link or session for it is valid.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use homing_http::server::Acceptor;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

use crate::limits::CONNECTIONS_MAX;
use crate::server::{self, Entrance, Logins};
use crate::session::Session;

/// The interval between checks of whether the port is still needed.
const IDLE_CHECK: Duration = Duration::from_secs(60);
/// The delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A listening port. Dropping it closes its connections.
pub(crate) struct Port {
    address: SocketAddr,
    permanent: bool,
    logins: Arc<Mutex<Logins>>,
    task: JoinHandle<()>,
}

impl Port {
    pub(crate) async fn bind(address: SocketAddr, permanent: bool) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let logins = Arc::new(Mutex::new(Logins::new(address.port())));
        let task = tokio::spawn(accept(listener, logins.clone(), permanent));
        Ok(Self { address, permanent, logins, task })
    }

    pub(crate) fn link(&self, session: Session) -> String {
        let token = self.logins.lock().links.issue(Instant::now(), session);
        format!("http://{}/login?token={token}", self.address)
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.permanent || self.logins.lock().any_valid()
    }

    /// Invalidates all links and sessions, and returns whether there were any.
    pub(crate) fn sign_out(&self) -> bool {
        std::mem::replace(&mut *self.logins.lock(), Logins::new(self.address.port())).any_valid()
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: TcpListener, logins: Arc<Mutex<Logins>>, permanent: bool) {
    let (acceptor, mut connections) =
        (Acceptor::new(CONNECTIONS_MAX, ACCEPT_BACKOFF), JoinSet::new());
    loop {
        while connections.try_join_next().is_some() {}
        match tokio::time::timeout(IDLE_CHECK, acceptor.next(|| listener.accept())).await {
            Ok(((stream, _), permit)) => {
                let _ = stream.set_nodelay(true);
                let served = server::serve(Box::new(stream), Entrance::Loopback(logins.clone()));
                connections.spawn(served.map(|()| drop(permit)));
            }
            Err(_) if permanent || logins.lock().any_valid() => {}
            Err(_) => return,
        }
    }
}
