//! Stores what this agent publishes and what its services require in `attestation.json`.
//!
//! A damaged file is left untouched and closes every service, because any of them may have had a
//! requirement.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code, Described, HOMING, Schema};
use homing_control::agent::{AgentHandle, blocking};
use homing_core::Command;
use homing_core::io::{Answer, AttestationCommand, ServiceRequirements};
use homing_home::health::Health;
use homing_types::attestation::Requirement;
use homing_types::{Service, with_causes};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const FILE: &str = "attestation.json";
const FILE_BYTES_MAX: u64 = 1 << 20;
const SERVICES_MAX: usize = 256;

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    schema: Schema<State>,
    /// Whether the record lists evidence.
    pub(crate) publish: bool,
    /// The software statement, in base64.
    pub(crate) software: Option<String>,
    /// The evidence that each service requires of its callers.
    pub services: BTreeMap<Service, Requirement>,
    /// What temporary services require instead. It is not stored, so not even a crash leaves it.
    #[serde(skip)]
    pub held: BTreeMap<Service, Option<Requirement>>,
}

impl State {
    /// Returns the requirements that are in force.
    #[must_use]
    pub fn in_force(&self) -> BTreeMap<Service, Requirement> {
        let lasting = self.services.iter().filter(|(name, _)| !self.held.contains_key(*name));
        let held = self.held.iter().filter_map(|(name, it)| Some((name, it.as_ref()?)));
        lasting.chain(held).map(|(name, it)| (name.clone(), it.clone())).collect()
    }

    /// Sets or removes the lasting requirement of a service.
    pub fn require(&mut self, service: Service, requirement: Option<Requirement>) {
        self.held.remove(&service);
        self.services.remove(&service);
        self.services.extend(requirement.map(|requirement| (service, requirement)));
    }
}

impl Described for State {
    const SCHEMA: &'static str = "homing.attestation_file/v1";
}

/// The file and its contents.
pub struct StateFile {
    path: PathBuf,
    state: Mutex<Result<State, ApiError>>,
    /// Serialises changes, so that the file and the core see them in the same order.
    writing: tokio::sync::Mutex<()>,
    agent: AgentHandle,
}

impl StateFile {
    pub(crate) fn load(home: &Path, agent: AgentHandle, health: &Health) -> Self {
        let path = home.join(FILE);
        let state = read(&path).map_err(|why| {
            health.raise("attestation_damaged", why.clone());
            ApiError::new(Code::ConfigInvalid, format!("{} is damaged", path.display()))
                .why(why)
                .hint(format!(
                    "repair it, or remove it and set the requirements again; then: {HOMING} restart"
                ))
        });
        Self { path, state: Mutex::new(state), writing: tokio::sync::Mutex::default(), agent }
    }

    /// Returns a copy of the contents, or the reason why the file is unusable.
    pub fn state(&self) -> Result<State, ApiError> {
        self.state.lock().clone()
    }

    /// Returns what each service requires of callers, or an error if the file is damaged.
    pub fn requirements(&self) -> ServiceRequirements {
        let state = self.state().map_err(|_| "the verifier's attestation.json is damaged")?;
        Ok(state.in_force())
    }

    /// Makes a service's saved requirement the owner's latest decision, which a later host must
    /// match. Returns whether that replaces a requirement that was lost.
    pub async fn confirm(&self, service: Service) -> Result<bool, ApiError> {
        let _writing = self.writing.lock().await;
        let required = self.state()?.services.remove(&service);
        let command = Command::Attestation(AttestationCommand::Decide(service, required));
        let answer = self.agent.command("the requirements", command).await?;
        Ok(matches!(answer, Answer::Done { changed: true }))
    }

    /// Saves and applies a change, and returns whether it made a difference.
    pub async fn update(&self, change: impl FnOnce(&mut State)) -> Result<bool, ApiError> {
        let _writing = self.writing.lock().await;
        let before = self.state()?;
        let mut state = before.clone();
        change(&mut state);
        if state == before {
            return Ok(false);
        }
        if state.services.len() > SERVICES_MAX {
            let message = format!("at most {SERVICES_MAX} services can require evidence");
            return Err(ApiError::new(Code::LimitReached, message)
                .hint(format!("{HOMING} attest service SERVICE --require none")));
        }
        let [old, text] =
            [&before, &state].map(|it| serde_json::to_vec_pretty(it).expect("plain data"));
        if text != old {
            let path = self.path.clone();
            blocking(move || homing_os::disk::save(&path, &text)).await??;
        }
        let command = AttestationCommand::Require(Ok(state.in_force()));
        self.agent.command("the requirements", Command::Attestation(command)).await?;
        *self.state.lock() = Ok(state);
        Ok(true)
    }
}

/// Sets or removes the requirements of declared services, before the file is loaded.
pub fn declare(home: &Path, declared: Vec<(Service, Option<Requirement>)>) -> Result<(), ApiError> {
    let path = home.join(FILE);
    // A damaged file closes every service anyway.
    let Ok(before) = read(&path) else { return Ok(()) };
    let mut state = before.clone();
    for (service, requirement) in declared {
        state.require(service, requirement);
    }
    if state == before {
        return Ok(());
    }
    homing_os::disk::save(&path, &serde_json::to_vec_pretty(&state).expect("plain data"))
}

fn read(path: &Path) -> Result<State, String> {
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(State::default());
    }
    let text = homing_os::text_file::read(path, FILE_BYTES_MAX).map_err(|e| with_causes(&e))?;
    serde_json::from_str(&text).map_err(|e| e.to_string())
}
