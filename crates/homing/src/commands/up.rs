//! `homing up` and `homing daemon start`: bring the agent to what its flags and settings say.
//!
//! ```text
//! no daemon runs ───────────────────────────► start one
//! a setting or the key differs ─────────────► restart it
//! services, forwards, peers, the token ─────► change those while it runs
//! ```

use clap::Args;
use homing_api::agent::{ConfigView, Info};
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_home::config::RelayChoice;
use homing_os::spelling;
use homing_types::{Name, RelayRef};

use super::drain::{self, Grace};
use super::expose_flags::{self, ExposeFlags};
use super::last_start::{LastStart, running_config};
use super::launch::running;
use super::owners::OwnerFlags;
use super::process::lacks_flag;
use super::start::{self, CARD, EXPOSE, Flags, StartArgs, differing};
use super::{OK, Outcome, config, plan, public, restart};
use crate::output;
use crate::session::{Session, api_error};

/// Start this agent, or bring it to what its flags and settings say
#[derive(Debug, Args)]
#[command(
    about = "Start this agent, or bring it to what its flags and settings say",
    after_help = help_text!("up")
)]
pub(crate) struct UpArgs {
    #[command(flatten)]
    pub(crate) start: StartArgs,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Fail if the running daemon differs from the flags. The SDKs pass this, because a program that
    /// connects must not restart an agent that others use.
    #[arg(long, hide = true)]
    no_restart: bool,
}

pub(crate) async fn run(session: &Session, up: &UpArgs) -> Outcome {
    let args = &up.start;
    if up.dry_run {
        plan::print(session, &foresee(session, up).await?);
        return Ok(OK);
    }

    let is_new_owner = args.owner.register(&session.home)?;
    let outcome = start_or_update(session, up).await;
    if is_new_owner && outcome.is_err() {
        args.owner.unregister(&session.home);
    }
    outcome
}

async fn start_or_update(session: &Session, up: &UpArgs) -> Outcome {
    let args = &up.start;

    // This has to see the saved flags before `--reset` forgets them.
    let start = plan_start(session, args);
    args.prepare(session)?;
    let daemon = match running(session).await? {
        Some(daemon) => daemon,
        None => match expose_flags::start(session, args).await {
            Ok(()) => return start::report_start(session, args, &start).await,
            // Another command has started the daemon first.
            Err(error) if error.code == Code::AlreadyExists => {
                running(session).await?.ok_or(error)?
            }
            Err(error) => return Err(error),
        },
    };

    let mut plan = plan_restart(session, up, &daemon).await?;
    if plan.changed {
        plan.include(foresee_changes(session, args).await.unwrap_or_default());
        output::inform(&format!("note: this has to {}", plan.changes[0]));
        // A restart keeps the daemon's owners.
        let next = StartArgs { owner: OwnerFlags::default(), ..args.clone() };
        return restart::perform(session, next, Grace::default(), &plan).await;
    }

    plan.include(ExposeFlags::parse(args)?.checked()?.apply(session, &Apply::default()).await?);
    plan.include(plan_peers(session, args)?);
    for peer in &args.peer {
        session.client()?.add_peer(peer).await?;
    }
    args.save(session).map_err(api_error)?;
    let fleet = args.join.complete(session, false).await?;
    plan.include(fleet.as_ref().and_then(|joined| joined.plan.clone()).unwrap_or_default());

    let outcome = start::report(session, args, fleet, &plan).await?;
    plan::remark(session, Some(&plan));
    note_unapplied_variables(session).await?;
    Ok(outcome)
}

/// Returns the plan of a start.
pub(super) fn starting() -> Plan {
    let mut plan = Plan::on(&());
    plan.change("start the daemon");
    plan
}

/// Plans a start with these flags. Only a daemon can compare its services and memberships with them.
fn plan_start(session: &Session, args: &StartArgs) -> Plan {
    let mut plan = starting();
    if args.reset && session.home.saved_flags().exists() {
        plan.change("forget the saved flags, with the services and forwards that they gave");
    }

    // Damaged settings fail the start, which then says why.
    let mut wanted = config::layers(session).unwrap_or_default();
    let present = wanted.settings();
    for (key, text) in args.settings() {
        drop(wanted.flag(key, &text));
    }
    for (old, new) in present.iter().zip(wanted.settings()) {
        if old.value != new.value {
            plan.change(format!("change the setting {}", new.key));
        }
    }

    for (flag, given) in [("--expose", &args.expose), ("--forward", &args.forward)] {
        if !given.is_empty() {
            plan.change(format!("apply {flag}, in place of what that flag gave before"));
        }
    }
    if matches!(args.join.credential(), Ok(Some(_))) {
        plan.change("join with the token, unless the agent has done so");
    }
    plan
}

/// Works out what [`start_or_update`] would do.
async fn foresee(session: &Session, up: &UpArgs) -> Result<Plan, ApiError> {
    let args = &up.start;
    args.check(session)?;
    let Some(daemon) = running(session).await? else {
        ExposeFlags::parse(args)?;
        return Ok(plan_start(session, args));
    };

    let mut plan = plan_restart(session, up, &daemon).await?;
    plan.include(foresee_changes(session, args).await?);
    Ok(plan)
}

/// Plans the changes that need no restart.
async fn foresee_changes(session: &Session, args: &StartArgs) -> Result<Plan, ApiError> {
    let mut plan = ExposeFlags::parse(args)?.checked()?.apply(session, &Apply::DRY_RUN).await?;
    plan.include(plan_peers(session, args)?);
    plan.include(args.join.foresee(session).await?);
    Ok(plan)
}

