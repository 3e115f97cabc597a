//! `homing attest`: publishes this agent's evidence or checks a peer's.

pub(crate) mod bundle;
mod caveats;
mod collateral;
mod evidence;
pub(crate) mod require;
mod software;
pub(crate) mod view;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use homing_api::attestation::{AttestPeerRequest, PublishEvidenceRequest, VerdictState};
use homing_api::{ApiError, Code, HOMING};
use homing_audit::attestation::measure_machine;
use homing_home::config::AttestSettings;
use homing_home::flags::RequireArgs;
use homing_os::clock;
use serde_json::json;

use super::card::save;
use super::own_service::OwnService;
use super::{Outcome, config};
use crate::output;
use crate::session::Session;
use caveats::Finding;

/// Publish evidence of this machine's hardware, or check a peer's
#[derive(Debug, Args)]
#[command(after_help = help_text!("attest"))]
pub(crate) struct AttestArgs {
    #[command(subcommand)]
    command: Option<AttestCommand>,
    /// Name, address or node ID of a trusted peer [default: this agent]
    peer: Option<String>,
    /// Save the evidence as a bundle for `homing verify`
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Check the evidence referenced by the peer's record, without sending a challenge
    #[arg(long, requires = "peer")]
    published: bool,
    /// Add a software statement from `homing attest sign` [default: self-signed]
    #[arg(long, value_name = "FILE", conflicts_with = "peer")]
    software: Option<Option<PathBuf>>,
    /// Withdraw the published evidence and the software statement
    #[arg(long, conflicts_with_all = ["peer", "to", "software"])]
    off: bool,
    /// Print this machine's measurements without publishing anything
    #[arg(long, conflicts_with_all = ["peer", "to", "software", "off", "require"])]
    dry_run: bool,
    #[command(flatten)]
    require: RequireArgs,
}

#[derive(Debug, Subcommand)]
enum AttestCommand {
    /// Show this agent's evidence, its verdicts and what its services require
    #[command(after_help = help_text!("attest-status"))]
    Status,
    /// Require evidence from the callers of a service
    #[command(after_help = help_text!("attest-service"))]
    Service {
        /// Service name, or ping, message, topic, content or tun
        service: OwnService,
        #[command(flatten)]
        require: RequireArgs,
    },
    Sign(software::SignArgs),
    Verify(evidence::EvidenceArgs),
    Collateral(collateral::CollateralArgs),
}

impl AttestArgs {
    /// Returns whether `--identity` selects a signing key rather than the running agent.
    pub(crate) fn signs(&self) -> bool {
        matches!(self.command, Some(AttestCommand::Sign(_)))
    }
}

pub(crate) async fn run(session: &Session, mut args: AttestArgs) -> Outcome {
    // clap's own check would also reject a global option before the subcommand.
    let has_input = args.peer.is_some() || args.to.is_some() || args.software.is_some();
    if args.command.is_some() && (has_input || args.off || args.dry_run || args.require.is_given())
    {
        return Err(ApiError::new(Code::Usage, "arguments must come after the subcommand"));
    }

    match args.command.take() {
        Some(AttestCommand::Status) => status(session).await,
        Some(AttestCommand::Service { service, require }) => {
            require::run(session, service.name(session).await?, &require).await
        }
        Some(AttestCommand::Sign(args)) => software::sign(session, &args).await,
        Some(AttestCommand::Verify(args)) => evidence::verify(session, &args),
        Some(AttestCommand::Collateral(args)) => collateral::run(session, args).await,
        None => {
            let work = async {
                match &args.peer {
                    Some(peer) => check(session, peer, &args).await,
                    None if args.dry_run => measure(session).await,
                    None => publish(session, &args).await,
                }
            };

            let Some(limit) = session.timeout else { return work.await };
            let late = |_| {
                ApiError::new(Code::Timeout, "the evidence did not arrive in time")
                    .hint("use a longer --timeout")
            };
            tokio::time::timeout(limit, work).await.map_err(late)?
        }
    }
}

async fn status(session: &Session) -> Outcome {
    let status = session.client()?.attestation().await?;
    let verified = status.peers.iter().filter(|peer| peer.state == VerdictState::Verified);
    let names = || verified.map(|verdict| verdict.peer.node_id.to_string()).collect();
    session.finish(&status, names, || view::status(&status))
}

/// Asks the devices from this process, so that it works without a daemon.
async fn measure(session: &Session) -> Outcome {
    let settings = AttestSettings::parse(&config::layers(session)?);
    let home = session.home.dir().to_owned();
    let work = move || measure_machine(clock::wall(), &settings, &home);
    let found = tokio::task::spawn_blocking(work).await.expect("a panic aborts")?;
    let result = json!({
        "schema": "homing.measurements/v1", "claims": found.claims, "invalid": found.invalid,
    });
    let kinds = || found.claims.iter().map(|claims| claims.kind.to_string()).collect();
    session.finish(&result, kinds, || {
        let invalid = found.invalid.values().map(|reason| format!("warning: {reason}\n"));
        view::measurements(&found.claims) + &invalid.collect::<String>()
    })
}

async fn publish(session: &Session, args: &AttestArgs) -> Outcome {
    if args.require.is_given() {
        return Err(ApiError::new(Code::Usage, "--require needs a peer")
            .hint(format!("{HOMING} attest PEER --require tpm")));
    }

    let software = match &args.software {
        Some(file) => Some(software::statement(session, file.as_deref()).await?),
        None => None,
    };
    let mut published = session
        .client()?
        .publish_evidence(&PublishEvidenceRequest { off: args.off, software })
        .await?;
    export(args, published.bundle.take())?;

    let (own, mark) = (published.own.as_ref(), session.out.good("✓"));
    session.finish(
        &published,
        || own.iter().map(|own| own.digest.clone()).collect(),
        || match own {
            Some(own) => {
                let until = format!("until you run: {HOMING} attest --off");
                format!("{mark} evidence published and kept fresh {until}\n{}", view::own(own))
            }
            None => format!("{mark} evidence withdrawn\n"),
        },
    )
}

async fn check(session: &Session, peer: &str, args: &AttestArgs) -> Outcome {
    let request = AttestPeerRequest {
        peer: peer.to_owned(),
        require: args.require.requirement()?,
        published: args.published,
    };
    let mut checked = session.client()?.attest_peer(&request).await?;
    export(args, checked.bundle.take())?;
    let verdict = &checked.verdict;
    if verdict.state != VerdictState::Verified {
        return Err(ApiError::new(Code::AttestationRejected, format!("{peer} failed attestation"))
            .why(&verdict.reason)
            .hint("ask its owner to check its devices and measurements: homing attest --dry-run"));
    }
    let names = || vec![verdict.peer.node_id.to_string()];
    session.finish(&checked, names, || {
        let finding = Finding::new(&verdict.claims, &verdict.required);
        finding.text(session, &format!("{}: ", verdict.peer.label()))
            + &view::measurements(&verdict.claims)
    })
}

fn export(args: &AttestArgs, bundle: Option<String>) -> Result<(), ApiError> {
    let Some(file) = &args.to else { return Ok(()) };
    let Some(bundle) = bundle else {
        output::inform(&format!("warning: there is no evidence to save in {}", file.display()));
        return Ok(());
    };
    save(file, bundle.as_bytes())?;
    output::inform(&format!("saved; to check it anywhere: homing verify {}", file.display()));
    Ok(())
}
