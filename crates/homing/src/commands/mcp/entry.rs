//! `mcp connect` without a peer: serves the [`Entry`] on standard input and output.

use futures_util::StreamExt;
use homing_api::{ApiError, Code};
use homing_tools::entry::Entry;
use tokio::task::JoinSet;

use super::local::LocalClient;
use crate::commands::{OK, Outcome, program_path};
use crate::session::Session;
use crate::signals;

pub(super) async fn run(session: &Session) -> Outcome {
    refuse_timeout(session)?;
    let home = session.home.dir().to_owned();
    let entry = Entry::new(session.client()?.clone(), program_path::current().ok(), home);
    let mut terminate = signals::terminate()?;
    let client = LocalClient::start();
    let serving = async {
        let mut running = JoinSet::new();
        while let Some(message) = client.next().await {
            while running.try_join_next().is_some() {}
            let mut answers = entry.handle("stdio", message);
            let client = client.clone();
            running.spawn(async move {
                while let Some(answer) = answers.next().await {
                    client.deliver(answer).await;
                }
            });
        }
        running.join_all().await;
        client.finish().await;
    };
    Ok(tokio::select! {
        () = serving => OK,
        () = client.gone() => OK,
        _ = terminate.recv() => signals::TERMINATED,
        _ = tokio::signal::ctrl_c() => Code::Interrupted.exit(),
    })
}

/// Fails for `--timeout`, which limits the outages of one server.
pub(super) fn refuse_timeout(session: &Session) -> Result<(), ApiError> {
    if session.timeout.is_none() {
        return Ok(());
    }
    Err(ApiError::new(Code::Usage, "--timeout needs a peer here")
        .hint("omit it, and set the timeout for calls in the MCP client"))
}
