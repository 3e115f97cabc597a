//! Reaches hosts outside the mesh, through the daemon's own proxy if one applies.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use homing_api::{ApiError, Code, HOMING};
use homing_http::dial::{self, Dial};
use homing_http::{Authorities, Connection, Outbound, Proxy, Scheme, Stream};
use homing_types::with_causes;
use hyper::body::Incoming;
use hyper::header::PROXY_AUTHORIZATION;
use hyper::http::uri::Authority;
use hyper::{Request, Response, StatusCode, Version};
use tokio::time::timeout;

use crate::client::{Form, Server};
use crate::limits::CONNECT_MAX;
use crate::mesh::MeshStream;
use crate::replay;
use crate::serve::Gateway;

/// A host, and the way to it.
pub(crate) struct ExternalHost<'a> {
    host: &'a str,
    port: u16,
    proxy: Option<Proxy>,
    authorities: Arc<Authorities>,
}

/// The web server on such a host.
struct WebServer<'a> {
    host: &'a ExternalHost<'a>,
    authority: Authority,
}

impl<'a> ExternalHost<'a> {
    pub(crate) fn new(
        gateway: &Gateway,
        scheme: Scheme,
        host: &'a str,
        port: u16,
    ) -> Result<Self, ApiError> {
        let outbound = Outbound::current();
        let proxy =
            outbound.route(scheme, host, port).map_err(|e| no_route(host, port, e.to_string()))?;
        // A shell that sends its programs through this gateway may also have started the daemon.
        let proxy = proxy.filter(|proxy| !gateway.names.contain(&proxy.to_string())).cloned();
        Ok(Self { host, port, proxy, authorities: outbound.authorities })
    }

    /// Waits for DNS, which does not count towards [`CONNECT_MAX`]. Connecting reports a failure.
    async fn look_up(&self) {
        match &self.proxy {
            Some(proxy) => Dial::keeping_addresses().look_up(proxy.host()).await.ok(),
            None => dial::look_up(self.host).await.ok(),
        };
    }

    /// Opens a connection for raw bytes.
    pub(crate) async fn tunnel(&self) -> Result<Box<dyn MeshStream>, ApiError> {
        let Self { host, port, .. } = *self;
        self.look_up().await;
        let connecting = homing_http::connect(self.proxy.as_ref(), &self.authorities, host, port);
        match timeout(CONNECT_MAX, connecting).await {
            Ok(Ok(Connection::Direct(stream))) => Ok(Box::new(stream)),
            Ok(Ok(Connection::Tunnel(stream))) => Ok(Box::new(stream)),
            Ok(Err(error)) => Err(no_route(host, port, error.to_string())),
            Err(_) => {
                Err(ApiError::new(Code::Timeout, format!("{host} port {port} did not respond")))
            }
        }
    }

    /// Sends a plain HTTP request that has an absolute URI. It takes no tunnel, because most
    /// proxies allow those only to port 443.
    pub(crate) async fn send(
        &self,
        gateway: &Gateway,
        mut request: Request<Incoming>,
    ) -> Result<Response<Incoming>, ApiError> {
        if let Some(credentials) = self.proxy.as_ref().and_then(Proxy::credentials) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        let authority = request.uri().authority().cloned().expect("the URI is absolute");
        let server = WebServer { host: self, authority };
        let sent = gateway.external.send(&server, request.map(replay::boxed)).await;
        let response = sent.map_err(|error| {
            ApiError::new(Code::NoRoute, format!("{} did not respond", server.authority))
                .why(with_causes(&error))
        })?;
        match &self.proxy {
            // The client would take this for the gateway's own demand (RFC 9110 §11.7.1).
            Some(proxy) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                let why =
                    format!("the proxy {proxy} asks for a valid user name and password (407)");
                Err(no_route(self.host, self.port, why).hint(format!(
                    "put them in HTTP_PROXY, as in http://USER:PASSWORD@{proxy}, then: {HOMING} restart"
                )))
            }
            _ => Ok(response),
        }
    }
}

#[async_trait]
impl Server for WebServer<'_> {
    fn authority(&self) -> &Authority {
        &self.authority
    }

    fn form(&self) -> Form {
        if self.host.proxy.is_some() { Form::Absolute } else { Form::Origin }
    }

    async fn connect(&self, _: Version) -> io::Result<Box<dyn Stream>> {
        let ExternalHost { host, port, proxy, authorities } = self.host;
        self.host.look_up().await;
        let opened = match proxy {
            Some(proxy) => timeout(CONNECT_MAX, proxy.open(authorities)).await?,
            None => {
                let connecting = homing_http::connect(None, authorities, host, *port);
                timeout(CONNECT_MAX, connecting).await?.map(Connection::into_stream)
            }
        };
        opened.map_err(io::Error::other)
    }
}

fn no_route(host: &str, port: u16, why: String) -> ApiError {
    ApiError::new(Code::NoRoute, format!("{host} port {port} cannot be reached")).why(why)
}
