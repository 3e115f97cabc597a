//! Fetches and verifies the evidence of peers. The core makes the access decisions.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use homing_api::ApiError;
use homing_attest::Roots;
use homing_attest::binding::EXPORTER_LABEL;
use homing_attest::collateral::{self, Cache};
use homing_attest::statement::{self, Statement};
use homing_attest::tpm::{Credential, Quote};
use homing_control::agent::blocking;
use homing_core::Command;
use homing_core::audit::Hash;
use homing_core::io::{AttestationCommand, Challenge, Report};
use homing_home::config::AttestSettings;
use homing_os::boxed;
use homing_os::random::random_seed;
use homing_streams::attestation::wire::{self, Request};
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_types::attestation::{Appraisal, EvidenceKind, Requirement, printable};
use homing_types::{NodeId, Record, Wall};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::bundle::{Bundle, check_age, witnesses};
use super::settings::{read_authorities, sources};
use crate::rejections::rejection;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The first credential activation derives an RSA key, which is slow on a discrete TPM.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);
/// The minimum time between downloads, no matter how much collateral is missing.
const REFRESH_PAUSE: Duration = Duration::from_secs(60);

const _: () = assert!(wire::REPLY_BYTES_MAX == statement::BYTES_MAX + 16);

/// Verifies evidence with this agent's roots and collateral.
pub struct Verifier {
    pub(super) dialer: Dialer,
    tpm_authorities: Vec<PathBuf>,
    home: PathBuf,
    collateral_wanted: Notify,
}

/// The outcome of an exchange.
pub struct Findings {
    /// The hash that identifies the peer's evidence, if any was received.
    pub digest: Option<Hash>,
    /// The verifier's judgement of the evidence.
    pub appraisal: Appraisal,
    /// The material with which the check can be repeated, if there is any.
    pub bundle: Option<Bundle>,
}

impl Findings {
    fn new(digest: Option<Hash>, result: Result<(Appraisal, Bundle)>) -> Self {
        match result {
            Ok((appraisal, bundle)) => Self { digest, appraisal, bundle: Some(bundle) },
            Err(e) => {
                Self { digest, appraisal: Appraisal::failed(&format!("{e:#}")), bundle: None }
            }
        }
    }
}

impl Verifier {
    pub(super) fn start(dialer: Dialer, settings: &AttestSettings, home: &Path) -> Arc<Self> {
        let verifier = Arc::new(Self {
            dialer,
            tpm_authorities: settings.tpm_authorities.iter().map(|file| home.join(file)).collect(),
            home: home.to_owned(),
            collateral_wanted: Notify::new(),
        });
        if settings.refresh {
            let sources = sources(settings);
            verifier.dialer.agent.spawn(verifier.clone().refresh_collateral(sources));
        }
        verifier
    }

    fn now(&self) -> Wall {
        self.dialer.agent.now().wall
    }

    /// Runs an attestation command in the core and discards a successful answer.
    #[boxed]
    pub async fn send_command(&self, command: AttestationCommand) -> Result<(), ApiError> {
        self.dialer.agent.command("attestation", Command::Attestation(command)).await.map(drop)
    }

    /// Runs a challenge requested by the core in the background.
    pub fn spawn_challenge(self: &Arc<Self>, challenge: Challenge) {
        let verifier = self.clone();
        self.dialer.agent.spawn(async move {
            let peer = challenge.peer.to_string();
            let stream = verifier
                .open(&peer)
                .await
                .map_err(|error| anyhow!("the attester is unreachable ({})", error.code));
            drop(verifier.challenge(stream, challenge).await);
        });
    }

    /// Opens a stream to the attestation service of `peer`.
    #[boxed]
    pub async fn open(&self, peer: &str) -> Result<Stream, ApiError> {
        self.dialer.connect(peer, &wire::service(), CONNECT_TIMEOUT).await
    }

    /// Challenges a peer and reports the result to the core.
    #[boxed]
    pub async fn challenge(
        &self,
        mut stream: Result<Stream>,
        challenge: Challenge,
    ) -> Result<Findings, ApiError> {
        let mut digest = None;
        let exchange = async {
            let stream = stream.as_mut().map_err(|error| anyhow!("{error:#}"))?;
            let nonce = random_seed();
            let _exchange = self.dialer.exchanges.begin(challenge.peer);
            ensure!(stream.endpoint() == challenge.endpoint, "the attester has just moved");
            let bytes = ask(stream, Request::challenge(nonce, &challenge.kinds)).await?;
            digest = Some(Hash::digest(&bytes));
            let statement = Statement::parse(&bytes)?;
            statement.check_origin(challenge.peer, challenge.instance)?;
            statement.check_challenge(nonce, channel_binding(stream)?)?;
            self.appraise_peer(stream, &statement, &bytes).await
        };
        let result = exchange.await;
        let findings = Findings::new(digest, result);
        let peer = challenge.peer;
        let report = Report { challenge, digest, appraisal: findings.appraisal.clone() };
        self.send_command(AttestationCommand::Report(Box::new(report))).await?;
        if let Ok(stream) = stream {
            self.send_verdict(peer, stream);
        }
        Ok(findings)
    }

    /// Tells a peer in the background what its evidence has led to.
    fn send_verdict(&self, peer: NodeId, mut stream: Stream) {
        let (agent, now) = (self.dialer.agent.clone(), self.dialer.agent.now());
        self.dialer.agent.spawn(async move {
            let view = agent.query(move |agent| agent.attestation_view(now, peer));
            let Ok(view) = view.await else { return };
            let reason = view.as_ref().and_then(rejection).unwrap_or_default();
            let verdict = Request::Verdict(printable(reason));
            let _ = timeout(VERDICT_TIMEOUT, wire::ask(&mut stream, &verdict)).await;
        });
    }

