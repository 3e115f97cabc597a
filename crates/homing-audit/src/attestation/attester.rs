//! Presents this agent's evidence to challengers and publishes its digest in the record.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use data_encoding::{BASE64, HEXLOWER};
use homing_api::attestation::{OwnEvidence, PublishEvidenceRequest, PublishedEvidence};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_attest::binding::{Freshness, Subject};
use homing_attest::software::{Software, build_digest};
use homing_attest::statement::{LIFETIME, Statement};
use homing_control::agent::{AgentHandle, blocking};
use homing_control::events::summary;
use homing_core::audit::Hash;
use homing_core::audit::entry::EvidenceVerdict;
use homing_core::io::AttestationCommand;
use homing_home::config::AttestSettings;
use homing_home::health::Health;
use homing_home::home::Home;
use homing_os::{clock, task};
use homing_streams::attestation::wire::{self, Outcome, Request};
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_types::attestation::EvidenceKind;
use homing_types::{IdentityKey, InstanceId, NodeId, Service};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::bundle::{Bundle, witnesses};
use super::devices::{Devices, expect_evidence};
use super::refusals::Refusals;
use super::verifier::{Verifier, channel_binding};
use crate::attestation_file::StateFile;

/// Concurrent exchanges per peer; further streams are dropped.
const STREAMS_PER_PEER_MAX: usize = 8;
/// Enough for a challenge, a credential activation and a verdict.
const REQUESTS_PER_STREAM_MAX: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the published evidence is checked for renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The previous statement stays available for peers that hold the previous record.
const PUBLISHED_MAX: usize = 2;

/// Produces and serves this agent's evidence.
pub struct Attester {
    /// The saved state: what this agent publishes and what its services require.
    pub file: StateFile,
    /// Checks the evidence of peers.
    pub verifier: Arc<Verifier>,
    agent: AgentHandle,
    health: Arc<Health>,
    home: Home,
    instance_key: IdentityKey,
    devices: Devices,
    responds: bool,
    refusals: Refusals,
    build: OnceLock<Option<[u8; 32]>>,
    /// The published statements, newest first.
    published: Mutex<VecDeque<(Vec<u8>, OwnEvidence)>>,
    /// Serialises device access, so that waiting callers do not each occupy a thread.
    device_turn: tokio::sync::Mutex<()>,
    /// The same for requests that include GPUs, which are too slow to make the others wait.
    gpu_turn: tokio::sync::Mutex<()>,
    /// Keeps a renewal from undoing a withdrawal.
    publishing: tokio::sync::Mutex<()>,
    enabled: Notify,
}

impl Attester {
    /// Starts answering peers and renewing the published evidence.
    pub fn start(dialer: &Dialer, settings: &AttestSettings, home: &Home) -> Arc<Self> {
        let Dialer { agent, health, streams, transport, .. } = dialer;
        let attester = Arc::new(Self {
            file: StateFile::load(home.dir(), agent.clone(), health),
            devices: Devices::new(settings),
            responds: settings.respond,
            refusals: Refusals::default(),
            verifier: Verifier::start(dialer.clone(), settings, home.dir()),
            agent: agent.clone(),
            health: health.clone(),
            home: home.clone(),
            instance_key: transport.instance_key().expect("the transport has just been bound"),
            build: OnceLock::new(),
            published: Mutex::default(),
            device_turn: tokio::sync::Mutex::default(),
            gpu_turn: tokio::sync::Mutex::default(),
            publishing: tokio::sync::Mutex::default(),
            enabled: Notify::new(),
        });
        agent.spawn(attester.clone().keep_fresh());
        let (listener, served) = (streams.listen_built_in(Service::ATTEST), attester.clone());
        let serve = move |stream| served.clone().serve(stream);
        task::spawn(listener.serve(Semaphore::MAX_PERMITS, STREAMS_PER_PEER_MAX, serve));
        attester
    }

    async fn serve(self: Arc<Self>, mut stream: Stream) -> io::Result<()> {
        let mut exchange = None;
        for _ in 0..REQUESTS_PER_STREAM_MAX {
            let request = timeout(REQUEST_TIMEOUT, wire::next_request(&mut stream)).await??;
            if matches!(request, Request::Challenge { .. }) {
                exchange.get_or_insert_with(|| self.verifier.dialer.exchanges.begin(stream.peer()));
            }
            let caller = (stream.peer(), stream.endpoint());
            let outcome = self.answer(request, caller, channel_binding(&stream)?).await;
            let outcome = outcome.map_err(io::Error::other)?;
            timeout(REQUEST_TIMEOUT, wire::reply(&mut stream, outcome)).await??;
        }
        Ok(())
    }

