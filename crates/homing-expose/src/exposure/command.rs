//! Serves a stream to an exposed command: as a process's stdin and stdout, or through the MCP bridge.
//!
//! ```text
//! first bytes                                      served by
//! an HTTP request with MCP's headers               the bridge
//! any HTTP request, if the command is known as MCP the bridge
//! anything else, or the process writes first       a process of its own
//! ```
//! A command is known as MCP if its service is named `mcp`, or once it has answered the bridge. Nothing
//! is stored about that, so it holds for services that any release exposed. `--tcp` turns detection off.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use homing_api::exposures::Mode;
use homing_api::{ApiError, Code};
use homing_mcp::message::Frame;
use homing_mcp::observe::roots::Unfit;
use homing_streams::streams::{LocalKind, Stream};
use homing_transport::reset::ResetCause;
use memchr::memmem;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::bridge::{self, Bridge};
use super::context::StreamContext;
use super::detect::{DetectedProtocol, PREFACE};
use super::limits::{FIRST_LINE_BYTES_MAX, IDLE_MAX, SILENCE};
use super::process::Caller;
use super::replay::ReplayStream;
use super::{http, tools};

/// How long to wait for the rest of a request's head, or for an MCP client's first bytes.
const REQUEST_DELAY_MAX: Duration = Duration::from_secs(1);
const METHODS: [&str; 7] = ["GET", "POST", "DELETE", "HEAD", "OPTIONS", "PUT", "PATCH"];

/// A stream and what has been read from it.
struct Opening {
    stream: Stream,
    seen: Vec<u8>,
}

/// Serves one stream, or resets it with the reason for the failure.
pub(super) async fn serve(bridge: &Bridge, stream: Stream, context: Arc<StreamContext>) {
    let mut opening = Opening { stream, seen: Vec::new() };
    let mut undecided = context.host.entry.options.mode != Mode::Tcp;
    // MCP clients speak first, and the idle connections of an HTTP pool must not start processes.
    let silence = match (bridge.has_answered(), bridge.is_expected()) {
        (true, _) => IDLE_MAX,
        // A caller with a filter may use only MCP.
        _ if !context.calls.permit().is_open() => IDLE_MAX,
        (false, true) => REQUEST_DELAY_MAX,
        (false, false) => SILENCE,
    };
    if undecided {
        debug!("waiting for the caller's first bytes");
        let first = tokio::select! {
            first = timeout(silence, opening.read()) => first,
            () = context.ended() => return,
        };
        undecided = first.is_err();
        match opening.detect(bridge, first.unwrap_or(Ok(0))).await {
            Ok(DetectedProtocol::Bytes) => {}
            Ok(protocol) => return opening.serve_http(protocol, context).await,
            Err(_) => return opening.stream.abort(),
        }
    }
    serve_process(bridge, opening, undecided, context).await;
}

