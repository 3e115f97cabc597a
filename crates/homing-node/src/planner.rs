//! Runs `homing lab plan` as a child process, which keeps simulations out of the daemon's memory.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use homing_api::lab::{PlanRequest, PlanRun};
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_control::agent::AgentHandle;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::watch;

const BUDGET_S_MAX: u64 = 600;
/// The time after which a plan is killed; a trial that has started may outlast the budget.
const RUN_MAX: Duration = Duration::from_secs(3 * BUDGET_S_MAX);

/// Runs one plan at a time and keeps the latest result.
pub(crate) struct Planner {
    program: Option<PathBuf>,
    latest: watch::Sender<Option<PlanRun>>,
}

impl Planner {
    pub(crate) fn new(program: Option<PathBuf>) -> Self {
        Self { program, latest: watch::Sender::new(None) }
    }

    pub(crate) fn latest(&self) -> Result<PlanRun, ApiError> {
        self.latest.borrow().clone().ok_or_else(|| {
            ApiError::new(Code::NotFound, "no plan has been started").hint("homing lab plan --help")
        })
    }

    /// Starts a plan and cancels the previous one.
    pub(crate) fn start(
        &self,
        agent: &AgentHandle,
        request: PlanRequest,
    ) -> Result<PlanRun, ApiError> {
        check(&request).map_err(|why| ApiError::new(Code::Usage, why))?;
        let program = self.program.clone().ok_or_else(|| {
            ApiError::new(Code::NotFound, "this embedded node cannot run simulations")
                .hint("homing lab plan --help")
        })?;
        let started = Stamp(agent.now().wall);
        let run = PlanRun { schema: Schema::new(), request, started, report: None, error: None };
        self.latest.send_replace(Some(run.clone()));
        let (latest, mut replaced) = (self.latest.clone(), self.latest.subscribe());
        let mut finished = run.clone();
        agent.spawn(async move {
            let result = tokio::select! { biased;
                _ = replaced.changed() => return,
                result = simulate(&program, &finished.request) => result,
            };
            match result {
                Ok(report) => finished.report = Some(report),
                Err(error) => finished.error = Some(error),
            }
            latest.send_replace(Some(finished));
        });
        Ok(run)
    }
}

fn check(request: &PlanRequest) -> Result<(), &'static str> {
    let is_word = |text: &String| text.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    if !(2..=10_000_000).contains(&request.agents) {
        Err("the number of agents must be between 2 and 10,000,000")
    } else if request.lifetime_s < 60 {
        Err("the lifetime must be at least 1m")
    } else if request.budget_s.is_some_and(|budget| !(1..=BUDGET_S_MAX).contains(&budget)) {
        Err("the time budget must be between 1s and 10m")
    } else if !request.model.iter().all(is_word) {
        Err("the model must be exponential, weibull, log-normal, pareto or fixed")
    } else {
        Ok(())
    }
}

async fn simulate(program: &Path, request: &PlanRequest) -> Result<Value, ApiError> {
    let failed = |why: &dyn ToString| {
        ApiError::new(Code::Internal, "the simulation failed")
            .why(why.to_string())
            .hint(format!("homing lab plan {}", request.arguments().join(" ")))
    };
    let scratch = tempfile::tempdir().map_err(|error| failed(&error))?;
    let mut command = Command::new(program);
    // Two jobs run both DHT modes side by side and leave the other cores to the daemon.
    command.args(["lab", "plan", "--json", "--jobs=2", "--home"]).arg(scratch.path());
    command.args(request.arguments()).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(RUN_MAX, command.output()).await.map_err(|e| failed(&e))?;
    let output = output.map_err(|error| failed(&error))?;
    if output.status.success() {
        return serde_json::from_slice(&output.stdout).map_err(|error| failed(&error));
    }
    let reported = serde_json::from_slice(&output.stderr);
    Err(reported.unwrap_or_else(|_| failed(&output.status)))
}
