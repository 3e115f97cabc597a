//! `card init`, `card lint` and `card publish`.

use std::path::Path;

use homing_api::agent::Done;
use homing_api::cards::PublishCardRequest;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_registry::cards::lint::{Lint, Problem, lint};
use homing_registry::cards::{Card, LISTING_URI, signature};
use homing_types::IdentityKey;
use serde::Serialize;
use serde_json::{Value, json};

use super::claims::{self, PLACEHOLDER_SKILL, PLACEHOLDER_URL};
use super::files::{CardFile, invalid_card, read_card, read_text, save};
use super::{InitArgs, PublishArgs};
use crate::commands::{OK, Outcome, key};
use crate::output::inform;
use crate::render::words;
use crate::session::Session;

pub(super) async fn init(session: &Session, args: &InitArgs) -> Outcome {
    if args.file.exists() && !args.force {
        let message = format!("{} already exists", args.file.display());
        return Err(ApiError::new(Code::AlreadyExists, message)
            .hint("choose another file, or add --force to overwrite it"));
    }

    let own = own_names(session).await;
    let title = match &args.title {
        Some(title) => title.clone(),
        None => own.clone()?.title,
    };
    // A2A 1.0 §5.7 requires at least one interface.
    let url = args.url.clone().unwrap_or_else(|| match own {
        Ok(own) => format!("http://a2a.{}/", own.host),
        Err(_) => PLACEHOLDER_URL.to_owned(),
    });

    let text = serde_json::to_string_pretty(&skeleton(&title, &url, args)).expect("JSON") + "\n";
    if let Some(first) = lint(text.as_bytes()).errors.first() {
        return Err(ApiError::new(Code::Usage, "these options would make an invalid card")
            .why(format!("{}: {}", location(first), first.message))
            .hint("correct --title, --description or --url"));
    }

    save(&args.file, text.as_bytes())?;
    let made = CardFile::of(&args.file, text.as_bytes());
    session.out.result(
        &made,
        || vec![made.file.clone()],
        || {
            format!(
                "✓ {}\nfill it in, then: {HOMING} card publish {}\n",
                made.file,
                shell_path(&made.file)
            )
        },
    );

    let card = Card::parse(text.as_bytes()).map_err(|e| invalid_card(&made.file, &e))?;
    if url == PLACEHOLDER_URL {
        inform(&format!("warning: {url} is a placeholder; pass --url, or: {HOMING} key init"));
    } else if session.home.holder().is_some() {
        claims::warn_about_unserved(session.client()?, &card, "a2a").await;
    }
    Ok(OK)
}

/// This agent's display name, and its host name at its peers' gateways.
#[derive(Clone)]
struct OwnNames {
    title: String,
    host: String,
}

/// Uses the running daemon's name if it has one, otherwise the identity's address.
async fn own_names(session: &Session) -> Result<OwnNames, ApiError> {
    let (name, address) = match session.client()?.info().await {
        Ok(info) => (info.name.map(|name| name.to_string()), info.address.to_string()),
        Err(error) if error.code == Code::DaemonNotRunning => {
            (None, homing_types::Address::of(&key::own(session).await?.node_id()).to_string())
        }
        Err(error) => return Err(error),
    };
    let label = name.clone().unwrap_or_else(|| format!("{}.address", address.replace(':', "-")));
    Ok(OwnNames { title: name.unwrap_or(address), host: format!("{label}.agent.internal") })
}

/// Warns about interface URLs that only work on this machine, and suggests mesh URLs instead.
pub(crate) async fn warn_about_local_urls(session: &Session, card: &Card, service: &str) {
    for interface in card.interfaces().iter().filter(|interface| interface.is_local()) {
        let (Ok(url), Ok(own)) = (interface.address(), own_names(session).await) else {
            continue;
        };
        inform(&format!("warning: A2A clients on other machines cannot reach {url}"));
        inform(
            "  they get the card without its signature; to keep that, sign a card with this URL:",
        );
        inform(&format!("  http://{service}.{}{}", own.host, &url[url::Position::BeforePath..]));
    }
}

fn skeleton(title: &str, url: &str, args: &InitArgs) -> Value {
    let description = args.description.clone();
    let description = description.unwrap_or_else(|| format!("Describe {title} in one sentence"));
    json!({
        "name": title,
        "description": description,
        "version": "0.1.0",
        "supportedInterfaces": [{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
        "capabilities": {
            "streaming": false,
            "extensions": [{
                "uri": LISTING_URI,
                "description": "How registries list this agent",
                "params": { "kind": "agent", "category": "general", "tags": ["example"] },
            }],
        },
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{
            "id": "example",
            "name": "Example",
            "description": PLACEHOLDER_SKILL,
            "tags": ["example"],
        }],
    })
}

/// The output `homing.card_lint/v1`.
#[derive(Debug, Serialize)]
struct LintResult<'l> {
    schema: &'static str,
    file: String,
    valid: bool,
    errors: &'l [Problem],
    warnings: &'l [Problem],
}

