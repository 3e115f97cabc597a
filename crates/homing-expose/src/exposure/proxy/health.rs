//! Asks a web server's health path.

use std::pin::pin;

use homing_types::NodeId;
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;

use super::Proxy;
use crate::exposure::admission::Applicant;
use crate::exposure::secret;

impl Proxy {
    /// Returns the status of `GET path`, or `None` if there is no answer. Unlike a caller's path,
    /// this one need not be below the exposed URL. Each check has a new connection, because a server
    /// can keep an old one and take no others.
    pub(crate) async fn status_of(&self, path: &str, me: NodeId) -> Option<StatusCode> {
        let request = Request::get(path)
            .header(HOST, self.server.authority.as_str())
            .header(USER_AGENT, "homing-health")
            .header(CONNECTION, "close");
        let mut request = request.body(Empty::<Bytes>::new()).ok()?;
        if let Some(file) = &self.header_file {
            secret::request::add(&file.current().await?, request.headers_mut());
        }

        let wire = self.server.http1.connect(Applicant::checking(me)).await.ok()?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(wire)).await.ok()?;
        let mut response = pin!(sender.send_request(request));
        let response = tokio::select! {
            response = &mut response => response,
            _ = connection => response.await,
        };
        Some(response.ok()?.status())
    }
}