    /// Fetches and verifies the evidence referenced by a record.
    #[boxed]
    pub async fn published(
        &self,
        mut stream: Stream,
        record: &Record,
        requirement: Option<&Requirement>,
    ) -> Findings {
        let exchange = async {
            let digest = record.attestation.context("its record lists no evidence")?;
            let bytes = ask(&mut stream, Request::Published(digest)).await?;
            ensure!(Hash::digest(&bytes).0 == digest, "the evidence does not match the record");
            let statement = Statement::parse(&bytes)?;
            statement.check_origin(record.node_id(), record.instance)?;
            let witnesses = witnesses(&statement.subject.freshness).map_err(anyhow::Error::msg)?;
            check_age(self.now(), &statement, &witnesses, requirement)
                .map_err(anyhow::Error::msg)?;
            self.appraise_peer(&mut stream, &statement, &bytes).await
        };
        Findings::new(record.attestation.map(Hash), exchange.await)
    }

    /// Verifies a statement and, if TPM authorities are configured, the origin of its quote.
    async fn appraise_peer(
        &self,
        stream: &mut Stream,
        statement: &Statement,
        bytes: &[u8],
    ) -> Result<(Appraisal, Bundle)> {
        let (mut appraisal, bundle) = self.appraise(statement, bytes).await?;
        let part = statement.parts.iter().find(|part| part.kind == EvidenceKind::Tpm);
        let claims = appraisal.claims.iter_mut().find(|claims| claims.kind == EvidenceKind::Tpm);
        if let Some((part, claims)) = part.zip(claims).filter(|_| !self.tpm_authorities.is_empty())
        {
            match self.activate(stream, Quote::parse(&part.evidence)?).await {
                Ok(()) => claims.endorsed = true,
                // A pin can still vouch for the key.
                Err(error) => appraisal.unendorsed = Some(format!("{error:#}")),
            }
        }
        Ok((appraisal, bundle))
    }

    async fn activate(&self, stream: &mut Stream, quote: Quote) -> Result<()> {
        let (files, now) = (self.tpm_authorities.clone(), self.now());
        let credential = blocking(move || {
            let authorities: Result<Vec<_>> =
                files.iter().map(|file| read_authorities(file)).collect();
            let authorities =
                authorities.context("the verifier cannot read attest.tpm_authorities")?;
            anyhow::Ok(Credential::new(now, &quote, &authorities.concat(), random_seed())?)
        });
        let credential = credential.await??;
        let answer = ask(stream, Request::Activate(credential.challenge().to_vec())).await?;
        ensure!(credential.accepts(&answer), "the key is not in the certified TPM");
        Ok(())
    }

    /// Verifies the parts of a statement, and notes which collateral the next refresh needs.
    pub(super) async fn appraise(
        &self,
        statement: &Statement,
        bytes: &[u8],
    ) -> Result<(Appraisal, Bundle), ApiError> {
        let (cache, now) = (Cache::in_home(&self.home), self.now());
        let (statement, bytes) = (statement.clone(), bytes.to_vec());
        let from_vendor = statement.vendor_evidence().next().is_some();
        let (appraisal, bundle) = blocking(move || {
            let remembered =
                statement.vendor_evidence().try_for_each(|(p, e)| cache.remember(p, &e));
            remembered.unwrap_or_else(|error| warn!(%error, "cannot save the collateral list"));
            let load = || cache.load().inspect_err(|error| warn!(%error, "cannot read collateral"));
            let collateral = from_vendor.then(load).and_then(Result::ok).unwrap_or_default();
            let appraisal = statement.appraise(now, &Roots::vendors(), &collateral);
            (appraisal, Bundle::new(&statement, &bytes, &collateral))
        })
        .await?;
        if from_vendor && appraisal.check(None).is_err() {
            self.collateral_wanted.notify_one();
        }
        Ok((appraisal, bundle))
    }

    async fn refresh_collateral(self: Arc<Self>, sources: collateral::Sources) {
        let (cache, roots) = (Cache::in_home(&self.home), Roots::vendors());
        loop {
            let report = collateral::refresh(&cache, &sources, &roots, self.now()).await;
            let idle = report.as_ref().is_ok_and(|r| r.fetched == 0 && r.failures.is_empty());
            for error in report.map_or_else(|error| vec![error.to_string()], |r| r.failures) {
                warn!(%error, "cannot refresh attestation collateral");
            }
            sleep(if idle { Duration::ZERO } else { REFRESH_PAUSE }).await;
            let _ = timeout(REFRESH_INTERVAL, self.collateral_wanted.notified()).await;
        }
    }
}

/// Returns the value that only the two ends of the stream's connection know.
pub(super) fn channel_binding(stream: &Stream) -> io::Result<[u8; 32]> {
    let mut value = [0; 32];
    let exported = stream.connection().export_keying_material(&mut value, EXPORTER_LABEL, &[]);
    exported.map(|()| value).map_err(|_| io::Error::other("the connection has no exporter"))
}

async fn ask(stream: &mut Stream, request: Request) -> Result<Vec<u8>> {
    let reply = timeout(REPLY_TIMEOUT, wire::ask(stream, &request)).await;
    let reply = reply.context("the attester did not answer")?.context("the exchange failed")?;
    reply.map_err(|reason| anyhow!("the attester declined: {reason}"))
}