/// Runs a process for the stream. While the stream is `undecided`, it may still turn out to be HTTP.
async fn serve_process(
    bridge: &Bridge,
    mut opening: Opening,
    undecided: bool,
    context: Arc<StreamContext>,
) {
    let is_mcp =
        bridge.is_expected() || bridge.has_answered() || tools::looks_like_mcp(&opening.seen);
    let permit = context.calls.permit();
    // MCP is judged message by message, and anything else as a whole.
    let is_by_message = permit.names_tools() || (is_mcp && permit.is_open());
    if !is_by_message {
        let Some(stream) = opening.stream.admit_bytes() else { return };
        opening.stream = stream;
    }

    let slot = match bridge::reserve_slot(&bridge.command.slots, context.peer).await {
        Ok(slot) => slot,
        Err(limit) => return opening.stream.refuse(ResetCause::Busy, limit.to_string()),
    };
    let caller = context.calls.caller();
    let mut process = match bridge.command.spawn(Caller::of(&caller), slot) {
        Ok(process) => process,
        Err(error) => return opening.stream.refuse(ResetCause::StartFailed, error.to_string()),
    };

    let (stdout, stdin) = tokio::io::split(&mut process.program);
    let mut stdout = BufReader::new(stdout);

    // A caller that has been silent may be waiting for the process to speak, or may be an HTTP
    // client whose request is late. Whoever writes first decides.
    if undecided {
        debug!("waiting for the first bytes of the caller or the process");
        let first = tokio::select! {
            first = opening.read() => first,
            _ = stdout.fill_buf() => Ok(0),
            () = context.ended() => Ok(0),
            () = process.watch.restarting() => Ok(0),
        };
        match opening.detect(bridge, first).await {
            Ok(DetectedProtocol::Bytes) => {}
            Ok(protocol) => {
                process.stop(false).await;
                return opening.serve_http(protocol, context).await;
            }
            Err(_) => {
                opening.stream.abort();
                return process.stop(false).await;
            }
        }
    }

    let entry = &context.host.entry;
    let is_filtered = !entry.options.allow_roots && (is_mcp || entry.options.mode != Mode::Tcp);
    let refuse = |unfit| refuse_roots(unfit, &context);
    let on_unfit = is_filtered.then_some(&refuse as _);

    let monitor = &bridge.command.monitor;
    let expects_answer =
        begins_session(&opening.seen) || (opening.seen.is_empty() && monitor.has_failed());
    // Only in MCP is it known which output is not meant for the caller.
    let is_sifted = expects_answer || monitor.has_passed();
    let restarting = process.watch.restarting();

    let fail = || {
        let why = ApiError::new(Code::TargetDown, "the MCP server ended without an answer");
        context.host.streams.cut(context.id, ResetCause::StartFailed, why);
    };
    let mut stdout = process.watch.read(stdout, is_sifted);
    stdout.on_no_answer = expects_answer.then_some(&fail as _);
    let (stdout, mut stdin) = tools::attach(stdout, stdin, context.calls.clone(), is_mcp, on_unfit);

    // A new pipe has room for these bytes, and a process may exit without reading them.
    stdin.write_all(&opening.seen).await.ok();
    let pending = stdout.pending();
    let carried = tokio::select! {
        carried = opening.stream.carry_as(LocalKind::Process, stdout, stdin) => carried,
        never = cut_when(restarting, &context) => match never {},
        never = cut_when_outdated(Caller::of(&caller), &context), if is_sifted => match never {},
    };

    process.watch.owes_answer = pending.has_tool_call();
    drop(pending);
    process.stop(carried.is_ok()).await;
}

/// Returns whether a stream's first bytes are an MCP greeting, which every server answers.
fn begins_session(seen: &[u8]) -> bool {
    let line = seen.split(|byte| *byte == b'\n').next().unwrap_or_default();
    // Language servers and others have an `initialize` too. In `server/discover`, the key has a prefix.
    memmem::find(line, b"protocolVersion\"").is_some()
        && Frame::parse(line)
            .messages
            .iter()
            .any(|it| it.is_greeting() && it.request_id().is_some())
}

async fn cut_when(restarting: impl Future<Output = ()>, context: &StreamContext) -> ! {
    restarting.await;
    context.cut(ApiError::new(Code::StreamBroken, "the service was restarted"));
    std::future::pending().await
}

/// Makes an MCP client connect again once its server knows it by another name or other tags.
async fn cut_when_outdated(told: Caller<'_>, context: &StreamContext) -> ! {
    let labels = told.labels();
    // If the caller has lost the whole service, the core ends its streams with the cause.
    context.calls.until_caller(|caller| labels.are_outdated(Caller::of(caller))).await;
    if context.calls.permit().for_stream().allows {
        context.cut(ApiError::new(Code::StreamBroken, "the caller's name or tags have changed"));
    }
    std::future::pending().await
}

/// Resets a stream whose MCP roots cannot be withheld.
fn refuse_roots(unfit: Unfit, context: &StreamContext) {
    let service = &context.host.entry.name;
    warn!(%service, "{unfit}; if the command is not an MCP server, expose it with --allow-roots");
    context.cut(ApiError::new(Code::StreamBroken, unfit.to_string()));
}

