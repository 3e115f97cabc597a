//! Shows, signs and tests a fleet's policy.

use homing_api::fleets::{
    FleetChange, FleetMember, FleetPolicy, PolicyRule, PolicyVerdict, SetPolicy, TestPolicy,
};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_base::fleet::{Action, Ledger, Party, Policy, Rule};
use homing_base::{Name, NodeId, Service};

use super::admin::Admin;
use super::invitations::tag;
use super::keyring::{self, POLICY};
use super::policy_file;

impl Admin<'_> {
    /// Returns the current policy. Its text keeps the comments if it was written here.
    pub async fn policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let (version, policy) = current(&ledger)?;
        let path = self.keyring.file(ledger.name(), POLICY);
        let source = crate::primitives::text_file::read(&path, policy_file::BYTES_MAX).ok();
        let source = source.filter(|text| policy_file::parse(text).is_ok_and(|p| p == *policy));
        Ok(FleetPolicy {
            schema: Schema::new(),
            fleet: ledger.name().clone(),
            version: version.into(),
            default: policy.default.to_string(),
            rules: (1..).zip(&policy.rules).map(|(number, rule)| describe(number, rule)).collect(),
            text: source.unwrap_or_else(|| policy_file::print(policy)),
        })
    }

    /// Signs and publishes a policy, unless its rules are already in force.
    pub async fn set_policy(&self, request: &SetPolicy) -> Result<FleetChange, ApiError> {
        let policy = policy_file::parse(&request.policy)?;
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.keyring.merge(&mut ledger)?;
        let changed = ledger.policy().is_none_or(|(_, current)| *current != policy);
        keyring::write(&self.keyring.file(ledger.name(), POLICY), &request.policy)?;
        if changed {
            self.keyring.sign(&mut ledger, |ledger| ledger.next_policy(policy))?;
        }
        Ok(FleetChange { changed, ..self.publish(&ledger).await? })
    }

    /// Explains the policy's verdict, assuming that any required attestation succeeds.
    pub async fn test_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        let TestPolicy { fleet, from, to, service, policy } = request;
        let ledger = self.ledger_for(fleet.as_deref(), &[from.clone(), to.clone()]).await?;
        let policy = match policy {
            Some(text) => policy_file::parse(text)?,
            None => current(&ledger)?.1.clone(),
        };
        let members = self.members(&ledger).await?;
        let caller = self.subject(ledger.name(), &members, from).await?;
        let callee = self.subject(ledger.name(), &members, to).await?;
        let verdict = policy.decide(caller.party(), callee.party(), service);
        Ok(PolicyVerdict {
            schema: Schema::new(),
            fleet: ledger.name().clone(),
            from: from.clone(),
            to: to.clone(),
            service: service.clone(),
            allowed: verdict.allowed,
            rule: verdict.reason.rule().map(|n| describe(n as u32, &policy.rules[n - 1])),
            reason: verdict.reason.to_string(),
        })
    }

    async fn subject(
        &self,
        fleet: &Name,
        members: &[FleetMember],
        text: &str,
    ) -> Result<Subject, ApiError> {
        if text.starts_with("tag:") {
            let tags = text.split(',').map(tag).collect::<Result<_, _>>()?;
            return Ok(Subject {
                node_id: NodeId([0; 32]),
                name: None,
                tags,
                uses: None,
                offers: None,
            });
        }
        let FleetMember { node_id, membership, .. } =
            self.find(fleet, members, text)
                .await
                .map_err(|e| {
                    e.hint(format!(
                "test a tag instead, such as tag:worker, or list the members: {HOMING} fleet \
                 members {fleet}"))
                })?
                .clone();
        Ok(Subject {
            node_id,
            name: membership.name,
            tags: membership.tags.iter().map(|text| tag(text)).collect::<Result<_, _>>()?,
            uses: membership.may_use,
            offers: membership.may_offer,
        })
    }
}

/// A real or hypothetical member in a test.
struct Subject {
    node_id: NodeId,
    name: Option<Name>,
    tags: Vec<Name>,
    uses: Option<Vec<Service>>,
    offers: Option<Vec<Service>>,
}

impl Subject {
    fn party(&self) -> Party<'_> {
        Party {
            node_id: self.node_id,
            name: self.name.as_ref(),
            tags: &self.tags,
            uses: self.uses.as_deref(),
            offers: self.offers.as_deref(),
        }
    }
}

fn current(ledger: &Ledger) -> Result<(u32, &Policy), ApiError> {
    ledger.policy().ok_or_else(|| {
        ApiError::new(
            Code::NotFound,
            format!("the policy of fleet {} has not arrived yet", ledger.name()),
        )
        .why("until it does, all access is denied")
        .hint(format!("check the connection to the fleet: {HOMING} status"))
    })
}

fn describe(number: u32, rule: &Rule) -> PolicyRule {
    let covers_all = rule.services.iter().any(|service| service.as_str() == "all");
    PolicyRule {
        number,
        action: rule.action.unwrap_or(Action::Allow).to_string(),
        from: vec![rule.from.to_string()],
        to: vec![rule.to.to_string()],
        services: (!covers_all).then(|| rule.services.clone()),
        require: rule.require.clone(),
    }
}
