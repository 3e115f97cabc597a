//! A fleet of whole agents: a hub, its workers, an administrator, and relays that carry the ledger.

use std::time::Duration;

use homing_core::Command;
use homing_core::io::{FleetCommand, PeerRef};
use homing_types::fleet::{
    Body, FleetId, Invitation, KeyProof, Ledger, MemberName, NoticeId, TagRef, Token,
};
use homing_types::{IdentityKey, Name, NodeId};
use serde_json::{Value, json};

use super::mesh::Mesh;
use super::run::{AgentIx, RunIx};
use super::stream::service;

const TOKEN_LIFETIME: Duration = Duration::from_secs(86_400);

fn fleet_name() -> Name {
    "research".parse().expect("a label")
}

/// Returns the reference to any worker.
pub(super) fn workers() -> TagRef {
    "tag:worker".parse().expect("a tag")
}

/// The agent that signs for the fleet. It is not a member.
pub(super) struct Admin {
    agent: AgentIx,
    key: IdentityKey,
    ledger: Ledger,
    rules: Vec<Value>,
}

impl Admin {
    /// Founds a fleet in which the hub and the workers may call each other.
    pub(super) fn found(mesh: &mut Mesh, agent: AgentIx) -> Self {
        let key = IdentityKey::from_seed(mesh.world.random.bytes());
        let ledger = Ledger::new(FleetId(key.public()), fleet_name());
        let mut admin = Self { agent, key, ledger, rules: Vec::new() };
        admin.add_rule(mesh, json!({"from": "tag:hub", "to": "tag:worker"}));
        admin.add_rule(mesh, json!({"from": "tag:worker", "to": "tag:hub"}));
        admin
    }

    pub(super) fn fleet(&self) -> FleetId {
        self.ledger.id()
    }

    /// Puts a rule about the simulated service before all others.
    pub(super) fn add_rule(&mut self, mesh: &mut Mesh, mut rule: Value) -> NoticeId {
        rule["services"] = service().as_str().into();
        self.rules.insert(0, rule);
        let policy = json!({"default": "deny", "rule": self.rules});
        let policy = serde_json::from_value(policy).expect("a valid policy");
        self.publish(mesh, self.ledger.next_policy(policy))
    }

    /// Lists all relays as the fleet's, so that their nodes link to each other.
    pub(super) fn list_relays(&mut self, mesh: &mut Mesh) {
        let relays: Vec<_> = mesh.relays.iter().map(|relay| relay.reference.clone()).collect();
        self.publish(mesh, self.ledger.relay_change(&relays, &[]));
    }

    /// Invites guests, whose membership ends with the token.
    pub(super) fn invite(&mut self, mesh: &mut Mesh, tag: &str) -> Token {
        self.issue_token(mesh, tag, None)
    }

    /// Invites lasting members, which may stand in for a relay.
    pub(super) fn invite_for_good(&mut self, mesh: &mut Mesh, tag: &str) -> Token {
        self.issue_token(mesh, tag, Some(true))
    }

    fn issue_token(&mut self, mesh: &mut Mesh, tag: &str, lasting: Option<bool>) -> Token {
        let secret = IdentityKey::from_seed(mesh.world.random.bytes());
        let expires = mesh.world.now().wall.after(TOKEN_LIFETIME);
        let mut invitation = Invitation::new(secret.public(), expires);
        invitation.tags = vec![tag.parse().expect("a label")];
        invitation.lasting = lasting;
        self.publish(mesh, Body::Invitation(invitation));
        Token::new(&self.ledger, secret).expect("the invitation is in the ledger")
    }

    pub(super) fn publish(&mut self, mesh: &mut Mesh, body: Body) -> NoticeId {
        let run = mesh.run_of(self.agent);
        let notice = self.ledger.sign(mesh.now_of(run).wall, &self.key, body);
        let notices = self.ledger.notices().cloned().collect();
        let holder = mesh.id(self.agent);
        let proof = KeyProof::sign(mesh.now_of(run).wall, self.fleet(), &self.key, holder);
        mesh.command(run, Command::Fleet(FleetCommand::ShowKey(self.fleet(), proof)));
        mesh.command(run, Command::Fleet(FleetCommand::Publish(notices)));
        notice.expect("the fleet's key signs anything").id()
    }
}

impl Mesh {
    /// Has a new run use its agent's token, unless it has found a membership in its store.
    pub(super) fn join_fleet(&mut self, run: RunIx) {
        let Some(token) = self.identities[self.runs[run.0].agent.0].token.clone() else { return };
        if self.running_core(run).fleets(self.now_of(run)).is_empty() {
            let join =
                FleetCommand::Join { token: Box::new(token), ephemeral: false, default_name: None };
            self.command(run, Command::Fleet(join));
        }
    }

    pub(super) fn member_name(&self, agent: AgentIx) -> PeerRef {
        let member = self.identities[agent.0].name.clone();
        PeerRef::Member(MemberName { member, fleet: fleet_name() })
    }

    /// Returns whether a run and a peer were both invited, and so may learn each other's addresses.
    pub(super) fn are_fellows(&self, run: RunIx, peer: NodeId) -> bool {
        let has_token = |agent: &AgentIx| self.identities[agent.0].token.is_some();
        has_token(&self.runs[run.0].agent) && self.by_node.get(&peer).is_some_and(has_token)
    }
}
