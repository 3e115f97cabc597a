//! `homing demo`: moves an agent between loopback addresses, using real daemons.
//!
//! It starts a relay and two agents, establishes trust, kills one agent, restarts it elsewhere and
//! pings it again. It then finds the agent in the DHT, and proves the history of its saved state.
//! Everything runs in a temporary directory. The exit status is 0 only if every step succeeds.

mod layers;
mod sandbox;
mod steps;

use serde::Serialize;

use super::progress::cancelled;
use super::{OK, Outcome};
use crate::output;
use crate::session::Session;

/// The `homing.demo/v1` result.
#[derive(Debug, Serialize)]
struct Report {
    schema: &'static str,
    address: homing_types::Address,
    same_address: bool,
    trust_survived: bool,
    gap_ms: f64,
    silence_ms: f64,
    elapsed_ms: f64,
    #[serde(flatten)]
    layers: layers::Findings,
}

pub(crate) async fn run(session: &Session) -> Outcome {
    let sandbox = sandbox::Sandbox::open()?;
    let for_programs = !session.out.format.is_text();
    let printer = Printer { to_stderr: for_programs };
    let report = tokio::select! {
        report = steps::run(&sandbox, &printer) => report,
        code = cancelled(session.timeout) => {
            Err(homing_api::ApiError::new(code, "the demo was stopped"))
        }
    };
    sandbox.close().await;
    let report = report?;
    if for_programs {
        session.out.result(&report, || vec![report.address.to_string()], String::new);
    }
    Ok(OK)
}

/// Prints the demo's progress to stdout, or to stderr when the result is meant for a program.
struct Printer {
    to_stderr: bool,
}

impl Printer {
    fn inform(&self, text: &str) {
        if self.to_stderr { output::inform(text) } else { output::show(&format!("{text}\n")) }
    }
}
