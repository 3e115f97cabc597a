//! The flags that every change has, and the way in which its plan is shown.
//!
//! Commands check nothing here. The operation makes the plan and refuses by it
//! ([`homing_api::plan`]); this only lets a person at a terminal see it first.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use clap::Args;
use homing_api::plan::Planned;
use homing_api::{ApiError, Apply, Plan};

use super::prompt;
use crate::output;
use crate::session::Session;

/// Whether the user has just read the plan in a question, so that its remarks are not repeated.
static WAS_REVIEWED: AtomicBool = AtomicBool::new(false);

// A doc comment would replace the summary of the commands that have these flags.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct PlanFlags {
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Fail if the state has moved on since the dry run that printed this
    #[arg(long, value_name = "ID")]
    basis: Option<String>,
    /// Do not ask, and consent to what this undoes or deletes
    #[arg(long, short)]
    pub(crate) yes: bool,
}

impl PlanFlags {
    /// Stands for a user who has seen the state with this basis, and has changed it by hand.
    pub(crate) fn after_editing(basis: String) -> Self {
        Self { dry_run: false, basis: Some(basis), yes: true }
    }

    pub(crate) fn to_apply(&self) -> Apply {
        Apply { dry_run: self.dry_run, basis: self.basis.clone(), force: self.yes }
    }

    /// Makes a change, and returns its result. In a dry run, it prints the plan and returns `None`.
    pub(crate) async fn carry_out<T: Planned>(
        &self,
        session: &Session,
        change: impl AsyncFn(Apply) -> Result<T, ApiError>,
    ) -> Result<Option<T>, ApiError> {
        let plan = async || {
            let mut planned = change(Apply::DRY_RUN).await?;
            Ok::<_, ApiError>(planned.plan().map_or_default(std::mem::take))
        };
        if self.dry_run {
            print(session, &plan().await?);
            return Ok(None);
        }

        let mut apply = self.to_apply();
        if !self.yes && prompt::is_possible() {
            let plan = plan().await?;
            if plan.needs_review || !plan.undoes.is_empty() || !plan.deletes.is_empty() {
                output::inform(text(&plan).trim_end());
                prompt::confirm("Go on?")?;
                WAS_REVIEWED.store(true, Relaxed);
                apply =
                    Apply { dry_run: false, basis: apply.basis.or(Some(plan.basis)), force: true };
            }
        }
        change(apply).await.map(Some)
    }
}

/// Prints a plan as the result of a dry run.
pub(crate) fn print(session: &Session, plan: &Plan) {
    let basis = || if plan.changed { format!("basis: {}\n", plan.basis) } else { String::new() };
    session.out.result(plan, || plan.changes.clone(), || text(plan) + &basis());
}

fn text(plan: &Plan) -> String {
    let head = if plan.changed { "" } else { "unchanged: nothing would change\n" };
    let lines = labelled([
        ("would", &plan.changes),
        ("  gains:", &plan.gains),
        ("  loses:", &plan.losses),
        ("  cuts:", &plan.cuts),
        ("  undoes:", &plan.undoes),
        ("  deletes:", &plan.deletes),
        ("warning:", &plan.warnings),
        ("note:", &plan.notes),
    ]);
    lines.fold(head.to_owned(), |text, line| text + &line + "\n")
}

/// Says on stderr what a change has done besides. With `--json`, that is in the result's `plan`.
pub(crate) fn remark(session: &Session, plan: Option<&Plan>) {
    let Some(plan) = plan.filter(|_| !WAS_REVIEWED.load(Relaxed)) else { return };
    let remarks = [("cut:", &plan.cuts), ("warning:", &plan.warnings), ("note:", &plan.notes)];
    labelled(remarks).for_each(|line| session.out.advise(&line));
}

/// Says who has gained or lost access, after a change whose own words do not tell.
pub(crate) fn remark_on_access(session: &Session, plan: Option<&Plan>) {
    let Some(plan) = plan.filter(|_| !WAS_REVIEWED.load(Relaxed)) else { return };
    let access =
        [("  gains:", &plan.gains), ("  loses:", &plan.losses), ("  undone:", &plan.undoes)];
    labelled(access).for_each(|line| session.out.advise(&line));
}

fn labelled<'a, const N: usize>(
    lists: [(&'a str, &'a Vec<String>); N],
) -> impl Iterator<Item = String> {
    lists.into_iter().flat_map(|(label, list)| list.iter().map(move |it| format!("{label} {it}")))
}