    async fn answer(
        self: &Arc<Self>,
        request: Request,
        caller: (NodeId, InstanceId),
        channel: [u8; 32],
    ) -> Result<Outcome, ApiError> {
        Ok(match request {
            Request::Explain(service) => {
                let now = self.agent.now();
                let objection =
                    self.agent.query(move |a| a.stream_objection(now, caller, &service, true));
                objection.await?.map_or(Ok(Vec::new()), Err)
            }
            Request::Verdict(objection) => {
                let (now, peer) = (self.agent.now(), caller.0);
                let label = self.agent.query(move |a| summary(a, peer, now).label()).await?;
                let (now, verifier) = (clock::since_boot(), (peer, label.as_str()));
                let objection = (!objection.is_empty()).then_some(objection.as_str());
                self.refusals.on_verdict(now, verifier, objection, &self.health);
                Ok(Vec::new())
            }
            Request::Published(digest) => {
                let published = self.published();
                let found = published.iter().find(|(bytes, _)| Hash::digest(bytes).0 == digest);
                found
                    .map(|(bytes, _)| bytes.clone())
                    .ok_or_else(|| "this evidence was replaced or withdrawn".into())
            }

            // Only the requests below use the devices, so those above are answered regardless.
            _ if !self.responds => Err("attest.respond is off".into()),
            Request::Challenge { nonce, kinds } => {
                let kinds = kinds.iter().filter_map(|kind| kind.parse().ok()).collect();
                let statement =
                    self.produce(Freshness::Challenge { nonce, channel }, kinds).await?;
                Ok(statement.sign(&self.instance_key))
            }
            Request::Activate(credential) => {
                let (_turn, tpm) = (self.device_turn.lock().await, self.devices.tpm.clone());
                blocking(move || tpm.activate(&credential).map_err(|e| e.to_string())).await?
            }
        })
    }

    async fn produce(
        self: &Arc<Self>,
        freshness: Freshness,
        kinds: Vec<EvidenceKind>,
    ) -> Result<Statement, ApiError> {
        let has_gpu = kinds.contains(&EvidenceKind::Nvidia);
        let turn = if has_gpu { &self.gpu_turn } else { &self.device_turn };
        let (_turn, attester) = (turn.lock().await, self.clone());
        let record = self.agent.query(|agent| agent.own_record().cloned()).await?;
        let record = record.ok_or_else(|| {
            ApiError::new(Code::NoRoute, "this agent has no record yet")
                .hint(format!("{HOMING} wait online"))
        })?;
        let subject = Subject { record, freshness, issued: self.agent.now().wall };
        blocking(move || attester.collect(subject, &kinds)).await
    }

    /// Collects the requested evidence with blocking I/O, and records why any is unavailable.
    fn collect(&self, subject: Subject, kinds: &[EvidenceKind]) -> Statement {
        let software = || match self.file.state().ok().and_then(|state| state.software) {
            Some(text) => self.check_software(&text),
            None => Err("no software statement is set".into()),
        };
        self.devices.collect(subject, kinds, kinds.contains(&EvidenceKind::Software).then(software))
    }

    /// Decodes a software statement and checks that it describes the running program. Blocks.
    fn check_software(&self, base64: &str) -> Outcome {
        let bytes = BASE64.decode(base64.as_bytes()).map_err(|e| format!("invalid base64: {e}"))?;
        let stated = Software::verify(&bytes).map_err(|e| e.to_string())?.build;
        match *self.build.get_or_init(|| build_digest(None).ok()) == Some(stated) {
            true => Ok(bytes),
            false => Err("the software statement describes another build".into()),
        }
    }

