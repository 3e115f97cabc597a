//! Child processes that run in their own process group, so that their children exit with them.
//!
//! A group's ID can be reused once its leader is reaped, so the group is killed before reaping. A
//! pipe closes the same way whether its writer finished or was killed; [`Output`] tells the two
//! apart.

use std::io;
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use homing_types::backoff::Backoff;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How often to check whether a group leader has exited.
const POLL_PERIOD: Duration = Duration::from_millis(10);
/// How long to wait for an exit status after stdout closes. A killed process has one immediately.
const KILLED_MAX: Duration = Duration::from_millis(300);
/// How long a process may keep running after its client has closed the stream.
const EXIT_GRACE: Duration = Duration::from_secs(1);
/// The time between `SIGTERM` and `SIGKILL`.
const TERM_GRACE: Duration = Duration::from_secs(2);
/// The input that a process may ignore without an error: as much as a Linux pipe would buffer.
pub const UNREAD_BYTES_MAX: usize = 64 * 1_024;

/// A process that serves one stream over stdin and stdout. Dropping it kills its process group.
#[derive(Debug)]
pub struct Program {
    child: Child,
    group: Group,
    stdin: Option<ChildStdin>,
    stdout: Output,
}

impl Program {
    /// Starts `command` in a new process group.
    ///
    /// # Errors
    /// If the command cannot be started.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn()?;
        let group = Group::of(&child).expect("the child has not been reaped");
        let stdout = Output::of(&mut child).expect("stdout is piped");
        Ok(Self { stdin: child.stdin.take(), child, group, stdout })
    }

    /// Returns the process group.
    #[must_use]
    pub fn group(&self) -> Group {
        self.group
    }

    /// Takes the pipe from its standard error, if it has one.
    pub fn take_stderr(&mut self) -> Option<ChildStderr> {
        self.child.stderr.take()
    }

    /// Returns the sender with which the reader of stderr says that there is something in it.
    pub fn on_error_output(&mut self) -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        self.stdout.error_output = Some(receiver);
        sender
    }

    /// Waits for the process after its stream ended cleanly, terminates it if necessary, and
    /// returns its exit code. It gets `limit` if it had closed its output, and one second if the
    /// client left first.
    pub async fn finish(self, limit: Duration) -> Option<i32> {
        let limit = if self.stdout.ending.is_some() { limit } else { EXIT_GRACE };
        timeout(limit, self.group.leader_ended()).await.ok();
        self.terminate().await
    }

    /// Sends `SIGTERM`, then `SIGKILL`, and returns the exit code. Stdin is not closed first, so
    /// the process cannot mistake partial input for complete input.
    pub async fn terminate(mut self) -> Option<i32> {
        killpg(self.group.0, Signal::SIGTERM).ok();
        timeout(TERM_GRACE, self.group.leader_ended()).await.ok();
        self.group.kill();
        self.child.wait().await.ok()?.code()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Some(group) = Group::of(&self.child) {
            group.kill();
        }
    }
}

impl AsyncRead for Program {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stdout).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Program {
    /// Writes to stdin. As with a socket, even an empty write fails once the reader has exited.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let exited = bytes.is_empty() && ended(self.group.0).is_some();
        match &mut self.stdin {
            Some(stdin) if !exited => Pin::new(stdin).poll_write(cx, bytes),
            _ => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stdin = None;
        Poll::Ready(Ok(()))
    }
}

/// The group of a child that was started with `process_group(0)` and has not been waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group(Pid);

impl Group {
    /// Returns the group that `child` leads, or `None` if it has been reaped.
    #[must_use]
    pub fn of(child: &Child) -> Option<Self> {
        child.id().and_then(|id| i32::try_from(id).ok()).map(|id| Self(Pid::from_raw(id)))
    }

    /// Sends `SIGKILL` to the whole group.
    pub fn kill(self) {
        // This fails if the group is already empty.
        killpg(self.0, Signal::SIGKILL).ok();
    }

    /// Waits for the leader to exit without reaping it, and returns the signal that killed it, if
    /// any.
    pub async fn leader_ended(self) -> Option<Signal> {
        match self.exit().await {
            ProcessExit::Killed(signal) => Some(signal),
            ProcessExit::Status(_) => None,
        }
    }

    async fn exit(self) -> ProcessExit {
        let backoff = Backoff::new(POLL_PERIOD / 16, POLL_PERIOD);
        let mut pause = backoff.first;
        loop {
            if let Some(exit) = ended(self.0) {
                return exit;
            }
            tokio::time::sleep(pause).await;
            pause = backoff.after(pause);
        }
    }

    /// Waits for the leader, then kills the rest of the group.
    ///
    /// # Errors
    /// If waiting for the child fails.
    pub async fn wait(self, child: &mut Child) -> io::Result<ExitStatus> {
        self.leader_ended().await;
        self.kill();
        child.wait().await
    }
}

/// A child's stdout, which ends in an error if the child was killed, or failed without any output.
pub struct Output {
    stdout: ChildStdout,
    group: Option<Group>,
    has_output: bool,
    error_output: Option<oneshot::Receiver<()>>,
    /// The check for a failure, started at end of file.
    ending: Option<Pin<Box<dyn Future<Output = Option<String>> + Send>>>,
}

impl Output {
    /// Takes the stdout of a group leader. Returns `None` if it is not piped.
    pub fn of(child: &mut Child) -> Option<Self> {
        let stdout = child.stdout.take()?;
        Some(Self {
            stdout,
            group: Group::of(child),
            has_output: false,
            error_output: None,
            ending: None,
        })
    }
}

