//! Creates a fleet, unless this home has created it before.

use homing_api::documents::{JoinFleet, JoinedFleet};
use homing_api::fleets::{CreateFleet, Fleet};
use homing_api::{ApiError, Code, HOMING, Plan};
use homing_control::problem::fleet as problem;
use homing_home::identity_file;
use homing_os::boxed;
use homing_types::fleet::limits::CREATOR_LIFETIME;
use homing_types::fleet::{ADMIN_TAG, Body, FleetId, Invitation, Ledger, Policy, Token};

use crate::admin::Admin;
use crate::keyring::{self, FIRST_TOKEN, POLICY};
use crate::policy_tests::Known;
use crate::{clock, policy_file, view};

/// Labels that have another meaning under `agent.internal`.
const RESERVED_NAMES: [&str; 2] = ["address", "id"];

impl Admin<'_> {
    /// Creates a fleet that lists this agent's relays. With `join`, the agent joins it now or at
    /// its next start, tagged `admin`. With `trusts_relays`, those relays look after the fleet, and
    /// nothing is created if one of them cannot.
    #[boxed]
    pub async fn create(
        &self,
        request: &CreateFleet,
        join: bool,
        trusts_relays: bool,
    ) -> Result<JoinedFleet, ApiError> {
        let name = &request.name;
        if RESERVED_NAMES.contains(&name.as_str()) {
            return Err(ApiError::new(Code::Usage, format!("{name} is a reserved name"))
                .hint("choose another name for the fleet"));
        }
        let _turn = self.take_turn().await?;
        let text = request.policy.as_deref().unwrap_or(policy_file::TEMPLATE);
        let policy = policy_file::accept(text, Some(name), &Known::default())?;
        policy_file::expect_effect(text, &policy)?;

        if let Some(ledger) = self.ledgers().await?.iter().find(|ledger| ledger.name() == name) {
            let policy = request.policy.is_some().then_some(&policy);
            let fleet = self.existing(ledger, policy, join, trusts_relays).await?;
            return Ok(JoinedFleet::after(fleet, Plan::on(&ledger.id().to_string())));
        }

        // Everything that can fail comes before the key is stored.
        let key = identity_file::generate();
        let mut ledger = Ledger::new(FleetId(key.public()), name.clone());
        let signed = ledger.sign(clock::wall(), &key, ledger.next_policy(policy));
        signed.map_err(|e| problem::of_signing(name, &e))?;
        let relays = self.relays_of(&ledger).await?;
        if !relays.is_empty() {
            let signed = ledger.sign(clock::wall(), &key, ledger.relay_change(&relays, &[]));
            signed.map_err(|e| problem::of_signing(name, &e))?;
        }
        if trusts_relays && relays.is_empty() {
            return Err(ApiError::new(Code::Usage, "this agent has no relay to trust")
                .hint(format!("give it one first: {HOMING} up --relay URL")));
        }
        let trusted = if trusts_relays { &relays[..] } else { &[] };
        let confirmers = self.confirmers(&ledger, trusted).await?;

        let mut plan = Plan::on(&());
        plan.change(format!("create fleet {name} and its key"));
        for relay in trusted {
            plan.change(format!("trust relay {}", relay.authority()));
        }
        if join {
            plan.change(format!("join it with tag:{ADMIN_TAG}"));
        }
        if !plan.goes_ahead(&request.apply)? {
            let fleet = Fleet { id: String::new(), ..view::of_ledger(&ledger, &self.keyring) };
            return Ok(JoinedFleet::after(fleet, plan));
        }

        self.keyring.add(&key, &ledger)?;
        keyring::write(&self.keyring.file(name, POLICY), text)?;
        let token = join.then(|| self.invite_creator(&mut ledger)).transpose()?;
        self.keyring.edit(&mut ledger, |signer| signer.trust_relays(confirmers))?;
        self.send(&ledger, &[], false).await?;
        // If this machine's clock is behind, a relay can take the new fleet for an old one.
        self.end_doubts(&ledger).await;

        let mut fleet = view::of_ledger(&ledger, &self.keyring);
        match (token, self.daemon) {
            (Some(token), Some(daemon)) => {
                let joined =
                    daemon.join_fleet(&JoinFleet { token, ..JoinFleet::default() }).await?;
                fleet = Fleet { can_sign: true, ..joined.fleet };
            }
            (Some(token), None) => keyring::write(&self.keyring.file(name, FIRST_TOKEN), &token)?,
            (None, _) => {}
        }
        Ok(JoinedFleet::after(fleet, plan))
    }

    /// Returns a fleet that is what the request asks for, and otherwise says how it differs.
    ///
    /// A repeated request changes nothing, since the difference may be somebody's later decision.
    async fn existing(
        &self,
        ledger: &Ledger,
        policy: Option<&Policy>,
        join: bool,
        trusts_relays: bool,
    ) -> Result<Fleet, ApiError> {
        let name = ledger.name();
        let differs = |why: &str, hint: String| {
            let message = format!("fleet {name} already exists");
            Err(ApiError::new(Code::AlreadyExists, message).why(why).hint(hint))
        };
        if !self.keyring.public_key(ledger).is_some_and(|key| ledger.may_administer(key)) {
            let hint = format!("choose another name, or see it: {HOMING} fleet show {name}");
            return differs("this home has no key for it", hint);
        }

        let earlier = self.keyring.policies(name);
        let first = earlier.iter().filter_map(|it| it.policy()).filter(|(number, _)| *number == 1);
        let mut known = first.chain(ledger.policy());
        if policy.is_some_and(|wanted| !known.any(|(_, policy)| policy == wanted)) {
            let hint = format!("to change that: {HOMING} fleet policy set FILE --fleet {name}");
            return differs("it has another policy", hint);
        }
        if trusts_relays && ledger.trusted_relays().next().is_none() {
            let hint = format!("{HOMING} fleet relay trust --fleet {name}");
            return differs("it trusts no relay", hint);
        }

        let stored = view::of_ledger(ledger, &self.keyring);
        let Some(daemon) = self.daemon else { return Ok(stored) };
        let followed = daemon.fleets().await?.fleets.into_iter().find(|it| it.id == stored.id);
        let fleet = Fleet { can_sign: true, ..followed.unwrap_or(stored) };
        if join && fleet.state != "member" {
            let hint =
                format!("join it with a token from: {HOMING} fleet invite {name} --tag admin");
            return differs("this agent is not a member of it", hint);
        }
        Ok(fleet)
    }

    fn invite_creator(&self, ledger: &mut Ledger) -> Result<String, ApiError> {
        let secret = identity_file::generate();
        let mut invitation =
            Invitation::new(secret.public(), clock::wall().after(CREATOR_LIFETIME));
        invitation.lasting = Some(true);
        invitation.tags = vec![ADMIN_TAG.parse().expect("a valid tag")];
        self.keyring.sign(ledger, |_| Body::Invitation(invitation))?;
        let token =
            Token::new(ledger, secret).map_err(|e| problem::of_signing(ledger.name(), &e))?;
        Ok(token.to_string())
    }
}