    fn published(&self) -> MutexGuard<'_, VecDeque<(Vec<u8>, OwnEvidence)>> {
        self.published.lock()
    }

    /// Describes the evidence referenced by the record.
    pub fn own(&self) -> Option<OwnEvidence> {
        self.published().front().map(|(_, own)| own.clone())
    }

    /// Publishes new evidence and keeps it fresh from then on, or withdraws it.
    pub async fn publish(
        self: &Arc<Self>,
        request: PublishEvidenceRequest,
    ) -> Result<PublishedEvidence, ApiError> {
        let _publishing = self.publishing.lock().await;
        if request.off {
            self.file.update(|state| (state.publish, state.software) = (false, None)).await?;
            self.health.clear("attestation_failed");
            self.announce(None).await?;
            return Ok(PublishedEvidence { schema: Schema::new(), own: None, bundle: None });
        }
        if let Some(text) = request.software {
            let (attester, copy) = (self.clone(), text.clone());
            blocking(move || attester.check_software(&copy)).await?.map_err(|why| {
                ApiError::new(Code::Usage, "cannot use the software statement")
                    .why(why)
                    .hint(format!("{HOMING} restart, then {HOMING} attest --software"))
            })?;
            self.file.update(|state| state.software = Some(text)).await?;
        }
        let bundle = self.renew(self.beacon().await?).await?;
        self.file.update(|state| state.publish = true).await?;
        self.enabled.notify_one();
        Ok(PublishedEvidence {
            schema: Schema::new(),
            own: self.own(),
            bundle: Some(bundle.to_json()),
        })
    }

    /// Reads the latest cosigned checkpoint of this agent's audit log.
    async fn beacon(&self) -> Result<Freshness, ApiError> {
        let dir = self.home.audit();
        let cosigned =
            blocking(move || homing_audit_log::Reader::open(&dir).ok()?.cosigned().ok()?);
        let cosigned = cosigned.await?.unwrap_or_default();
        Ok(Freshness::Beacon { checkpoint: cosigned.note, delegations: cosigned.delegations })
    }

    async fn renew(self: &Arc<Self>, beacon: Freshness) -> Result<Bundle, ApiError> {
        let statement = self.produce(beacon, EvidenceKind::ALL.to_vec()).await?;
        expect_evidence(&statement)?;
        let bytes = statement.sign(&self.instance_key);
        let (digest, (appraisal, bundle)) =
            (Hash::digest(&bytes), self.verifier.appraise(&statement, &bytes).await?);

        let own = OwnEvidence {
            kinds: statement.parts.iter().map(|part| part.kind).collect(),
            digest: HEXLOWER.encode(&digest.0),
            issued: statement.subject.issued.into(),
            expires: statement.expires().into(),
            witnesses: witnesses(&statement.subject.freshness).map_or(0, |all| all.len()),
            claims: appraisal.claims,
        };

        // The entry also makes the witnesses cosign a checkpoint for the next renewal.
        let kinds: Vec<_> = own.kinds.iter().map(|kind| kind.as_str()).collect();
        let entry = EvidenceVerdict::attestation(
            self.agent.node_id,
            Some(digest),
            "published",
            &kinds.join(", "),
        );
        self.verifier.send_command(AttestationCommand::Log(entry)).await?;

        self.announce(Some((bytes, own))).await?;
        self.health.clear("attestation_failed");
        Ok(bundle)
    }

    /// Puts a statement's digest into the record, or removes it.
    async fn announce(&self, statement: Option<(Vec<u8>, OwnEvidence)>) -> Result<(), ApiError> {
        let digest = statement.as_ref().map(|(bytes, _)| Hash::digest(bytes).0);
        match statement {
            Some(statement) => self.published().push_front(statement),
            None => self.published().clear(),
        }
        self.published().truncate(PUBLISHED_MAX);
        self.verifier.send_command(AttestationCommand::Publish(digest)).await?;
        homing_control::own_record::wait_until(&self.agent, move |record| {
            record.attestation == digest
        })
        .await;
        Ok(())
    }

    fn publishes(&self) -> bool {
        self.file.state().is_ok_and(|state| state.publish)
    }

    async fn keep_fresh(self: Arc<Self>) {
        loop {
            if !self.publishes() {
                self.enabled.notified().await;
            }
            let pause = match self.renew_if_due().await {
                Ok(()) => CHECK_INTERVAL,
                // The first record is about to be signed.
                Err(error) if error.code == Code::NoRoute => CHECK_INTERVAL / 20,
                Err(error) => {
                    self.health.raise("attestation_failed", error.message.clone());
                    CHECK_INTERVAL * 6
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Renews after a third of the lifetime, or once there is a recent cosignature to bind to.
    async fn renew_if_due(self: &Arc<Self>) -> Result<(), ApiError> {
        let (_publishing, now) = (self.publishing.lock().await, self.agent.now().wall);
        if !self.publishes() {
            return Ok(());
        }
        let current = self.published().front().and_then(|(bytes, _)| Statement::parse(bytes).ok());
        let Some(current) = current else {
            return self.renew(self.beacon().await?).await.map(drop);
        };
        if current.check_lifetime(now).is_err() {
            return self.announce(None).await;
        }
        let is_recent = |beacon: &Freshness| {
            witnesses(beacon).is_ok_and(|all| all.iter().any(|w| now.since(w.time.0) < LIFETIME))
        };
        let issued = current.subject.issued;
        let aged = now.since(issued) >= current.expires().since(issued) / 3;
        if aged || !is_recent(&current.subject.freshness) {
            let beacon = self.beacon().await?;
            if aged || is_recent(&beacon) {
                self.renew(beacon).await?;
            }
        }
        Ok(())
    }
}
