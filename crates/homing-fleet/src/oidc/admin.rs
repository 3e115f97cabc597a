//! Signs and lists issuer rules.

use data_encoding::HEXLOWER;
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_home::identity_file;
use homing_os::{boxed, clock};
use homing_types::fleet::limits::NEVER;
use homing_types::fleet::{Body, FleetId, Invitation, Issuer, Ledger};
use homing_types::{Name, PublicKey};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::code::{JoinCode, audience};
use super::jwt::KeySet;
use super::{claims, keys};
use crate::admin::Admin;
use crate::invitations::{describe_tags, name_pattern, tags};
use crate::relays::for_token;
use crate::view;

/// The rule that [`Admin::trust_issuer`] signs.
#[derive(Clone, Debug, Default)]
pub struct TrustIssuer {
    /// The issuer, exactly as in the claim `iss`.
    pub url: String,
    /// The claims that a token must have. A final `*` in a value stands for any rest.
    pub claims: Vec<(String, String)>,
    /// The tags of its members.
    pub tags: Vec<String>,
    /// The name or pattern of its members, which it also reserves.
    pub name: Option<String>,
    /// Whether all its members are ephemeral.
    pub ephemeral: bool,
    /// The issuer's JSON Web Key Set, if it is not to be fetched.
    pub keys: Option<String>,
    /// The URL of that set, if it is not to be found by discovery.
    pub keys_url: Option<String>,
    /// The audience of the tokens, if it is not `homing:` and the fleet's ID.
    pub audience: Option<String>,
    /// Further certificate authorities, as PEM.
    pub authorities: Option<String>,
    /// Whether and how it is carried out.
    pub apply: Apply,
}

/// An issuer rule.
#[derive(Clone, Debug, Serialize)]
pub struct IssuerRule {
    /// The fleet's name.
    pub fleet: Name,
    /// The ID of its invitation, by which it is closed or revoked.
    pub id: String,
    /// The issuer's URL.
    pub issuer: String,
    /// The audience that tokens must name.
    pub audience: String,
    /// The required claims, each as `NAME=VALUE`.
    pub claims: Vec<String>,
    /// The tags of its members.
    pub tags: Vec<Name>,
    /// The name or pattern of its members.
    pub name: Option<String>,
    /// Whether all its members are ephemeral.
    pub ephemeral: bool,
    /// Where the keys come from: `discovery`, `pinned` or a URL.
    pub keys: String,
    /// The SHA-256 fingerprints of the further certificate authorities, in hexadecimal.
    pub authorities: Vec<String>,
    /// `open`, `closed` or `revoked`.
    pub state: &'static str,
    /// The join code, which is not a secret.
    pub join: String,
}

/// What [`Admin::trust_issuer`] returns beside its change.
#[derive(Debug)]
pub struct Trusted {
    /// The rule, unless a dry run has found it to be new.
    pub rule: Option<IssuerRule>,
    /// Why this machine cannot fetch the issuer's keys, if it cannot.
    pub unreachable: Option<String>,
    /// The fleet's ID, if a relay looks after it.
    pub ward: Option<FleetId>,
}

impl Admin<'_> {
    /// Lets workloads join with an issuer's tokens. If an open rule differs only in where its keys
    /// come from, that rule is updated and its join code stays valid.
    #[boxed]
    pub async fn trust_issuer(
        &self,
        fleet: Option<&str>,
        request: &TrustIssuer,
    ) -> Result<(FleetChange, Trusted), ApiError> {
        // The secret is dropped here, so nobody can ever join with it.
        let mut invitation = Invitation::new(identity_file::generate().public(), NEVER);
        invitation.lasting = Some(true);
        invitation.tags = tags(&request.tags)?;
        invitation.names = request.name.as_deref().map(name_pattern).transpose()?;
        invitation.ephemeral = request.ephemeral.then_some(true);
        let mut issuer = issuer(invitation.key, request)?;
        let _turn = self.take_turn().await?;
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        let unlisted = self.additions(&ledger, &[]).await?;
        if !self.has_node(&unlisted) && !self.has_node(&ledger.relays()) {
            return Err(ApiError::new(
                Code::Usage,
                format!("fleet {} has no relay of its own", ledger.name()),
            )
            .why("workloads reach the fleet's signers through a relay")
            .hint(format!("{HOMING} fleet relay add URL")));
        }

        let own = self.keyring.key(ledger.name())?.public();
        let known = same_rule(&ledger, &own, &invitation, &issuer);
        let mut plan = Plan::on(&ledger.issuers().map(|it| it.invitation).collect::<Vec<_>>());
        let url = issuer.url.clone();
        if let Some(known) = &known {
            issuer.invitation = known.invitation;
            if *known != issuer {
                plan.change(format!("change where the keys of {url} come from"));
            }
        } else {
            let tags = describe_tags(&invitation.tags);
            plan.change(format!("trust issuer {url}"));
            plan.gains.push(format!("its workloads with these claims: joining with {tags}"));
            self.add_lost_names(&mut plan, &ledger, &invitation).await?;
        }
        for relay in &unlisted {
            plan.change(format!("list relay {} for all members", relay.authority()));
        }

        let mut change = view::change(&ledger);
        if plan.goes_ahead(&request.apply)? {
            self.keyring.edit(&mut ledger, |signer| {
                if !unlisted.is_empty() {
                    signer.sign(|ledger| ledger.relay_change(&unlisted, &[]))?;
                }
                signer.make_room();
                let (now, rule) = (clock::wall(), issuer.clone());
                match known {
                    None => signer.ledger.trust_issuer(now, signer.key, invitation, rule),
                    Some(known) if known == rule => Ok(()),
                    Some(_) => signer.sign(|_| Body::Issuer(rule)),
                }
            })?;
            change = self.publish(&ledger).await?;
        }
        let trusted = Trusted {
            rule: describe(&ledger, &issuer),
            ward: ledger.trusted_relays().next().map(|_| ledger.id()),
            unreachable: keys::fetch(&issuer).await.err(),
        };
        Ok((self.applied(plan, change), trusted))
    }

    /// Lists a fleet's issuer rules.
    #[boxed]
    pub async fn issuers(&self, fleet: Option<&str>) -> Result<Vec<IssuerRule>, ApiError> {
        Ok(IssuerRule::all(&self.ledger(fleet).await?))
    }
}

