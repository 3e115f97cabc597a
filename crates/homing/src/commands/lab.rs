//! The `homing lab` commands, built on [`homing_sim::lab`]. Only `record` needs a daemon.
//!
//! ```text
//! flags, TOML ─► fleet.rs ─► Fleet ─► runner.rs: run directory, progress, Ctrl-C
//!             ─► figures ─► simulate · compare · plan
//! daemons ─► record.rs ─► event log ─► simulate --events
//! ```

mod compare;
mod fleet;
mod membership;
mod plan;
mod record;
mod roster;
mod runner;
mod simulate;

use clap::Subcommand;

use super::Outcome;
use crate::session::Session;

/// Simulate fleets under churn to choose a strategy and settings
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("lab"))]
pub(crate) enum LabCommand {
    Simulate(Box<simulate::SimulateArgs>),
    Compare(Box<compare::CompareArgs>),
    Plan(plan::PlanArgs),
    Fleet(membership::MembershipArgs),
    Record(record::RecordArgs),
}

pub(crate) async fn run(session: &Session, command: LabCommand) -> Outcome {
    match command {
        LabCommand::Simulate(args) => simulate::run(session, &args).await,
        LabCommand::Compare(args) => compare::run(session, &args).await,
        LabCommand::Plan(args) => plan::run(session, &args).await,
        LabCommand::Fleet(args) => membership::run(session, &args).await,
        LabCommand::Record(args) => record::run(session, &args).await,
    }
}
