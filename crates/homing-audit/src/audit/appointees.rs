//! Links to the log keepers and witnesses that the settings name, and remembers who they were.
//!
//! A name in the settings lasts for years. Meanwhile this agent may join a second fleet that has it
//! too, or a stranger may take it after a removal.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::{AgentHandle, blocking, expect_answer};
use homing_core::io::{Meaning, PeerRef};
use homing_core::{Answer, Command};
use homing_home::config::AuditSettings;
use homing_home::home::Home;
use homing_os::{disk, text_file};
use homing_types::{NodeId, Service};
use tokio::sync::Mutex;
use tracing::debug;

const FILE: &str = "appointees.json";
/// Far more than the names that the settings allow can need.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// What each name in the audit settings has meant.
pub(super) struct Appointees {
    agent: AgentHandle,
    path: PathBuf,
    meanings: Mutex<BTreeMap<String, Meaning>>,
}

impl Appointees {
    /// Reads the saved meanings of the names that are still in the settings.
    pub(super) fn load(home: &Home, settings: &AuditSettings, agent: &AgentHandle) -> Self {
        let path = home.dir().join(FILE);
        let text = text_file::read(&path, FILE_BYTES_MAX).unwrap_or_default();
        let mut meanings: BTreeMap<String, Meaning> =
            serde_json::from_str(&text).unwrap_or_default();
        let keepers = settings.keepers.iter().filter_map(|it| it.peer.as_ref());
        let names: Vec<_> = keepers.chain(&settings.witnesses).map(PeerRef::to_string).collect();
        meanings.retain(|name, _| names.contains(name));
        Self { agent: agent.clone(), path, meanings: Mutex::new(meanings) }
    }

    /// Returns whether a name was meant for a member other than `peer`.
    pub(super) async fn means_another(&self, name: &PeerRef, peer: NodeId) -> bool {
        self.saved(name).await.is_some_and(|it| !it.fleets.is_empty() && it.holder != Some(peer))
    }

    /// Links to the agent that a name was meant for. Returns `None` if that is this agent.
    pub(super) async fn link(
        &self,
        name: &PeerRef,
        timeout: Duration,
    ) -> Result<Option<NodeId>, ApiError> {
        let text = name.to_string();
        // No grant or policy excludes this service, and only the link is used.
        let service = || Service::CARD.parse().expect("a service name");
        let connect = |peer| Command::Connect { peer, service: service(), timeout };
        let mut answer = self.agent.command(&text, connect(name.clone())).await;
        let found = match &answer {
            Ok(Answer::Connected { peer, .. }) => Some(*peer),
            _ => self.agent.holder(&text).await,
        };

        // Whoever answers to the name today may not be the agent that it was meant for.
        let saved = self.saved(name).await;
        if saved.as_ref().is_some_and(|saved| saved.fleets.len() == 1 && saved.holder != found) {
            // The lookup of a bare name ends with the first fleet that has it.
            self.agent.ask_fleets(name).await?;
        }
        let meaning = self.agent.follow_name(name, saved.as_ref()).await?;
        if let Some(meant) = meaning
            .as_ref()
            .and_then(|meaning| meaning.holder)
            .filter(|holder| found != Some(*holder))
        {
            answer = self.agent.command(&text, connect(PeerRef::NodeId(meant))).await;
        }

        // A member that is off has to be remembered too.
        let is_name = matches!(name, PeerRef::Name(_)) && answer.is_ok();
        let meaning = meaning.or(found.filter(|_| is_name).map(Meaning::of_peer));
        if let Some(meaning) = meaning.filter(|meaning| Some(meaning) != saved.as_ref()) {
            self.save(text, meaning).await;
        }

        expect_answer!(Answer::Connected { peer, link, .. } = answer?);
        Ok(link.map(|_| peer))
    }

    async fn saved(&self, name: &PeerRef) -> Option<Meaning> {
        self.meanings.lock().await.get(&name.to_string()).cloned()
    }

    async fn save(&self, name: String, meaning: Meaning) {
        let mut meanings = self.meanings.lock().await;
        meanings.insert(name, meaning);
        let (path, text) = (self.path.clone(), serde_json::json!(*meanings).to_string());
        if let Ok(Err(error)) = blocking(move || disk::replace_file(&path, text.as_bytes())).await {
            debug!(%error, "cannot save who the log keepers and witnesses are");
        }
    }
}