impl IssuerRule {
    /// Lists the rules in a ledger.
    #[must_use]
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        ledger.issuers().filter_map(|issuer| describe(ledger, issuer)).collect()
    }
}

fn issuer(invitation: PublicKey, request: &TrustIssuer) -> Result<Issuer, ApiError> {
    let usage = |message: &str, hint: &str| ApiError::new(Code::Usage, message).hint(hint);
    for url in [&request.url].into_iter().chain(&request.keys_url) {
        if keys::secure_url(url).is_none() || url.trim() != url {
            let hint = "use a URL with https://; the issuer is the value of the tokens' claim iss";
            return Err(usage(&format!("{url:?} cannot be used for an issuer"), hint));
        }
    }

    // Sorting puts claims of the same name side by side, for the check of duplicates below.
    let mut claims = request.claims.clone();
    claims.sort();
    claims.dedup();
    let mut issuer = Issuer::new(invitation, request.url.clone(), claims);
    claims::check_owner(&issuer).map_err(|why| {
        usage("this rule would admit strangers", "add --claim NAME=VALUE").why(why)
    })?;
    if let Some(pair) = issuer.claims.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        let hint = "a token must meet every claim, so sign one rule for each value";
        return Err(usage(&format!("the claim {} is given twice", pair[0].0), hint));
    }
    if let Some((name, _)) =
        issuer.claims.iter().find(|(_, value)| value.trim_end_matches('*').contains('*'))
    {
        return Err(usage(
            &format!("the claim {name} has a * before its end"),
            "use * only at the end",
        ));
    }

    if let Some(json) = &request.keys {
        let hint = "it must be a JSON Web Key Set, such as: kubectl get --raw /openid/v1/jwks";
        let keys = KeySet::parse(json.as_bytes());
        issuer.keys = Some(
            keys.ok_or_else(|| usage("the key set has no public signing key", hint))?.into_json(),
        );
    }
    issuer.keys_url.clone_from(&request.keys_url);

    if request.audience.as_ref().is_some_and(|audience| audience.trim().is_empty()) {
        return Err(usage("the audience is empty", "give the value of the tokens' claim aud"));
    }
    issuer.audience.clone_from(&request.audience);

    if let Some(pem) = &request.authorities {
        let pem = homing_types::text::decode_pem(pem.as_bytes());
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
        issuer.authorities = certificates.map(|der| der.to_vec().into()).collect();
        if issuer.authorities.is_empty() {
            return Err(usage(
                "the authority's file has no certificate",
                "it must be in PEM format",
            ));
        }
    }

    Ok(issuer)
}

/// Finds an open rule that gives the same to the same tokens, and that `signer` may update.
fn same_rule(
    ledger: &Ledger,
    signer: &PublicKey,
    invitation: &Invitation,
    issuer: &Issuer,
) -> Option<Issuer> {
    let gives_same = |old: &Invitation| {
        (&old.tags, &old.names, old.ephemeral)
            == (&invitation.tags, &invitation.names, invitation.ephemeral)
    };
    let is_same = |old: &&Issuer| {
        (&old.url, &old.claims) == (&issuer.url, &issuer.claims)
            && state(ledger, &old.invitation) == "open"
            && ledger.may_set_issuer(signer, &old.invitation)
            && ledger
                .invitation(&old.invitation)
                .and_then(|it| it.invitation())
                .is_some_and(gives_same)
    };
    ledger.issuers().find(is_same).cloned()
}

fn state(ledger: &Ledger, invitation: &PublicKey) -> &'static str {
    match (ledger.is_revoked(invitation), ledger.is_closed(invitation)) {
        (true, _) => "revoked",
        (false, true) => "closed",
        (false, false) => "open",
    }
}

fn describe(ledger: &Ledger, issuer: &Issuer) -> Option<IssuerRule> {
    let key = issuer.invitation;
    let code = JoinCode::new(ledger, ledger.invitation(&key)?, for_token(ledger, &key))?;
    let invitation = code.invitation();
    let source = if issuer.keys.is_some() {
        "pinned"
    } else {
        issuer.keys_url.as_deref().unwrap_or("discovery")
    };

    Some(IssuerRule {
        fleet: ledger.name().clone(),
        id: key.to_string(),
        issuer: issuer.url.clone(),
        audience: audience(ledger.id(), issuer),
        claims: issuer.claims.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        tags: invitation.tags.clone(),
        name: invitation.names.as_ref().map(ToString::to_string),
        ephemeral: invitation.ephemeral == Some(true),
        keys: source.to_owned(),
        authorities: issuer
            .authorities
            .iter()
            .map(|der| HEXLOWER.encode(&Sha256::digest(der.as_slice())))
            .collect(),
        state: state(ledger, &key),
        join: code.to_string(),
    })
}
