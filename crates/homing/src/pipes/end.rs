//! The local end of a stream: a socket, a process, or standard input and output.

use std::time::Duration;

use homing_api::documents::IncomingStream;
use homing_api::fleets::Membership;
use homing_api::{ApiError, Code};
use homing_http::Stream;
use homing_os::child::{Group, Program};
use homing_os::env_file;
use tokio::process::Command;

use super::socket::Socket;
use super::stdio::Stdio;

/// The local end of a stream.
#[derive(Debug)]
pub(crate) enum End {
    Socket(Socket),
    Program(Box<Program>),
    Stdio(Box<Stdio>),
}

impl End {
    pub(crate) fn stdio() -> Self {
        End::Stdio(Box::new(Stdio::new()))
    }

    /// Starts a shell command for an incoming stream, with the peer's identity in its environment.
    /// Of this process's variables it gets only the usual ones, and those that are `named`.
    pub(crate) fn program(
        command: &str,
        named: &[String],
        stream: &IncomingStream,
    ) -> Result<Self, ApiError> {
        let is_given =
            |name: &String| env_file::BASE.contains(&name.as_str()) || named.contains(name);
        let fleet = Membership::environment(stream.fleets.first());

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command]).env_clear();
        shell.envs(env_file::of_process().filter(|(name, _)| is_given(name)));
        shell.envs(stream.peer.environment(&stream.service).into_iter().chain(fleet));

        Program::spawn(&mut shell)
            .map(|program| End::Program(Box::new(program)))
            .map_err(|e| ApiError::new(Code::Internal, format!("cannot start {command}: {e}")))
    }

    /// Returns the byte stream and, for a process, its group.
    pub(crate) fn parts(&mut self) -> (&mut (dyn Stream + 'static), Option<Group>) {
        match self {
            End::Socket(socket) => (socket, None),
            End::Stdio(stdio) => (stdio, None),
            End::Program(program) => {
                let group = program.group();
                (program, Some(group))
            }
        }
    }

    /// Closes the local end and returns the exit code of a process. If the stream failed, a socket
    /// is reset and a process is terminated.
    pub(crate) async fn close(self, result: Result<(), ApiError>) -> Result<Option<i32>, ApiError> {
        let exit_code = match self {
            End::Program(program) if result.is_ok() => program.finish(Duration::MAX).await,
            End::Program(program) => program.terminate().await,
            End::Socket(socket) => {
                socket.reset_on_close(result.is_err());
                None
            }
            End::Stdio(_) => None,
        };
        result.map(|()| exit_code)
    }
}
