//! An HTTP/1.1 client for other registries, over the tunnel, TCP or TLS.
//!
//! Responses are limited in size, and the caller sets the timeout. Redirects are not followed, so
//! only configured or authenticated peers are contacted.

use std::fmt;

use axum::body::Bytes;
use homing_http::{Outbound, client};
use homing_types::{NodeId, Service, with_causes};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header;
use url::Url;

use crate::network::Network;

/// The name of the registry's tunnel service.
pub const REGISTRY_SERVICE: &str = "registry";
/// Large enough for 100 hits with 2 MiB of cards in base64url.
const ANSWER_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// Another registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Peer {
    /// A node reached through the tunnel.
    Node(NodeId),
    /// A configured URL.
    Url(Url),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => id.fmt(f),
            Self::Url(url) => url.as_str().trim_end_matches('/').fmt(f),
        }
    }
}

/// Posts JSON and returns the status and body, or a human-readable error.
pub(super) async fn post(
    network: &dyn Network,
    peer: &Peer,
    path: &str,
    json: Bytes,
) -> Result<(u16, Bytes), String> {
    match peer {
        Peer::Node(id) => post_to_node(network, *id, path, json).await,
        Peer::Url(url) => post_to_url(url, path, "application/json", json).await,
    }
}

async fn post_to_node(
    network: &dyn Network,
    id: NodeId,
    path: &str,
    json: Bytes,
) -> Result<(u16, Bytes), String> {
    let service: Service = REGISTRY_SERVICE.parse().expect("a label");
    let stream = network.open(id, &service).await.map_err(|e| e.to_string())?;
    let request = hyper::Request::post(path)
        .header(header::HOST, format!("[{}]", homing_types::Address::of(&id)))
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .body(Full::new(json))
        .map_err(|e| e.to_string())?;
    read(client::send(stream, request).await.map_err(|e| e.to_string())?).await
}

pub(super) async fn post_to_url(
    base: &Url,
    path: &str,
    media: &str,
    body: Bytes,
) -> Result<(u16, Bytes), String> {
    let client = Outbound::current().http_client(base).map_err(|e| e.to_string())?;
    let mut url = base.clone();
    url.set_query(None);
    url.set_fragment(None);
    let exchange = async {
        let request = client
            .build()?
            .post(format!("{}{path}", url.as_str().trim_end_matches('/')))
            .header(header::CONTENT_TYPE, media)
            .header(header::ACCEPT, media);
        request.body(body).send().await
    };
    let response = exchange.await.map_err(|e| with_causes(&e.without_url()))?;
    read(hyper::Response::from(response)).await
}

async fn read<B>(response: hyper::Response<B>) -> Result<(u16, Bytes), String>
where
    B: hyper::body::Body<Error: std::error::Error + Send + Sync + 'static>,
{
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
    Ok((status, body.map_err(|e| e.to_string())?.to_bytes()))
}
