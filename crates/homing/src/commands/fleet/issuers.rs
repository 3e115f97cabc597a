//! `homing fleet trust-issuer` and `homing fleet issuers`.

use std::path::Path;

use homing_api::{HOMING, Plan};
use homing_fleet::oidc::{IssuerRule, TOKEN_FILE_VARIABLE, TrustIssuer};
use serde::Serialize;

use super::args::IssuerArgs;
use super::report::Report;
use super::{Context, read_input};
use crate::commands::{OK, Outcome};
use crate::output;
use crate::render::fields;

const FILE_BYTES_MAX: u64 = 256 * 1_024;

/// The `homing.fleet_issuer/v1` result.
#[derive(Serialize)]
struct Signed<'a> {
    schema: &'static str,
    #[serde(flatten)]
    rule: &'a IssuerRule,
    changed: bool,
    published: bool,
    plan: Option<&'a Plan>,
}

/// The `homing.fleet_issuers/v1` result.
#[derive(Serialize)]
struct Rules {
    schema: &'static str,
    issuers: Vec<IssuerRule>,
}

pub(super) async fn trust(context: &Context<'_>, args: IssuerArgs) -> Outcome {
    let mut request = TrustIssuer::default();
    (request.url, request.claims, request.tags) = (args.issuer, args.claim, args.tag);
    (request.name, request.ephemeral) = (args.name, args.ephemeral);
    request.audience = args.audience;
    match args.jwks {
        Some(url) if url.contains("://") => request.keys_url = Some(url),
        Some(file) => request.keys = Some(read_input(Path::new(&file), FILE_BYTES_MAX)?),
        None => {}
    }
    request.authorities = args.ca.map(|file| read_input(&file, FILE_BYTES_MAX)).transpose()?;
    let trust = async |apply| {
        let mut request = request.clone();
        request.apply = apply;
        context.admin.trust_issuer(context.fleet.as_deref(), &request).await
    };
    let Some((change, trusted)) = args.plan.carry_out(context.session, trust).await? else {
        return Ok(OK);
    };

    let rule = trusted.rule.as_ref().expect("only a dry run lacks the rule");
    let (changed, published, plan) = (change.changed, change.published, change.plan.as_ref());
    let signed = Signed { schema: "homing.fleet_issuer/v1", rule, changed, published, plan };
    context.session.out.value(&signed, &rule.join);
    context.advise(&format!(
        "Invitation {:.10} to fleet {} {} tokens of {} for this audience:\n  {}\nThe code is not \
         a secret. On each workload: {TOKEN_FILE_VARIABLE}=FILE homing up --join CODE",
        rule.id,
        rule.fleet,
        if changed { "accepts" } else { "already accepts" },
        rule.issuer,
        rule.audience
    ));
    Report::new(context, &change).print_notes();
    match trusted.ward {
        Some(_) if rule.keys == "pinned" => {}
        Some(id) => context.advise(&format!(
            "note: the relay admits workloads only if it runs with --fleet {id}, because it fetches \
             the issuer's keys; otherwise a daemon with a signing key must be running"
        )),
        None if context.daemon.is_some() && context.has_own_keys => {}
        None => context.advise(&format!(
            "note: workloads can join only while a daemon with a signing key is running. To let \
             the relay admit them: {HOMING} fleet relay trust"
        )),
    }
    if let Some(cause) = &trusted.unreachable {
        output::inform(&format!(
            "warning: this machine cannot fetch the issuer's keys: {cause}. If the daemons with a \
             signing key cannot either, repeat the command with --jwks or --ca."
        ));
    }
    Ok(OK)
}

pub(super) async fn list(context: &Context<'_>) -> Outcome {
    let issuers = context.admin.issuers(context.fleet.as_deref()).await?;
    let list = Rules { schema: "homing.fleet_issuers/v1", issuers };
    let ids = || list.issuers.iter().map(|rule| rule.id.clone()).collect();
    context.session.finish(&list, ids, || match list.issuers.is_empty() {
        true => format!("no issuers yet; to add one: {HOMING} fleet trust-issuer --help\n"),
        false => list.issuers.iter().map(text).collect::<Vec<_>>().join("\n"),
    })
}

fn text(rule: &IssuerRule) -> String {
    let mut pairs = vec![
        ("invitation", format!("{:.10}, {}", rule.id, rule.state)),
        ("issuer", rule.issuer.clone()),
        ("keys", rule.keys.clone()),
        ("audience", rule.audience.clone()),
    ];
    pairs.extend(rule.authorities.iter().map(|digest| ("CA", format!("SHA-256 {digest}"))));
    pairs.extend(rule.claims.iter().map(|claim| ("claim", claim.clone())));
    pairs.extend(rule.tags.iter().map(|tag| ("tag", tag.to_string())));
    pairs.extend(rule.name.clone().map(|name| ("name", name)));
    pairs.extend(rule.ephemeral.then(|| ("members", "ephemeral".to_owned())));
    pairs.extend((rule.state == "open").then(|| ("join code", rule.join.clone())));
    fields(&pairs)
}