impl std::fmt::Debug for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Output").field("group", &self.group).finish_non_exhaustive()
    }
}

impl AsyncRead for Output {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ending.is_none() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.stdout).poll_read(cx, buffer))?;
            let Some(group) = self.group else { return Poll::Ready(Ok(())) };
            self.has_output |= buffer.filled().len() > before;
            if buffer.filled().len() > before || buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            let check = failure(group, self.has_output, self.error_output.take());
            self.ending = Some(Box::pin(check));
        }
        let Some(ending) = &mut self.ending else { return Poll::Ready(Ok(())) };
        let failed = ready!(ending.as_mut().poll(cx));
        // Later reads return the same result.
        self.ending = Some(Box::pin(std::future::ready(failed.clone())));
        Poll::Ready(failed.map_or(Ok(()), |how| Err(io::Error::other(how))))
    }
}

/// Says how a process that has closed its output has failed, if it has.
async fn failure(
    group: Group,
    has_output: bool,
    error_output: Option<oneshot::Receiver<()>>,
) -> Option<String> {
    match timeout(KILLED_MAX, group.exit()).await.ok()? {
        ProcessExit::Killed(signal) => Some(format!("the process was killed by {signal}")),
        // A status can be an answer: that of `diff` after its output, and the silent 1 of `grep`.
        ProcessExit::Status(status @ 1..) if !has_output => {
            let is_error =
                status > 1 || matches!(timeout(KILLED_MAX, error_output?).await, Ok(Ok(())));
            is_error.then(|| format!("the process exited with status {status}"))
        }
        ProcessExit::Status(_) => None,
    }
}

/// How a process has ended.
enum ProcessExit {
    Status(i32),
    Killed(Signal),
}

#[cfg(target_os = "linux")]
fn ended(process: Pid) -> Option<ProcessExit> {
    use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | WaitPidFlag::WNOHANG;
    match waitid(Id::Pid(process), flags) {
        Ok(WaitStatus::StillAlive) => None,
        Ok(WaitStatus::Signaled(_, signal, _)) => Some(ProcessExit::Killed(signal)),
        Ok(WaitStatus::Exited(_, status)) => Some(ProcessExit::Status(status)),
        _ => Some(ProcessExit::Status(0)),
    }
}

#[cfg(not(target_os = "linux"))]
fn ended(process: Pid) -> Option<ProcessExit> {
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    let id = WaitId::Pid(rustix::process::Pid::from_raw(process.as_raw())?);
    let Ok(status) = waitid(id, options) else { return Some(ProcessExit::Status(0)) };
    // macOS also reports a process that has only been stopped.
    let status = status.filter(|status| status.exited() || status.killed() || status.dumped())?;
    let signal = |number| Signal::try_from(number).unwrap_or(Signal::SIGKILL);
    let exited = ProcessExit::Status(status.exit_status().unwrap_or_default());
    Some(status.terminating_signal().map(signal).map_or(exited, ProcessExit::Killed))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a shell that leaves a background process behind and prints its PID.
    fn parent() -> Child {
        let mut command = tokio::process::Command::new("/bin/sh");
        command.args(["-c", "sleep 600 >/dev/null 2>&1 & echo $!"]).process_group(0);
        command.stdout(std::process::Stdio::piped()).spawn().unwrap()
    }

    #[tokio::test]
    async fn children_exit_with_their_parent() {
        let mut child = parent();
        let group = Group::of(&child).unwrap();
        let mut printed = String::new();
        let mut stdout = child.stdout.take().unwrap();
        tokio::io::AsyncReadExt::read_to_string(&mut stdout, &mut printed).await.unwrap();
        let grandchild = Pid::from_raw(printed.trim().parse().unwrap());
        assert!(group.wait(&mut child).await.unwrap().success());
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while is_running(grandchild) {
            assert!(std::time::Instant::now() < deadline, "{grandchild} still runs");
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    #[tokio::test]
    async fn output_ends_when_the_process_did_and_fails_when_it_was_killed() {
        for (script, expected) in [
            ("echo all", Ok("all\n")),
            ("echo all; exit 3", Ok("all\n")),
            ("exit 1", Ok("")),
            ("exit 3", Err("exited with status 3")),
            // A kill after stdout was closed is not an error.
            ("echo all; exec >&- 2>&-; sleep 20; kill -9 $$", Ok("all\n")),
            ("echo part; kill -9 $$", Err("killed by SIGKILL")),
            ("echo part; kill $$; sleep 5", Err("killed by SIGTERM")),
        ] {
            let mut command = tokio::process::Command::new("/bin/sh");
            command.args(["-c", script]).process_group(0).kill_on_drop(true);
            let mut child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
            let mut output = Output::of(&mut child).unwrap();
            let mut printed = String::new();
            let read = tokio::io::AsyncReadExt::read_to_string(&mut output, &mut printed).await;
            match expected {
                Ok(all) => {
                    assert_eq!((read.map_err(|e| e.to_string()), &*printed), (Ok(all.len()), all))
                }
                Err(why) => {
                    let error = read.unwrap_err().to_string();
                    assert!(error.contains(why), "{script}: {error}");
                }
            }
        }
    }

    /// Treats zombies, which linger in containers without an init, as exited.
    fn is_running(process: Pid) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        state.is_some_and(|state| state != 'Z') && nix::sys::signal::kill(process, None).is_ok()
    }
}
