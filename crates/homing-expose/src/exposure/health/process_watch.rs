//! Follows one process for its service: records its output, and reports its answers and its end.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use homing_api::documents::OutputSource;
use homing_api::shown::Secrets;
use homing_mcp::observe::{Framing, Observer};
use homing_os::child::Program;
use homing_os::task;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::Span;

use super::limits::{LINE_WAIT, READ_BYTES_MAX};
use super::monitor::Monitor;
use super::sieve::Sieve;

/// A service's view of one of its processes.
pub(crate) struct ProcessWatch {
    monitor: Arc<Monitor>,
    secrets: Secrets,
    restart: watch::Receiver<()>,
    recorders: Vec<JoinHandle<()>>,
    /// The route to the log for stdout, if the process is taken for an MCP server.
    stray: Option<DuplexStream>,
    has_answered: bool,
    /// Whether its output has ended while a client was reading it.
    has_left: bool,
    /// Whether a call was waiting for it when its session ended.
    pub(crate) owes_answer: bool,
    /// Looks for the answer to a call, while the service is suspected of crashing in all of them.
    observer: Option<Box<Observer>>,
}

/// A process's stdout. That of an MCP server has only its messages.
pub(crate) struct Stdout<'a, R> {
    stdout: R,
    watch: &'a mut ProcessWatch,
    /// Runs before the reader learns that the output has ended without any message.
    pub(crate) on_no_answer: Option<&'a (dyn Fn() + Sync)>,
    sieve: Sieve,
    ready: Bytes,
    error: Option<io::Error>,
}

impl ProcessWatch {
    pub(crate) fn begin(monitor: &Arc<Monitor>, program: &mut Program, secrets: Secrets) -> Self {
        let mut watch = Self {
            monitor: monitor.clone(),
            secrets,
            restart: monitor.processes.lock().subscribe(),
            recorders: Vec::new(),
            stray: None,
            has_answered: false,
            has_left: false,
            owes_answer: false,
            observer: None,
        };
        if let Some(stderr) = program.take_stderr() {
            let (log, secrets) = (monitor.log.clone(), watch.secrets.clone());
            let on_output = program.on_error_output();
            watch.record(async move {
                let mut stderr = BufReader::new(stderr);
                if stderr.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty()) {
                    on_output.send(()).ok();
                    log.record(OutputSource::Stderr, stderr, secrets).await;
                }
            });
        }
        watch
    }

    fn record(&mut self, recording: impl Future<Output = ()> + Send + 'static) {
        self.recorders.push(task::spawn_in(Span::current(), recording));
    }

    /// Resolves when the service is restarted, so that the process must end.
    pub(crate) fn restarting(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut restart = self.restart.clone();
        async move { restart.changed().await.unwrap_or_default() }
    }

    pub(crate) fn read<R>(&mut self, stdout: R, is_mcp: bool) -> Stdout<'_, R> {
        if is_mcp {
            let (near, far) = tokio::io::duplex(READ_BYTES_MAX);
            self.stray = Some(near);
            let log = self.monitor.log.clone();
            self.record(log.record(OutputSource::Stdout, far, self.secrets.clone()));
        }
        let (sieve, ready) = Default::default();
        Stdout { stdout, watch: self, on_no_answer: None, sieve, ready, error: None }
    }

    fn on_message(&mut self) {
        if !std::mem::replace(&mut self.has_answered, true) {
            self.monitor.state.send_modify(|state| {
                state.serving += 1;
                // Another trial follows this process, in case it fails as the last one did.
                state.crash = state.fault.take().or(state.crash.take());
            });
        }
    }

    fn look_for_answer(&mut self, messages: &[u8]) {
        if self.monitor.state.borrow().fatal_calls == 0 {
            self.observer = None;
            return;
        }
        let observer = self.observer.get_or_insert_with(|| Box::new(Observer::new(Framing::Lines)));
        observer.push(messages, |seen| {
            if seen.has_content || seen.needs_input || seen.task.is_some() {
                self.monitor.forget_fatal_calls();
            }
        });
    }

    /// Reports the exit, after the last output. There is no `status` if a signal was the cause.
    pub(crate) async fn end(mut self, status: Option<i32>) {
        let lacks_answer = self.stray.take().is_some() && !self.has_answered;
        timeout(LINE_WAIT, join_all(std::mem::take(&mut self.recorders))).await.ok();
        // Many servers exit with 0 at the end of their input, even during a call.
        if self.owes_answer && self.has_left && status != Some(0) {
            self.monitor.state.send_modify(|state| state.fatal_calls += 1);
        }
        let is_restarting = self.restart.has_changed().unwrap_or(true);
        self.monitor.on_crash(match status {
            _ if is_restarting && !self.has_left => return,
            Some(status @ 1..) if self.has_left || !self.has_answered => {
                format!("the server exited with status {status}")
            }
            None if self.has_left => "the server was killed by a signal".to_owned(),
            _ if lacks_answer => "the server ended without an answer".to_owned(),
            _ => return,
        });
    }
}

impl Drop for ProcessWatch {
    fn drop(&mut self) {
        if self.has_answered {
            self.monitor.state.send_modify(|state| state.serving -= 1);
        }
    }
}

impl<R: AsyncRead + Unpin> Stdout<'_, R> {
    /// Reads once into the sieve, with the reader's `buffer` as scratch space.
    fn poll_sift(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<()> {
        let before = buffer.filled().len();
        self.error = ready!(Pin::new(&mut self.stdout).poll_read(cx, buffer)).err();
        self.sieve.push(&buffer.filled()[before..]);
        if buffer.filled().len() == before {
            self.sieve.end_line();
            self.watch.has_left = true;
        }
        buffer.set_filled(before);
        self.ready = std::mem::take(&mut self.sieve.messages).into();
        if !self.ready.is_empty() {
            self.watch.on_message();
            self.watch.look_for_answer(&self.ready);
        }
        Poll::Ready(())
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Stdout<'_, R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(stray) = &mut this.watch.stray {
            if !this.sieve.stray.is_empty() {
                let written = ready!(Pin::new(stray).poll_write(cx, &this.sieve.stray))?;
                this.sieve.stray.drain(..written);
            } else if !this.ready.is_empty() || buffer.remaining() == 0 {
                let some = this.ready.len().min(buffer.remaining());
                buffer.put_slice(&this.ready[..some]);
                this.ready.advance(some);
                return Poll::Ready(Ok(()));
            } else if this.watch.has_left {
                if let Some(on_no_answer) = this.on_no_answer.filter(|_| !this.watch.has_answered) {
                    on_no_answer();
                    this.error = Some(io::ErrorKind::UnexpectedEof.into());
                }
                return Poll::Ready(this.error.take().map_or(Ok(()), Err));
            } else {
                ready!(this.poll_sift(cx, buffer));
            }
        }
        Pin::new(&mut this.stdout).poll_read(cx, buffer)
    }
}
