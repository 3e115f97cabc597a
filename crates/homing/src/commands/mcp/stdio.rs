//! The transport to a stdio server behind a stream. Each stream has a process of its own.

use std::sync::atomic::{AtomicBool, Ordering};

use homing_api::client::RawStream;
use homing_api::streams::StreamState;
use homing_api::{ApiError, Code, HOMING};
use homing_mcp::moves::router::Outgoing;
use homing_mcp_client::client::route::{Event, Input, Inputs};
use homing_streams::lines;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use super::leg::Leg;
use super::limits::{READ_BYTES_MAX, RETRY_DELAY, SHUTDOWN_TIMEOUT, SILENCE_NOTICE_DELAY};
use crate::output;

struct Stdio {
    leg: Leg,
    stream_id: u64,
    has_asked: AtomicBool,
    has_sent_all: AtomicBool,
}

/// Forwards messages until the leg is closed or the server is lost.
pub(super) async fn run(leg: Leg, stream: RawStream, mut inputs: Inputs) {
    let stdio = Stdio {
        leg,
        stream_id: stream.id,
        has_asked: AtomicBool::new(false),
        has_sent_all: AtomicBool::new(false),
    };
    let result = stdio.forward(stream, &mut inputs).await;
    if result.is_err() && stdio.leg.remote.retry {
        // A server that exits after each handshake must not be restarted in a busy loop.
        sleep(RETRY_DELAY).await;
    }
    stdio.leg.report(Event::Ended(result, inputs)).await;
}

impl Stdio {
    async fn forward(&self, stream: RawStream, inputs: &mut Inputs) -> Result<(), ApiError> {
        let daemon = &self.leg.remote.tunnel.client;
        let (reader, mut writer) = tokio::io::split(stream.io);
        let mut reader = BufReader::with_capacity(READ_BYTES_MAX, reader);
        let received = tokio::select! {
            // Nothing is written to a stream that is known to have ended.
            biased;
            received = self.receive(&mut reader) => received,
            // After a write error, the reading side reports the cause.
            Ok(()) = self.send(&mut writer, inputs) => {
                // This makes the peer stop the process.
                daemon.abort_stream(self.stream_id).await.ok();
                return Ok(());
            }
        };
        let outcome = daemon.stream_outcome(self.stream_id).await.ok();
        match outcome.filter(|o| o.state == StreamState::Broken).and_then(|o| o.error) {
            _ if received.as_ref().is_err_and(|error| error.code == Code::Usage) => received,
            Some(error) => Err(error),
            None if self.has_sent_all.load(Ordering::Relaxed) => received,
            None => received.and(Err(self.server_ended())),
        }
    }

    async fn receive(&self, reader: &mut (impl AsyncBufRead + Unpin)) -> Result<(), ApiError> {
        // Some HTTP servers reject a JSON line, while others silently wait for more headers.
        if timeout(SILENCE_NOTICE_DELAY, reader.fill_buf()).await.is_err()
            && self.has_asked.load(Ordering::Relaxed)
        {
            output::inform("note: the server has not responded yet; if it uses HTTP, add --http");
        }
        if reader.fill_buf().await.is_ok_and(|start| start.starts_with(b"HTTP/1.")) {
            let tunnel = &self.leg.remote.tunnel;
            return Err(ApiError::new(Code::Usage, "the service is an HTTP server; add --http")
                .hint(format!("{HOMING} mcp connect {}/{} --http", tunnel.peer, tunnel.service)));
        }
        while let Some(frame) = lines::read_frame(reader).await? {
            for event in Event::of_frame(frame, None) {
                self.leg.report(event).await;
            }
        }
        Ok(())
    }

    /// Sends the leg's messages, then gives the server time to exit.
    async fn send(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        inputs: &mut Inputs,
    ) -> Result<(), ApiError> {
        while let Some(Input::Message(Outgoing { message, .. })) = inputs.recv().await {
            self.has_asked.fetch_or(message.request_id().is_some(), Ordering::Relaxed);
            lines::write_line(writer, message.line).await?;
        }
        self.has_sent_all.store(true, Ordering::Relaxed);
        writer.shutdown().await.ok();
        while inputs.recv().await.is_some() {}
        sleep(SHUTDOWN_TIMEOUT).await;
        Ok(())
    }

    fn server_ended(&self) -> ApiError {
        let peer = &self.leg.remote.tunnel.peer;
        ApiError::new(Code::StreamBroken, format!("the MCP server on {peer} ended unexpectedly"))
            .why("the process closed its output while the client was still connected")
            .hint(format!("on {peer}: homing logs --service {}", self.leg.remote.tunnel.service))
    }
}