impl Opening {
    /// Reads the next bytes, up to a limit in total. Cancel-safe.
    async fn read(&mut self) -> io::Result<usize> {
        let room = FIRST_LINE_BYTES_MAX - self.seen.len();
        self.seen.reserve(room);
        (&mut self.stream).take(room as u64).read_buf(&mut self.seen).await
    }

    /// Decides on the protocol after the `first` read, reading on only within an HTTP request's head.
    async fn detect(
        &mut self,
        bridge: &Bridge,
        first: io::Result<usize>,
    ) -> io::Result<DetectedProtocol> {
        first?;
        let is_mcp = bridge.is_expected() || bridge.has_answered();
        let head = async {
            loop {
                match classify(&self.seen, is_mcp) {
                    Some(protocol) => return Ok(protocol),
                    None if self.read().await? == 0 => return Ok(DetectedProtocol::Bytes),
                    None => {}
                }
            }
        };
        timeout(REQUEST_DELAY_MAX, head).await.unwrap_or(Ok(DetectedProtocol::Bytes))
    }

    async fn serve_http(self, protocol: DetectedProtocol, context: Arc<StreamContext>) {
        http::serve(ReplayStream::after(self.stream, self.seen), protocol, context).await;
    }
}

/// Returns the HTTP version if the bytes are for the bridge, or `None` if more are needed.
fn classify(seen: &[u8], is_mcp: bool) -> Option<DetectedProtocol> {
    if is_mcp && seen.starts_with(PREFACE) {
        return Some(DetectedProtocol::Http2);
    }

    let text = String::from_utf8_lossy(seen);
    let Some((method, rest)) = text.split_once(' ').filter(|(word, _)| METHODS.contains(word))
    else {
        return Some(DetectedProtocol::Bytes);
    };
    let (line, fields) = rest.split_once('\n')?;
    if !line.contains(" HTTP/1.") {
        return Some(DetectedProtocol::Bytes);
    }

    if is_mcp {
        return Some(DetectedProtocol::Http1);
    }

    // Any other command may speak HTTP itself, so only the headers of an MCP client lead to the
    // bridge.
    for field in fields.split_inclusive('\n').map(str::to_ascii_lowercase) {
        let accepts_both = field.starts_with("accept:")
            && field.contains("application/json")
            && field.contains("text/event-stream");
        if field.starts_with("mcp-") || (method == "POST" && accepts_both) {
            return Some(DetectedProtocol::Http1);
        }
        if field == "\r\n" || field == "\n" {
            return Some(DetectedProtocol::Bytes);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use DetectedProtocol::{Bytes, Http1};

    #[test]
    fn only_mcp_requests_are_taken_from_a_command_that_is_not_known_as_mcp() {
        let both = "Accept: application/json, text/event-stream";
        for (seen, unknown, known) in [
            (format!("POST / HTTP/1.1\r\nhost: a\r\n{both}\r\n\r\n"), Some(Http1), Some(Http1)),
            ("DELETE / HTTP/1.1\r\nMcp-Session-Id: 1\r\n".into(), Some(Http1), Some(Http1)),
            (format!("POST / HTTP/1.1\r\n\r\n{both}\r\n"), Some(Bytes), Some(Http1)),
            ("GET / HTTP/1.1\r\nhost: a\r\n".into(), None, Some(Http1)),
            ("GET /a".into(), None, None),
            ("GET key\r\n".into(), Some(Bytes), Some(Bytes)),
            (r#"{"params":"POST / HTTP/1.1"}"#.into(), Some(Bytes), Some(Bytes)),
            ("P".into(), Some(Bytes), Some(Bytes)),
            (String::new(), Some(Bytes), Some(Bytes)),
        ] {
            let found = [false, true].map(|is_mcp| classify(seen.as_bytes(), is_mcp));
            assert_eq!(found, [unknown, known], "{seen:?}");
        }
    }
}
