//! The transport to a stdio server behind a stream.
//!
//! With `--retry`, each new stream starts a new process, and the client's handshake is replayed to it.
//! Requests that the old process left unanswered fail, because they may already have been executed.
//! A session leaves a host that is about to stop between two requests, so that none fails.

use std::sync::Arc;

use homing_api::client::RawStream;
use homing_api::streams::StreamState;
use homing_api::{ApiError, Code, HOMING};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::{Instant, sleep, timeout};

use super::limits::{
    LEAVING_CHECK_INTERVAL, MOVE_WAIT, RETRY_DELAY, SHUTDOWN_TIMEOUT, SILENCE_NOTICE_DELAY,
    SILENT_EXITS_MAX,
};
use super::remote::Remote;
use super::wire::{self, Message};
use crate::output;

pub(super) struct Stdio {
    remote: Arc<Remote>,
    /// The stream whose server process may still be running.
    stream_id: Option<u64>,
    silent_exits: u32,
}

impl Stdio {
    pub(super) fn new(remote: Arc<Remote>) -> Self {
        Self { remote, stream_id: None, silent_exits: 0 }
    }

    /// Forwards messages until the client's input ends or the server is lost.
    pub(super) async fn run(&mut self, mut stream: RawStream) -> Result<(), ApiError> {
        let remote = self.remote.clone();
        while let Err(error) = self.forward(stream).await {
            if !remote.retries(&error) || self.silent_exits >= SILENT_EXITS_MAX {
                return Err(error);
            }
            let initialize = remote.client.handshake().initialize;
            remote
                .client
                .fail_sent(&error, initialize.as_ref().and_then(Message::request_id))
                .await;
            output::inform(&format!("{error}; reconnecting"));
            sleep(RETRY_DELAY).await;
            remote.release_member().await;
            stream = remote.open().await?;
        }
        Ok(())
    }

    /// Aborts the stream if it is still open, which makes the peer stop the server process.
    pub(super) async fn close(&mut self) {
        if let Some(id) = self.stream_id.take() {
            self.remote.tunnel.client.abort_stream(id).await.ok();
        }
    }

    async fn forward(&mut self, stream: RawStream) -> Result<(), ApiError> {
        let (remote, id) = (self.remote.clone(), stream.id);
        let client = &*remote.client;
        self.stream_id = Some(id);
        let (reader, mut writer) = tokio::io::split(stream.io);
        let mut reader = BufReader::with_capacity(64 * 1_024, reader);
        let mut input_ended = false;
        let received = match self.replay_handshake(&mut reader, &mut writer).await {
            Err(error) => Err(error),
            Ok(()) => tokio::select! {
                received = self.receive(&mut reader) => received,
                // After a write error, the reading side reports the cause.
                Ok(()) = send(&remote, id, &mut writer, &mut input_ended) => {
                    self.close().await;
                    return if input_ended { Ok(()) } else { Err(self.host_is_leaving()) };
                }
            },
        };
        self.stream_id = None;
        let outcome = remote.tunnel.client.stream_outcome(id).await.ok();
        match outcome.filter(|o| o.state == StreamState::Broken).and_then(|o| o.error) {
            _ if received.as_ref().is_err_and(|error| error.code == Code::Usage) => received,
            Some(error) => Err(error),
            None if input_ended && received.is_ok() => {
                if !client.is_idle() {
                    output::inform("warning: the server exited without answering every request");
                }
                Ok(())
            }
            None => {
                self.silent_exits += 1;
                received.and(Err(self.server_ended()))
            }
        }
    }

    async fn receive(&mut self, reader: &mut (impl AsyncBufRead + Unpin)) -> Result<(), ApiError> {
        // Some HTTP servers reject a JSON line, while others silently wait for more headers.
        if timeout(SILENCE_NOTICE_DELAY, reader.fill_buf()).await.is_err()
            && !self.remote.client.is_idle()
        {
            output::inform("note: the server has not responded yet; if it uses HTTP, add --http");
        }
        if reader.fill_buf().await.is_ok_and(|start| start.starts_with(b"HTTP/1.")) {
            let tunnel = &self.remote.tunnel;
            return Err(ApiError::new(Code::Usage, "the service is an HTTP server; add --http")
                .hint(format!("{HOMING} mcp connect {}/{} --http", tunnel.peer, tunnel.service)));
        }
        while let Some(frame) = wire::read_frame(reader).await? {
            if !frame.messages.is_empty() {
                self.silent_exits = 0;
            }
            self.remote.client.receive(frame, None).await;
        }
        Ok(())
    }

    async fn replay_handshake(
        &mut self,
        reader: &mut (impl AsyncBufRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), ApiError> {
        let client = &self.remote.client;
        let handshake = client.handshake();
        let Some(initialize) = handshake.initialize else { return Ok(()) };
        wire::write_line(writer, initialize.line.clone()).await?;
        // The client must not get a second response.
        if let Some(id) = initialize.request_id().filter(|id| !client.is_pending(id)) {
            loop {
                let frame = wire::read_frame(reader).await?.ok_or_else(|| self.server_ended())?;
                if client.receive(frame, Some(id)).await.is_some() {
                    break;
                }
            }
            self.silent_exits = 0;
        }
        match handshake.initialized {
            Some(initialized) => wire::write_line(writer, initialized.line).await,
            None => Ok(()),
        }
    }

    fn host_is_leaving(&self) -> ApiError {
        let peer = &self.remote.tunnel.peer;
        ApiError::new(
            Code::StreamBroken,
            format!("the host of the session with {peer} is stopping"),
        )
    }

    fn server_ended(&self) -> ApiError {
        let peer = &self.remote.tunnel.peer;
        ApiError::new(Code::StreamBroken, format!("the MCP server on {peer} ended unexpectedly"))
            .why("the process closed its output while the client was still connected")
            .hint(format!("on {peer}: homing daemon logs"))
    }
}

/// Sends the client's messages, then gives the server time to respond and exit. Returns before
/// the end of the input if the session should move to another stream.
async fn send(
    remote: &Remote,
    stream_id: u64,
    writer: &mut (impl AsyncWrite + Unpin),
    input_ended: &mut bool,
) -> Result<(), ApiError> {
    let (client, mut next_check) = (&remote.client, Instant::now() + LEAVING_CHECK_INTERVAL);
    loop {
        if client.next_is_request().await && Instant::now() >= next_check {
            next_check = Instant::now() + LEAVING_CHECK_INTERVAL;
            if remote.is_leaving(stream_id).await {
                if timeout(MOVE_WAIT, client.answered()).await.is_ok() {
                    return Ok(());
                }
                next_check = Instant::now() + MOVE_WAIT;
            }
        }
        let Some(message) = client.next().await else { break };
        wire::write_line(writer, message.line).await?;
    }
    *input_ended = true;
    writer.shutdown().await.ok();
    client.idle().await;
    sleep(SHUTDOWN_TIMEOUT).await;
    Ok(())
}
