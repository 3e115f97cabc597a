//! `key confirm`, and what `key protect` and `key retire` need from a daemon.

use data_encoding::BASE64;
use homing_api::keys::{
    ConfirmKey, KeyConfirmation, KeyStatus, KeySupport, OutdatedNode, Retirement,
    UnconfirmedStatement, WithheldMembership,
};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::expect_answer;
use homing_control::events::summary_of;
use homing_control::key_watch;
use homing_core::io::{FleetCommand, MustUpgrade};
use homing_core::{Agent, Answer, Command};
use homing_types::UnverifiedRecord;
use homing_types::fleet::FleetId;

use super::trust::statement_facts;
use crate::node::Node;

/// The length of an ID as lists show it.
const PREFIX_DIGITS_MIN: usize = 10;

impl Node {
    /// Describes the running key, and lists what an earlier one has left to confirm.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn key_status(&self) -> Result<KeyStatus, ApiError> {
        let (view, mut status) = (self.query(Agent::key).await?, KeyStatus::default());
        status.certificate = view.certificate.as_ref().map(Into::into);
        status.replaced_by = view.replaced_by.as_ref().map(Into::into);
        status.missed_epoch = key_watch::missed_epoch(&view, self.home()).map(|epoch| epoch.0);
        status.fleets = view.memberships.iter().map(Into::into).collect();
        for signed in &view.statements {
            let peer = self.summary(signed.to).await?;
            status.statements.push(UnconfirmedStatement::new(
                peer,
                statement_facts(signed),
                signed,
            ));
        }
        Ok(status)
    }

    /// Puts statements and memberships of an earlier key back into force.
    ///
    /// # Errors
    /// `not_found` or `ambiguous_name`, in which case nothing is confirmed.
    pub async fn confirm_key(&self, request: &ConfirmKey) -> Result<KeyConfirmation, ApiError> {
        if request.all != request.names.is_empty() {
            return Err(ApiError::new(Code::Usage, "give either `names` or `all`"));
        }

        // Every name is checked first, so that a mistake in one of them confirms nothing.
        let KeyStatus { mut statements, mut fleets, .. } = self.key_status().await?;
        let names: Vec<_> =
            request.names.iter().map(|name| name.trim().to_ascii_lowercase()).collect();
        for name in &names {
            let peers =
                statements.iter().filter(|statement| means_peer(name, &statement.peer)).count();
            expect_one(name, peers + fleets.iter().filter(|it| means_fleet(name, it)).count())?;
        }
        if !request.all {
            statements.retain(|it| names.iter().any(|name| means_peer(name, &it.peer)));
            fleets.retain(|fleet| names.iter().any(|name| means_fleet(name, fleet)));
        }

        // An agent can be in only one fleet of a name, and the other may be a thief's.
        for WithheldMembership { fleet, .. } in &fleets {
            expect_one(fleet.as_str(), fleets.iter().filter(|it| it.fleet == *fleet).count())?;
        }

        let mut done = KeyConfirmation::default();
        for id in fleets.iter().filter_map(|fleet| fleet.id.parse().ok()) {
            done.changed |=
                self.done("the fleet", Command::Fleet(FleetCommand::Reclaim(id))).await?.changed;
            self.fleet_monitor().refresh().await?;
        }

        let peers = statements.iter().map(|statement| statement.peer.node_id).collect();
        done.changed |= self.done("the grant", Command::ConfirmStatements(peers)).await?.changed;
        (done.statements, done.fleets) = (statements, fleets);
        Ok(done)
    }

    /// Finds the fleet of a withheld membership by its name or ID.
    pub(super) async fn withheld_fleet(
        &self,
        name: Option<&str>,
    ) -> Result<Option<FleetId>, ApiError> {
        let Some(name) = name.map(|it| it.trim().to_ascii_lowercase()) else { return Ok(None) };
        let mut withheld = self.query(Agent::key).await?.memberships;
        withheld.retain(|membership| means_fleet(&name, &membership.into()));
        let Some(first) = withheld.first() else { return Ok(None) };
        expect_one(&name, withheld.len()).map(|()| Some(first.fleet()))
    }

    /// Lists the known nodes that were refused for their older version, and so miss a new key.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn key_support(&self) -> Result<KeySupport, ApiError> {
        let now = self.now();
        let refused = self.query(move |agent| agent.version_mismatches(now)).await?;
        let mut views = self.views().await?;
        views.retain(|view| refused.contains(&(view.node_id, MustUpgrade::Peer)));

        let nodes = views.iter().map(|view| OutdatedNode {
            label: summary_of(view).label(),
            role: if view.neighbour { "relay" } else { "peer" }.into(),
            node_id: Some(view.node_id),
        });
        Ok(KeySupport { nodes: nodes.collect(), ..KeySupport::default() })
    }

    /// Sends a retirement, given in base64, to every connected node that can read it.
    ///
    /// # Errors
    /// `signature_invalid`, `usage` for another kind of record, or `no_route` if nobody was told.
    pub async fn publish_retirement(&self, record: &str) -> Result<Retirement, ApiError> {
        let invalid = |why: String| {
            ApiError::new(Code::SignatureInvalid, "the retirement does not verify")
                .why(why)
                .hint(format!("sign it again: {HOMING} key retire --root FILE --to agent.retired"))
        };
        let bytes = BASE64.decode(record.trim().as_bytes()).map_err(|e| invalid(e.to_string()))?;
        let record = UnverifiedRecord::parse(&bytes).and_then(UnverifiedRecord::verify_signature);
        let record = Box::new(record.map_err(|error| invalid(error.to_string()))?);
        let node_id = record.node_id();
        expect_answer!(
            Answer::Published { peers } =
                self.command("the retirement", Command::Retire(record)).await?
        );
        if peers == 0 {
            return Err(ApiError::new(Code::NoRoute, "no other node was told of the retirement")
                .why("this daemon is not connected to a node that can read it")
                .hint(format!("check the connection with `{HOMING} status`, or run the command with the --home of \
                 another agent")));
        }
        Ok(Retirement::new(node_id, peers))
    }

    /// Brings the health items about the key up to date.
    pub(crate) async fn check_key(&self) -> Result<(), ApiError> {
        key_watch::check(&self.shared.agent, &self.shared.health, self.home()).await
    }
}

fn means_peer(text: &str, peer: &PeerSummary) -> bool {
    peer.label() == text
        || peer.address.to_string() == text
        || is_prefix(text, &peer.node_id.to_string())
}

fn means_fleet(text: &str, membership: &WithheldMembership) -> bool {
    membership.fleet.as_str() == text || is_prefix(text, &membership.id)
}

fn is_prefix(text: &str, id: &str) -> bool {
    text.len() >= PREFIX_DIGITS_MIN && id.starts_with(text)
}

fn expect_one(name: &str, matches: usize) -> Result<(), ApiError> {
    match matches {
        1 => Ok(()),
        0 => Err(ApiError::new(Code::NotFound, format!("nothing about {name} is unconfirmed"))
            .why("it is confirmed already, or no peer has returned it yet")
            .hint(format!("see the list: {HOMING} key confirm"))),
        _ => Err(ApiError::new(Code::AmbiguousName, format!("several entries are called {name}"))
            .why("anyone can claim a name, so one of them may be a thief's")
            .hint(format!("use an ID from the list: {HOMING} key confirm"))),
    }
}
