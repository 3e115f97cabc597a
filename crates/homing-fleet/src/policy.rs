//! Shows, signs and tests a fleet's policy.

use homing_api::documents::{FleetMember, FleetPolicy, PolicyRule, PolicyVerdict, TestPolicy};
use homing_api::fleets::{FleetChange, SetPolicy};
use homing_api::{ApiError, Code, HOMING, Plan, Schema};
use homing_os::boxed;
use homing_types::fleet::{Action, Ledger, Notice, Policy, Rule, Selector};
use homing_types::permit::ExampleRequest;
use homing_types::{Name, NodeId, Service};

use crate::access::Transition;
use crate::admin::Admin;
use crate::history::is_own;
use crate::invitations::tag;
use crate::keyring::{self, POLICY};
use crate::policy_review::PolicyReview;
use crate::policy_tests::{Known, Subject};
use crate::{policy_conflict, policy_file, view};

/// A valid policy, and what is known of it.
#[derive(Debug)]
pub struct PolicyPlan {
    /// The policy.
    pub policy: Policy,
    /// Its likely mistakes, and what signing it would do.
    pub plan: Plan,
    /// The number of its tests that passed. The others are about a tag that no member has.
    pub tests_passed: usize,
}

impl Admin<'_> {
    /// Returns the current policy. Its text keeps the comments if it was written here.
    #[boxed]
    pub async fn fleet_policy(&self, fleet: Option<&str>) -> Result<FleetPolicy, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let (version, policy) = current(&ledger)?;
        if self.keyring.public_key(&ledger).is_some() {
            // `policy revert` can then return to it after another administrator has replaced it.
            let _ = self.keyring.remember_policies(&ledger);
        }
        Ok(self.document(&ledger, version, policy))
    }

    /// Hears from the fleet now, however recently it has answered.
    #[boxed]
    pub async fn hear_again(&self, fleet: Option<&str>) -> Result<Ledger, ApiError> {
        self.hearings.lock().clear();
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        Ok(ledger)
    }

    /// Returns whether the current policy was signed elsewhere, even if with the same key.
    fn has_foreign_policy(&self, ledger: &Ledger) -> bool {
        match self.written(ledger.name()) {
            Some((_, own)) => ledger.policy().is_some_and(|(_, current)| *current != own),
            None => {
                let own = self.keyring.public_key(ledger);
                ledger.policy_notice().map_or(own.is_some(), |it| !is_own(ledger, own, it.signer()))
            }
        }
    }

    /// Returns the policy that was last set here, with its text.
    fn written(&self, fleet: &Name) -> Option<(String, Policy)> {
        let path = self.keyring.file(fleet, POLICY);
        let text = homing_os::text_file::read(&path, policy_file::BYTES_MAX).ok()?;
        let policy = policy_file::parse(&text).ok()?;
        Some((text, policy))
    }

    /// Lists the policies that lost a conflict with the current one, oldest first.
    #[boxed]
    pub async fn list_overridden(&self, fleet: Option<&str>) -> Result<Vec<FleetPolicy>, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let lost = ledger.overridden_policies().filter_map(|notice| notice.policy());
        Ok(lost.map(|(version, policy)| self.document(&ledger, version, policy)).collect())
    }

    fn document(&self, ledger: &Ledger, version: u32, policy: &Policy) -> FleetPolicy {
        let fleet = ledger.name();
        let source = self.written(fleet).filter(|(_, own)| own == policy).map(|(text, _)| text);
        FleetPolicy {
            schema: Schema::new(),
            fleet: fleet.clone(),
            version: version.into(),
            default: policy.default.to_string(),
            rules: (1..=policy.rules.len()).map(|number| describe(policy, number)).collect(),
            text: source.unwrap_or_else(|| policy_file::print(policy)),
            basis: empty_plan(ledger).basis,
        }
    }

    /// Validates a policy, runs its tests and reviews it, against `ledger`'s fleet if there is one.
    /// For a policy that `is_draft`, the plan also says what signing it would do.
    #[boxed]
    pub async fn plan_policy(
        &self,
        ledger: Option<&Ledger>,
        text: &str,
        is_draft: bool,
    ) -> Result<PolicyPlan, ApiError> {
        let mut planned = self.plan_without_grants(ledger, text, is_draft).await?;
        if let Some(ledger) = ledger {
            self.add_exceptions(&mut planned.plan, ledger.name(), is_draft).await;
        }
        Ok(planned)
    }

    async fn plan_without_grants(
        &self,
        ledger: Option<&Ledger>,
        text: &str,
        is_draft: bool,
    ) -> Result<PolicyPlan, ApiError> {
        let (members, known) = self.known(ledger).await?;
        let policy = policy_file::accept(text, ledger.map(Ledger::name), &known)?;
        if is_draft {
            policy_file::expect_effect(text, &policy)?;
        }
        let mut review = PolicyReview::of(&policy, ledger, &members);
        if let Some((daemon, ledger)) = self.daemon.zip(ledger)
            && let Ok(offers) = daemon.fleet_services(Some(&ledger.id().to_string())).await
        {
            review.check_services(&policy, &known.members, &offers.services);
        }

        let mut plan = ledger.map_or_default(empty_plan);
        if is_draft && let Some(ledger) = ledger {
            review.check_administrators(&policy, &members);
            self.add_changes(&mut plan, ledger, &policy, &known.members).await;
        }
        plan.warnings.splice(..0, review.warnings);
        plan.notes.splice(..0, review.notes);
        Ok(PolicyPlan { policy, plan, tests_passed: review.tests_passed })
    }

    /// Adds what signing `draft` would do.
    async fn add_changes(
        &self,
        plan: &mut Plan,
        ledger: &Ledger,
        draft: &Policy,
        members: &[Subject],
    ) {
        if ledger.has_settled_on(draft) {
            return;
        }
        let Some((_, current)) = ledger.policy() else { return plan.change("set the policy") };

        for difference in current.differences(draft) {
            plan.change(difference.to_string());
        }
        if current == draft {
            plan.change("end the conflict between policies");
        } else if !plan.changed {
            plan.change("change the policy's comments, its tests or the order of its rules");
        }

        if let Some(own) = self.keyring.public_key(ledger) {
            let last_set = self.written(ledger.name()).map(|(_, policy)| policy);
            plan.undoes = policy_conflict::undone(ledger, own, last_set.as_ref(), draft);
            let is_foreign = self.has_foreign_policy(ledger);
            plan.warnings.extend(policy_conflict::discarded(ledger, is_foreign, draft));
        }
        self.add_impact(plan, ledger, &Transition::of_policy([current, draft], members)).await;
    }

    /// Warns of this agent's grants that exceed the policy in force, or that would ignore a draft.
    async fn add_exceptions(&self, plan: &mut Plan, fleet: &Name, is_draft: bool) {
        if let Some(daemon) = self.daemon
            && let Ok(exceptions) = daemon.exceptions(fleet).await
        {
            let named = exceptions.iter().filter(|exception| exception.exceeds || is_draft);
            plan.warnings.extend(named.map(ToString::to_string));
        } else if self.own_agent.is_some() {
            plan.notes.push(format!(
                "this agent's grants were not compared with the policy; once it runs: {HOMING} doctor"
            ));
        }
    }

    /// Lists a fleet's members, and what a policy's tests can rely on.
    async fn known<'l>(
        &self,
        ledger: Option<&'l Ledger>,
    ) -> Result<(Vec<FleetMember>, Known<'l>), ApiError> {
        let mut known = Known { ledger, ..Known::default() };
        let Some(ledger) = ledger else { return Ok((Vec::new(), known)) };
        let Some(roster) = self.known_roster(ledger).await? else { return Ok((Vec::new(), known)) };
        // Without a relay, nobody has a better list.
        known.is_complete = roster.complete || ledger.relays().is_empty();
        let members = roster.members;
        known.members = members.iter().map(Subject::of_member).collect();
        Ok((members, known))
    }

    /// Signs and publishes a policy whose tests hold, unless it is in force without a conflict.
    #[boxed]
    pub async fn set_policy(&self, request: &SetPolicy) -> Result<FleetChange, ApiError> {
        Ok(self.set_tested_policy(request).await?.0)
    }

    /// Works like [`Admin::set_policy`], and also counts the tests that have passed.
    #[boxed]
    pub async fn set_tested_policy(
        &self,
        request: &SetPolicy,
    ) -> Result<(FleetChange, usize), ApiError> {
        policy_file::parse(&request.policy)?;
        let _turn = self.take_turn().await?;
        let mut ledger = self.hear_again(request.fleet.as_deref()).await?;
        let PolicyPlan { policy, mut plan, tests_passed } =
            self.plan_without_grants(Some(&ledger), &request.policy, true).await?;

        let mut change = view::change(&ledger);
        if plan.goes_ahead(&request.apply)? {
            keyring::write(&self.keyring.file(ledger.name(), POLICY), &request.policy)?;
            if plan.changed {
                self.keyring.sign(&mut ledger, |ledger| ledger.next_policy(policy))?;
            }
            change = self.publish(&ledger).await?;
        }

        // Only a policy in force tells which grants exceed it.
        self.add_exceptions(&mut plan, ledger.name(), request.apply.dry_run).await;
        Ok((self.applied(plan, change), tests_passed))
    }

    /// Explains the policy's verdict, assuming that any required attestation succeeds. `exposed`
    /// names one agent and the ports that it exposes as the service.
    #[boxed]
    pub async fn test_fleet_policy(
        &self,
        request: &TestPolicy,
        exposed: Option<(NodeId, &[u16])>,
    ) -> Result<PolicyVerdict, ApiError> {
        let example = example_of(request)?;
        let TestPolicy { fleet, from, to, service, policy, .. } = request;
        let ledger = self.ledger_for(fleet.as_deref(), &[from.clone(), to.clone()]).await?;
        let policy = match policy {
            Some(text) => policy_file::parse_for(text, Some(ledger.name()))?,
            None => current(&ledger)?.1.clone(),
        };
        if service
            .as_str()
            .split_once('-')
            .is_some_and(|(a, b)| [a, b].iter().all(|n| n.parse::<u16>().is_ok()))
        {
            return Err(ApiError::new(
                Code::Usage,
                format!("{service} is a range, and a call goes to one port"),
            )
            .hint("test one port, or put the range in a [[test]] of the policy"));
        }

        let members = self.members(&ledger).await?;
        let caller = self.subject(ledger.name(), &members, from).await?;
        let target = self.subject(ledger.name(), &members, to).await?;
        let ports = exposed.filter(|(id, _)| *id == target.node_id).map(|(_, ports)| ports);
        let (from_party, to_party) = (caller.party(), target.party());
        let decided = policy.decide_exposed(from_party, to_party, service, ports.unwrap_or(&[]));
        let partly = (decided.has_limits() && example.is_none())
            .then_some("; rules limit its requests, so test one with --tool, --method or --path");
        let decided = match &example {
            Some(example) => decided.for_example(example),
            None => decided,
        };

        // Where the ports behind the name are not known, a rule about a port may still deny it.
        let doubt = port_doubt(&policy, &caller, &target, service);
        let doubt = doubt.filter(|_| ports.is_none() && decided.allowed).unwrap_or_default();

        Ok(PolicyVerdict {
            schema: Schema::new(),
            fleet: ledger.name().clone(),
            from: from.clone(),
            to: to.clone(),
            service: service.clone(),
            allowed: decided.allowed,
            rule: decided.reason.rule().map(|number| describe(&policy, number)),
            reason: format!("{}{}{doubt}", decided.reason, partly.unwrap_or_default()),
            decided_by: Some(decided.reason.label().to_owned()),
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
            return Ok(Subject::tagged(text.to_owned(), tags));
        }
        let member = self.find(fleet, members, text).await.map_err(|error| {
            error.hint(format!(
                "test a tag instead, such as tag:worker, or list the members: {HOMING} fleet \
                 members {fleet}"
            ))
        })?;
        Ok(Subject::of_member(member))
    }
}

