//! Sends HTTP/1 requests over an open stream, and reads responses of limited size.

use std::error::Error;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::Stream;

/// Starts HTTP/1.1 on a stream. The connection ends with an upgrade, or once the sender and the last
/// response are dropped.
///
/// # Errors
/// If the stream fails.
pub async fn handshake<B>(stream: impl Stream + 'static) -> hyper::Result<SendRequest<B>>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Sends a stream's only request, and waits for the response's headers.
///
/// # Errors
/// If the stream fails or the response is not HTTP.
pub async fn send<B>(
    stream: impl Stream + 'static,
    request: Request<B>,
) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    handshake(stream).await?.send_request(request).await
}

/// Returns the stream that follows a response with status 101.
///
/// # Errors
/// If the connection has failed or was not upgraded.
pub async fn upgraded(response: Response<Incoming>) -> hyper::Result<Box<dyn Stream>> {
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

/// Requests a path with HTTP/1.0 and half-closes the stream. Returns the response's head and body,
/// cut off after `bytes_max`, or `None` if there is no such text.
pub async fn fetch_text(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    bytes_max: u64,
) -> Option<(String, String)> {
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.ok()?;
    stream.shutdown().await.ok()?;
    let mut response = String::new();
    stream.take(bytes_max).read_to_string(&mut response).await.ok()?;
    response.split_once("\r\n\r\n").map(|(head, body)| (head.to_owned(), body.to_owned()))
}

/// Reads the body of a response, or returns `None` if it exceeds `bytes_max`.
///
/// # Errors
/// If the connection fails or the client's timeout passes.
pub async fn read_body(
    mut response: reqwest::Response,
    bytes_max: usize,
) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > bytes_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}