pub(super) fn lint_file(session: &Session, file: &Path) -> Outcome {
    let found = lint(&read_card(file)?);
    let valid = found.errors.is_empty();
    let name = file.display().to_string();
    let result = LintResult {
        schema: "homing.card_lint/v1",
        file: name.clone(),
        valid,
        errors: &found.errors,
        warnings: &found.warnings,
    };
    let names = || found.errors.iter().map(|p| p.pointer.clone()).collect();
    session.out.result(&result, names, || lint_text(&name, &found));
    Ok(if valid { OK } else { Code::SignatureInvalid.exit() })
}

fn location(problem: &Problem) -> &str {
    if problem.pointer.is_empty() { "the card" } else { &problem.pointer }
}

fn lint_text(name: &str, found: &Lint) -> String {
    let line = |kind: &str, p: &Problem| format!("{kind}  {}: {}\n", location(p), p.message);
    let mut text: String = found.errors.iter().map(|p| line("error  ", p)).collect();
    text.extend(found.warnings.iter().map(|p| line("warning", p)));
    let errors = words::count(found.errors.len(), "error");
    let warnings = words::count(found.warnings.len(), "warning");
    let mark = if found.errors.is_empty() { "✓" } else { "✗" };
    text + &format!("{mark} {name}: {errors}, {warnings}\n")
}

pub(super) async fn publish(session: &Session, args: PublishArgs) -> Outcome {
    let Some(file) = &args.file else {
        let done = session.client()?.publish_card(&PublishCardRequest::default()).await?;
        return report(session, &done, "✓ card withdrawn\n");
    };

    let bytes =
        if args.unsigned && args.url.is_some() { read_text(file)? } else { read_card(file)? };
    let found = lint(&bytes);
    if let Some(first) = found.errors.first() {
        let message = format!("{} is not a valid agent card", file.display());
        return Err(ApiError::new(Code::Usage, message)
            .why(format!("{}: {}", location(first), first.message))
            .hint(format!("homing card lint {}", shell_path(file))));
    }

    let mut card =
        Card::parse(&bytes).map_err(|e| invalid_card(&file.display().to_string(), &e))?;
    if !args.unsigned {
        card = signature::sign(&card, &daemon_key(session).await?)
            .map_err(|e| invalid_card("the signed card", &e))?;
    }

    let text = String::from_utf8(card.bytes().to_vec()).expect("JSON is UTF-8");
    let request = PublishCardRequest { text: Some(text), url: args.url.clone() };
    let done = session.client()?.publish_card(&request).await?;

    // The card is published, so the rest are only remarks.
    warn_about_local_urls(session, &card, "a2a").await;
    claims::warn_about_placeholders(&card);
    claims::warn_about_unserved(session.client()?, &card, "a2a").await;
    if args.url.as_ref().is_some_and(|url| url.starts_with("http://")) {
        inform("warning: by default, registries and peers fetch cards only over https");
    }
    let remarks = found.warnings.iter().filter(|problem| problem.pointer != "/signatures").count();
    if remarks > 0 {
        let (remarks, file) = (words::count(remarks, "warning"), shell_path(file));
        inform(&format!("note: the card has {remarks}: homing card lint {file}"));
    }
    if args.url.is_some() && !args.unsigned {
        inform(&format!(
            "note: the URL must serve the signed card; get it with:\n  {HOMING} api /v1/card | jq -j .text"
        ));
    }

    let signed = if args.unsigned { "unsigned" } else { "signed by this agent" };
    let url = args.url.as_deref().unwrap_or("available to trusted peers");
    let text = format!("✓ published, {signed}: {url}\n");
    report(session, &done, &text)
}

/// Loads the key of the daemon that will publish the card.
async fn daemon_key(session: &Session) -> Result<IdentityKey, ApiError> {
    let (key, info) = (key::own(session).await?, session.client()?.info().await?);
    if key.node_id() != info.node_id {
        return Err(ApiError::new(Code::Usage, "the card would be signed by another agent's key")
            .why(format!("the daemon's identity is {}", info.identity_file))
            .hint("select the daemon's directory with --home, or add --unsigned"));
    }
    Ok(key)
}

fn report(session: &Session, done: &Done, text: &str) -> Outcome {
    let text = if done.changed { text } else { "unchanged: the record is already up to date\n" };
    session.finish(done, || vec![done.changed.to_string()], || text.to_owned())
}
