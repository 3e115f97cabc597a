//! Compares HTTP through the gateway and an exposed service with HTTP on a direct connection.

mod cases;
mod http1;
mod http2;
mod independence;
mod outcomes;
#[cfg(target_os = "linux")]
mod uploads;
pub(super) mod wire;

use super::forward::{forward, pair};
use crate::support::{Home, Running};

/// A way to a server.
struct Route {
    name: &'static str,
    address: String,
    host: String,
    /// What comes before the path in the request line.
    prefix: String,
}

impl Route {
    fn direct(address: &str) -> Self {
        Self {
            name: "direct",
            address: address.into(),
            host: address.into(),
            prefix: String::new(),
        }
    }

    fn all(server: &str, forward: &str, gateway: &str) -> [Self; 4] {
        let proxied = |name, host: &str| Self {
            name,
            address: gateway.into(),
            host: host.into(),
            prefix: format!("http://{host}"),
        };
        [
            Self { name: "forward", ..Self::direct(forward) },
            Self { name: "by path", prefix: "/@agent-b/web".into(), ..Self::direct(gateway) },
            proxied("by name", "web.agent-b.agent.internal"),
            proxied("outside the mesh", server),
        ]
    }

    /// Sends a request, which lacks `Host`, on a new connection.
    fn send(&self, request: &str) -> wire::Socket {
        let request = request.replacen(' ', &format!(" {}", self.prefix), 1);
        let request = request.replacen("\r\n", &format!("\r\nHost: {}\r\n", self.host), 1);
        let mut socket = wire::connect(&self.address);
        wire::write(&mut socket, &request).expect(self.name);
        socket
    }
}

/// Two agents, of which one exposes a server and the other calls it.
struct World {
    routes: [Route; 4],
    _forward: Running,
    homes: [Home; 3],
}

impl World {
    fn exposing(server: &str) -> Self {
        let (caller, host, relay, _) = pair();
        host.json(&["expose", server, "--name", "web", "--http"]);
        let (_forward, port) = forward(&caller, &["0", "agent-b:web"]);
        let info = caller.json(&["info"]);
        let routes = Route::all(server, &port, info["gateway"]["listen"].as_str().unwrap());
        Self { routes, _forward, homes: [caller, host, relay] }
    }

    fn forward(&self) -> &Route {
        &self.routes[0]
    }

    fn mesh_routes(&self) -> &[Route] {
        &self.routes[..3]
    }
}
