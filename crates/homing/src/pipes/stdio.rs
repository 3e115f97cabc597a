//! Standard input and output as one byte stream that can be half-closed.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::sys::stat::fstat;
use rustix::net::{Shutdown, shutdown};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, Stdin, Stdout};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// How long a stream may take to finish after `SIGHUP`.
pub(crate) const HANGUP_GRACE: Duration = Duration::from_secs(2);

/// Standard input and output.
#[derive(Debug)]
pub(crate) struct Stdio {
    stdin: Stdin,
    stdout: Stdout,
    input_ended: bool,
    output_closed: bool,
}

impl Stdio {
    pub(crate) fn new() -> Self {
        let (stdin, stdout) = (tokio::io::stdin(), tokio::io::stdout());
        Self { stdin, stdout, input_ended: false, output_closed: false }
    }

    /// Returns whether a new stream can replace a broken one. After data has been transferred, this
    /// holds only for live input: a file would arrive in pieces, and a download would repeat.
    pub(crate) fn can_reconnect(&self, transferred: bool) -> bool {
        let is_file = std::fs::metadata("/dev/stdin").is_ok_and(|stdin| stdin.is_file());
        let is_live = !self.input_ended && !is_file;
        !self.output_closed && (is_live || !transferred)
    }
}

impl AsyncRead for Stdio {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.input_ended {
            let room = buffer.remaining();
            ready!(Pin::new(&mut self.stdin).poll_read(cx, buffer))?;
            self.input_ended = room > 0 && buffer.remaining() == room;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stdio {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stdout).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stdout).poll_flush(cx));
        self.output_closed |= flushed.is_err();
        Poll::Ready(flushed)
    }

    /// Closes stdout, so that its reader sees end of file while input is still being sent. Input
    /// from a terminal ends too, since a user would not know to press Ctrl-D.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.output_closed = true;
        if io::stdin().is_terminal() {
            self.input_ended = true;
            // One task drives both directions, so this wakes the pending read.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(close_stdout())
    }
}

fn close_stdout() -> io::Result<()> {
    // inetd and socat pass one socket as stdin and stdout, so stdin would keep it open.
    if fstat(io::stdin())?.st_ino == fstat(io::stdout())?.st_ino {
        shutdown(io::stdout(), Shutdown::Write).ok();
    }
    Ok(nix::unistd::dup2_stdout(File::options().write(true).open("/dev/null")?)?)
}

/// Resolves on `SIGHUP` if stdout is a pipe. OpenSSH sends it to a `ProxyCommand` right after
/// closing the pipes, when its last packet may still be unsent. Never resolves under `nohup`.
pub(crate) async fn proxy_hangup() {
    use std::os::unix::fs::FileTypeExt;
    let piped = std::fs::metadata("/dev/stdout").is_ok_and(|stdout| stdout.file_type().is_fifo());
    if piped
        && hangup_is_fatal().await
        && let Ok(mut hangup) = signal(SignalKind::hangup())
    {
        hangup.recv().await;
        return;
    }
    std::future::pending().await
}

/// Returns whether `SIGHUP` is known not to be ignored.
async fn hangup_is_fatal() -> bool {
    if !cfg!(target_os = "linux") {
        return hangup_kills(Command::new("/bin/sh")).await;
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // SIGHUP is signal 1, the lowest bit of the mask (proc_pid_status(5)).
    ignored.is_some_and(|mask| mask & 1 == 0)
}

/// Tries the signal on a shell, which ignores it if this process does.
async fn hangup_kills(mut shell: Command) -> bool {
    use std::os::unix::process::ExitStatusExt;
    let ended =
        shell.args(["-c", "kill -HUP $$"]).stdin(std::process::Stdio::null()).output().await;
    ended.is_ok_and(|ended| ended.status.signal() == Some(nix::libc::SIGHUP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_shell_shows_whether_a_hangup_is_ignored() {
        assert_eq!(hangup_kills(Command::new("/bin/sh")).await, hangup_is_fatal().await);
        let mut ignoring = Command::new("/bin/sh");
        ignoring.args(["-c", "trap '' HUP; exec /bin/sh \"$@\"", "sh"]);
        assert!(!hangup_kills(ignoring).await);
    }
}