fn plan_peers(session: &Session, args: &StartArgs) -> Result<Plan, ApiError> {
    let setting = config::layers(session)?.settings().into_iter().find(|it| it.key == "peers");
    let known = setting.and_then(|it| it.value).map_or_default(|list| list.to_string());
    let known = spelling::peer_list(&known);

    let mut plan = Plan::on(&known);
    let given = spelling::peer_list(&args.peer.join(","));
    for _ in given.iter().filter(|peer| !known.contains(peer)) {
        plan.change("add a peer to join through");
    }
    Ok(plan)
}

/// Plans a restart if the running daemon needs one.
async fn plan_restart(session: &Session, up: &UpArgs, daemon: &Info) -> Result<Plan, ApiError> {
    let args = &up.start;
    start::expect_own(daemon)?;
    let running = running_config(session).await?;
    let mut reasons = differences(args, daemon, &running);
    reasons.extend(differing_settings(args, &running)?);
    if !up.no_restart {
        reasons.extend(changes_in_files(session, args, daemon, &running)?);
    }

    // A restart would tie an agent that others rely on to one program, or end a program that
    // embeds the agent.
    let untied = args.owner.difference(daemon);
    let is_stuck =
        !reasons.is_empty() && (up.no_restart || !LastStart::is_recorded(session, daemon).await);
    if untied.is_some() || is_stuck {
        let step = match untied {
            Some(_) => "to use it as it is, omit --stop-with and the flags that differ",
            None if up.no_restart => "to use it as it is, omit the options that differ",
            None => "change them in the program that embeds it",
        };
        reasons.extend(untied);
        let message = "the daemon is running with different settings";
        return Err(ApiError::new(Code::AlreadyExists, message)
            .why(reasons.join("; "))
            .hint(format!("{step}; to run a second agent instead, add --home DIR")));
    }

    let mut plan = Plan::on(&daemon.pid);
    if !reasons.is_empty() {
        plan.change(format!("restart the daemon, because {}", reasons.join("; ")));
        plan.cuts = drain::idle_connections(&session.client()?.drain_status().await?);
    }
    Ok(plan)
}

/// Describes the edits to the settings and the key file that wait for a restart.
fn changes_in_files(
    session: &Session,
    args: &StartArgs,
    daemon: &Info,
    running: &ConfigView,
) -> Result<Vec<String>, ApiError> {
    let mut changes = Vec::new();
    let given = args.settings();
    let has_saved_flags = !lacks_flag(daemon, "--save");
    for key in config::unapplied(session, running, args.reset, has_saved_flags)? {
        if given.iter().all(|(flag, _)| *flag != key) {
            changes.push(format!("the setting {key} has changed"));
        }
    }

    if daemon.health.iter().any(|item| item.code == "key_not_in_use") {
        changes.push("its key file has a later key".to_owned());
    }
    Ok(changes)
}

/// A shell's proxy is not a setting of the agent, so it takes an explicit restart.
async fn note_unapplied_variables(session: &Session) -> Result<(), ApiError> {
    let waiting = restart::unapplied_variables(session).await?;
    if !waiting.is_empty() {
        output::inform(&format!(
            "note: {} changed since this daemon started; to apply: {HOMING} restart",
            waiting.join(", ")
        ));
    }
    Ok(())
}

fn differences(args: &StartArgs, info: &Info, running: &ConfigView) -> Vec<String> {
    let mut list = Vec::new();
    if let Some(name) = args.hostname.as_ref().filter(|n| info.name.as_ref() != Some(*n)) {
        let now = info.name.as_ref().map_or("none", Name::as_str);
        list.push(format!("its name is {now}, not {name}"));
    }
    // The first command line still matches after a fleet has removed or replaced its relay.
    let configured = running.values.iter().filter(|it| it.key == "relays");
    let urls = configured.filter_map(|it| it.value.as_array()).flatten();
    let mut known: Vec<RelayRef> = urls.filter_map(|url| url.as_str()?.parse().ok()).collect();
    known.extend(info.relays.iter().map(|link| link.relay.clone()));
    for relay in &args.relay {
        match relay {
            RelayChoice::Url(relay) if !known.contains(relay) => {
                list.push(format!("it does not use relay {}", relay.authority()));
            }
            RelayChoice::Public if public::code(info).is_none() => {
                list.push("it does not use the public relays".to_owned());
            }
            _ => {}
        }
    }
    list
}

/// Describes where the declarations, `--set`, `--listen`, `--tun` and `--ephemeral` differ from the
/// running daemon.
fn differing_settings(args: &StartArgs, running: &ConfigView) -> Result<Vec<String>, ApiError> {
    let listen = args.listen.map(|listen| ("listen", listen.to_string()));
    let tun = args.tun.then(|| ("tun.enabled", "true".to_owned()));
    // With a token, the new membership is ephemeral whatever the daemon's setting.
    let needs_setting = args.join.ephemeral && args.join.credential()?.is_none();
    let flags = [listen, tun, needs_setting.then(|| ("ephemeral", "true".to_owned()))];
    let set = args.set.iter().filter(|(key, _)| ![EXPOSE, CARD].contains(key)).cloned();
    let set = set.chain(args.keeper_settings().into_iter().flatten());
    let wanted: Flags = set.chain(flags.into_iter().flatten()).chain(args.declarations()).collect();
    Ok(differing(&wanted, running))
}
