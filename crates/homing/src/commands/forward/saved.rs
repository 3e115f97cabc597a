//! `homing forward --save`, `forward list` and `forward rm`: the forwards that the daemon runs.

use clap::Subcommand;
use homing_api::HOMING;
use homing_api::documents::{RemoveForward, SaveForward};
use homing_api::places::{LocalAddress, PeerService};

use crate::commands::plan::{self, PlanFlags};
use crate::commands::{OK, Outcome, warn_if_unknown};
use crate::render::Table;
use crate::session::Session;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the forwards that the daemon runs
    #[command(after_help = help_text!("forward-list"))]
    List,
    /// Remove a saved forward, and close its connections
    #[command(after_help = help_text!("forward-rm"))]
    Rm {
        /// Its local address, as shown by `homing forward list`
        local: LocalAddress,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

pub(super) async fn run(session: &Session, command: Option<&Command>) -> Outcome {
    let Some(Command::Rm { local, plan: flags }) = command else { return list(session).await };
    let local = absolute(local);
    let remove = async |apply| {
        session.client()?.remove_forward(&RemoveForward { local: local.clone(), apply }).await
    };
    let Some(done) = flags.carry_out(session, remove).await? else { return Ok(OK) };

    let text = || format!("{} {local} is no longer forwarded\n", session.out.mark(done.changed));
    session.out.result(&done, Vec::new, text);
    plan::remark(session, done.plan.as_ref());
    Ok(OK)
}

pub(super) async fn save(
    session: &Session,
    local: &LocalAddress,
    to: &PeerService,
    args: &super::ForwardArgs,
) -> Outcome {
    let local = absolute(local);
    let save = async |apply| {
        let (local, to) = (local.clone(), to.to_string());
        let request = SaveForward { local, to, shared: args.shared, from_flag: false, apply };
        session.client()?.save_forward(&request).await
    };
    let Some(done) = args.plan.carry_out(session, save).await? else { return Ok(OK) };

    let text =
        || format!("{} the daemon forwards {local} to {to}\n", session.out.mark(done.changed));
    session.out.result(&done, || vec![local.clone()], text);
    plan::remark(session, done.plan.as_ref());
    warn_if_unknown(session, &to.peer).await;
    Ok(OK)
}

async fn list(session: &Session) -> Outcome {
    let all = session.client()?.forwards().await?;
    let names = || all.forwards.iter().map(|it| it.local.clone()).collect();
    session.finish(&all, names, || {
        Table::of(&all.forwards)
            .column("LOCAL", |it| &it.local)
            .column("TO", |it| &it.to)
            .column("SOURCE", |it| it.source.as_str())
            .notes(|it| match &it.error {
                Some(error) => Some(format!("not listening: {error}")),
                None => it.shared.then(|| "shared with other users and web pages".to_owned()),
            })
            .render_or(&format!(
                "no forward is saved; to add one: {HOMING} forward PORT PEER/SERVICE --save\n"
            ))
    })
}

/// The daemon has another working directory.
fn absolute(local: &LocalAddress) -> String {
    match local {
        LocalAddress::Unix(path) => {
            LocalAddress::Unix(std::path::absolute(path).unwrap_or_else(|_| path.clone()))
                .to_string()
        }
        _ => local.to_string(),
    }
}