/// Starts a plan that rests on the policy in force, and on any that conflict with it.
fn empty_plan(ledger: &Ledger) -> Plan {
    let policies = ledger.policy_notice().into_iter().chain(ledger.overridden_policies());
    Plan::on(&policies.map(Notice::bytes).collect::<Vec<_>>())
}

/// Returns the request that a test names, if it names one.
pub fn example_of(test: &TestPolicy) -> Result<Option<ExampleRequest>, ApiError> {
    ExampleRequest::new(test.tool.as_deref(), test.method.as_deref(), test.path.as_deref())
        .map_err(|problem| ApiError::new(Code::Usage, problem))
}

/// Names the first rule that would deny an allowed service if a certain port were behind its name.
fn port_doubt(policy: &Policy, from: &Subject, to: &Subject, service: &Service) -> Option<String> {
    let is_port = service.as_str().parse::<u16>().is_ok();
    let is_built_in = service.is_reserved() || service.as_str() == Service::PING;
    if is_port || is_built_in || !policy.decide(from.party(), to.party(), service).allowed {
        return None;
    }
    let ranges = policy.rules.iter().flat_map(Rule::ports);
    let edges = ranges.flat_map(|range| [*range.start(), range.end().saturating_add(1)]);
    let verdicts =
        edges.map(|p| (policy.decide_exposed(from.party(), to.party(), service, &[p]), p));
    let denials = verdicts.filter(|(verdict, _)| !verdict.allowed);
    let (number, port) = denials.filter_map(|(v, port)| Some((v.reason.rule()?, port))).min()?;
    Some(format!(
        "; but rule {number} denies it if {} exposes a port such as {port} under this name, which \
         only a test on that member can tell",
        to.label
    ))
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

fn is_wildcard(service: &Service) -> bool {
    service.as_str() == "all"
}

/// Describes the rule at a position, with its groups spelled out.
fn describe(policy: &Policy, number: usize) -> PolicyRule {
    let rule = &policy.rules[number - 1];
    let items = |set: &Selector| policy.expand(set).map(Selector::to_string).collect();
    let covers_all = rule.services.iter().any(is_wildcard);
    let also_named = rule.services.iter().filter(|service| covers_all && !is_wildcard(service));
    PolicyRule {
        number: number as u32,
        action: rule.action.unwrap_or(Action::Allow).to_string(),
        from: items(&rule.from),
        to: items(&rule.to),
        services: (!covers_all).then(|| rule.services.clone()),
        require: rule.require.clone(),
        limits: rule.limits().into(),
        also_services: also_named.cloned().collect(),
    }
}
