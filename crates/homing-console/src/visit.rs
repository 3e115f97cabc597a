//! The input and output of a screen.

use homing_api::agent::Info;
use homing_api::attestation::AttestationStatus;
use homing_api::documents::{Pending, PendingRequest};
use homing_api::{ApiError, operations as op};
use homing_types::NodeId;
use maud::Html;
use serde::de::DeserializeOwned;
use url::form_urlencoded;

use crate::session::{Role, Session};

/// The fields of a query or form.
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        Self(form_urlencoded::parse(bytes).into_owned().collect())
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.trim()).collect()
    }

    /// Returns a field's value unless it is missing or blank.
    pub(crate) fn optional(&self, name: &str) -> Option<&str> {
        self.all(name).into_iter().find(|value| !value.is_empty())
    }

    /// Returns a field's value with the white space around it.
    pub(crate) fn verbatim(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.optional(name).unwrap_or_default()
    }
}

/// A request for a screen, with the facts that every screen shows.
pub(crate) struct Visit {
    pub(crate) session: Session,
    pub(crate) path: String,
    pub(crate) query: Fields,
    pub(crate) info: Info,
    pub(crate) pending: Vec<PendingRequest>,
    /// The verdicts on peers, which are part of every agent's state.
    pub(crate) attestation: AttestationStatus,
}

impl Visit {
    pub(crate) async fn load(
        session: Session,
        path: &str,
        query: Fields,
    ) -> Result<Self, ApiError> {
        let info = session.backend.fetch(op::INFO).await?;
        let pending = session.backend.fetch::<Pending>(op::PENDING).await?.requests;
        let attestation = session.backend.fetch(op::ATTESTATION).await.unwrap_or_default();
        Ok(Self { session, path: path.to_owned(), query, info, pending, attestation })
    }

    pub(crate) async fn fetch<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.session.backend.fetch(path).await
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.session.role == Role::Admin
    }

    /// Returns the ID of the agent shown. For a peer, this is the ID authenticated by the tunnel.
    pub(crate) fn node_id(&self) -> NodeId {
        self.session.backend.remote.map_or(self.info.node_id, |(peer, _)| peer)
    }

    pub(crate) fn label(&self) -> String {
        self.info.name.as_ref().map_or_else(|| self.node_id().fmt_short(), ToString::to_string)
    }

    /// Reads the number of table rows to skip from a query parameter.
    pub(crate) fn offset(&self, name: &str) -> usize {
        self.query.text(name).parse::<u32>().unwrap_or(0) as usize
    }

    /// Returns a link to this screen's first page, with one parameter replaced or, if empty, removed.
    pub(crate) fn link(&self, name: &str, value: &str) -> String {
        let dropped = [name, "offset", "start", "notice"];
        let kept = self.query.pairs().filter(|(key, _)| !dropped.contains(key));
        let pairs = kept.chain([(name, value)]);
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.extend_pairs(pairs.filter(|(_, value)| !value.is_empty())).finish();
        if query.is_empty() { self.path.clone() } else { format!("{}?{query}", self.path) }
    }
}

/// A rendered screen, without the navigation around it.
pub(crate) struct Screen {
    pub(crate) title: String,
    /// A one-sentence summary of the screen.
    pub(crate) summary: String,
    pub(crate) body: Html,
    /// The equivalent commands, each with the API path of its JSON, which may be empty.
    pub(crate) sources: Vec<(String, String)>,
    /// Whether the browser should keep the screen up to date.
    pub(crate) live: bool,
}

impl Screen {
    pub(crate) fn new(title: &str, summary: &str, body: Html) -> Self {
        Self { title: title.into(), summary: summary.into(), body, sources: Vec::new(), live: true }
    }

    pub(crate) fn source(mut self, command: &str, path: &str) -> Self {
        self.sources.push((command.to_owned(), path.to_owned()));
        self
    }
}
