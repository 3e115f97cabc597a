//! `homing config`: shows and changes settings. It needs no daemon; changes apply at the next
//! start.

use clap::Subcommand;
use homing_api::agent::{ConfigView, Origin as ApiOrigin};
use homing_api::shown::Reader;
use homing_api::{ApiError, Code, HOMING};
use homing_home::config::keys::{KEYS, Key};
use homing_home::config::{
    self, ConfigError, Layers, Origin, SavedFlags, Setting, Settings, Value, otlp, shown, variables,
};
use serde::Serialize;

use super::join_flags::JoinFlags;
use super::preflight::NextStart;
use super::start::{self, Flags};
use super::{OK, Outcome, last_start};
use crate::output;
use crate::render::Table;
use crate::session::{Session, api_error};

/// Show or change settings
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("config"))]
pub(crate) enum ConfigCommand {
    /// Show settings and where each value comes from
    #[command(after_help = help_text!("config-list"))]
    List,
    /// Print the value of one setting
    #[command(after_help = help_text!("config-get"))]
    Get {
        /// A key from `homing config list`
        key: String,
    },
    /// Set or remove a value in config.toml, replacing any flag saved by `homing up`
    #[command(after_help = help_text!("config-set"))]
    Set {
        /// A key from `homing config list`
        key: String,
        /// The new value; separate list items with commas
        #[arg(required_unless_present = "unset", conflicts_with = "unset")]
        value: Option<String>,
        /// Restore the default
        #[arg(long)]
        unset: bool,
    },
    /// Print the path of the configuration file
    #[command(after_help = help_text!("config-path"))]
    Path,
    /// Check that the agent can start with its settings and this environment
    #[command(after_help = help_text!("config-validate"))]
    Validate,
}

/// A setting with its effective value.
#[derive(Debug, Serialize)]
struct Entry {
    key: &'static str,
    value: serde_json::Value,
    origin: String,
    about: &'static str,
}

/// The `homing.config_value/v1` result.
#[derive(Debug, Serialize)]
struct SingleValue<'e> {
    schema: &'static str,
    #[serde(flatten)]
    entry: &'e Entry,
}

/// The `homing.config_list/v1` result.
#[derive(Debug, Serialize)]
struct Listing {
    schema: &'static str,
    file: String,
    values: Vec<Entry>,
}

/// The `homing.config_file/v1` result.
#[derive(Debug, Serialize)]
struct FileFacts {
    schema: &'static str,
    file: String,
    exists: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    valid: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<bool>,
}

pub(crate) async fn run(session: &Session, command: ConfigCommand) -> Outcome {
    match command {
        ConfigCommand::List => list(session),
        ConfigCommand::Get { key } => one(session, &key),
        ConfigCommand::Set { key, value, .. } => set(session, &key, value.as_deref()),
        ConfigCommand::Path => path(session),
        ConfigCommand::Validate => validate(session).await,
    }
}

/// Reads `config.toml`, the saved flags and the environment.
pub(crate) fn layers(session: &Session) -> Result<Layers, ApiError> {
    Ok(read_layers(session)?.0)
}

/// Lists every setting with its origin, whether or not the values are valid together.
pub(super) fn values(session: &Session) -> Result<serde_json::Value, ApiError> {
    let shown = |setting: &Setting| entry(&shown::setting(setting, Reader::Others));
    let entries: Vec<Entry> = layers(session)?.settings().iter().map(shown).collect();
    Ok(serde_json::json!(entries))
}

/// Warns about saved flags that override `config.toml` or are skipped.
pub(super) fn warn_about_saved_flags(session: &Session) -> Result<(), ApiError> {
    read_layers(session)?.1.iter().for_each(|text| output::inform(&format!("warning: {text}")));
    Ok(())
}

/// Warns about a peer whose host name does not resolve. It may be misspelt, or not exist yet.
pub(super) async fn warn_about_host_names(session: &Session) {
    let settings = layers(session).ok().and_then(|layers| Settings::parse(&layers).ok());
    for peer in settings.map_or_default(|settings| settings.peers) {
        if let homing_core::io::PeerHint::Named { host, port, .. } = peer
            && let Err(error) = homing_http::dial::look_up(&host).await
        {
            output::inform(&format!(
                "warning: cannot reach the peer {host}:{port}: {error}; the agent will keep trying"
            ));
        }
    }
}

/// Warns about environment variables that look like misspelt Homing variables.
pub(crate) fn warn_about_typos() {
    for name in variable_names() {
        if let Some(intended) = variables::suggestion(&name) {
            output::inform(&format!("warning: ignoring {name}; did you mean {intended}?"));
        }
    }
}

fn variable_names() -> impl Iterator<Item = String> {
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok())
}

fn file_and_environment(session: &Session) -> Result<Layers, ApiError> {
    // Variables that are not valid UTF-8 are ignored.
    let texts = std::env::vars_os()
        .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
    Layers::read(&session.home.config(), texts).map_err(api_error)
}

fn read_layers(session: &Session) -> Result<(Layers, Vec<String>), ApiError> {
    let mut layers = file_and_environment(session)?;
    let saved = SavedFlags::read(&session.home).map_err(|error| {
        api_error(error).hint(format!("correct up.toml, or discard it: {HOMING} restart --reset"))
    })?;
    let warnings = saved.apply(&mut layers);
    last_start::apply_rollback(&session.home, &mut layers)?;
    Ok((layers, warnings))
}

/// Lists the keys for which the file or the default has another value than the running daemon.
///
/// That includes a flag which is no longer saved, if the daemon `has_saved_flags`.
pub(crate) fn unapplied(
    session: &Session,
    now: &ConfigView,
    is_reset: bool,
    has_saved_flags: bool,
) -> Result<Vec<&'static str>, ApiError> {
    let layers = if is_reset { file_and_environment(session)? } else { layers(session)? };
    let settings = layers.settings();
    let of_file = settings.iter().filter(|s| matches!(s.origin, Origin::Default | Origin::File));
    let comparable = |it: &Setting| if it.key == start::EXPOSE { entry(it) } else { listed(it) };
    let changed = of_file.map(comparable).filter(|entry| {
        let running = now.values.iter().find(|running| running.key == entry.key);
        running.is_some_and(|running| {
            let is_followed = match running.origin {
                ApiOrigin::Default | ApiOrigin::File => true,
                // A reset keeps the key's place, and a forgotten peer does no harm.
                ApiOrigin::Flag => has_saved_flags && !["identity", "peers"].contains(&entry.key),
                _ => false,
            };
            is_followed && plain(&running.value) != plain(&entry.value)
        })
    });
    Ok(changed.map(|entry| entry.key).collect())
}

/// Combines all layers with `flags` and validates the result.
pub(crate) fn resolved(session: &Session, flags: &Flags) -> Result<Settings, ApiError> {
    Settings::parse(&with_flags(session, flags)?).map_err(api_error)
}

/// Adds `flags` on top of all other layers.
pub(super) fn with_flags(session: &Session, flags: &Flags) -> Result<Layers, ApiError> {
    let mut layers = layers(session)?;
    for (key, value) in flags {
        layers.flag(key, value).map_err(api_error)?;
    }
    Ok(layers)
}

fn list(session: &Session) -> Outcome {
    let layers = layers(session)?;
    Settings::parse(&layers).map_err(api_error)?;
    let values: Vec<Entry> = layers.settings().iter().map(listed).collect();
    let file = session.home.config().display().to_string();
    let listing = Listing { schema: "homing.config_list/v1", file, values };
    let names = || listing.values.iter().map(|e| e.key.to_owned()).collect();
    session.finish(&listing, names, || table(&listing))
}

fn table(listing: &Listing) -> String {
    let table = Table::of(&listing.values).column("KEY", |entry| entry.key);
    let Some(width) = output::width() else {
        let table = table.column("VALUE", |e| plain(&e.value)).column("FROM", |e| &e.origin);
        return table.column("DESCRIPTION", |entry| entry.about).render();
    };

    // A terminal gets each description on its own line, and long values such as tickets are cut.
    let keys = listing.values.iter().map(|entry| entry.key.len()).max().unwrap_or(0);
    let room = width.saturating_sub(keys + "    default".len()).max(16);
    let shortened = |entry: &Entry| {
        let value = plain(&entry.value);
        (value.chars().count() > room).then(|| format!("{value:.*}…", room - 1))
    };
    let note = |entry: &Entry| {
        let mut parts = vec![entry.about.to_owned()];
        parts
            .extend(entry.origin.split_once(' ').map(|(_, variable)| format!("set by {variable}")));
        if shortened(entry).is_some() {
            parts.push(format!("full value: {HOMING} config get {}", entry.key));
        }
        [parts.join("; ")]
    };

    table
        .column("VALUE", |entry| shortened(entry).unwrap_or_else(|| plain(&entry.value)))
        .list("FROM", |entry| entry.origin.split(' ').next())
        .notes(note)
        .render()
}

fn one(session: &Session, key: &str) -> Outcome {
    let found = Key::find(key).ok_or_else(|| unknown(key))?;
    let settings = layers(session)?.settings();
    let setting = settings.iter().find(|s| s.key == found.name).expect("every key has a setting");
    let entry = entry(setting);
    let text = plain(&entry.value);
    let one = SingleValue { schema: "homing.config_value/v1", entry: &entry };
    session.out.value(&one, &text);
    Ok(OK)
}

fn unknown(key: &str) -> ApiError {
    let error = ApiError::new(Code::ConfigInvalid, format!("unknown configuration key {key}"));
    match Key::nearest(key) {
        Some(nearest) => error.hint(format!("did you mean {nearest}?")),
        None => error.hint(format!("{HOMING} config list")),
    }
}

fn set(session: &Session, key: &str, value: Option<&str>) -> Outcome {
    session.home.ensure().map_err(api_error)?;
    let file = session.home.config();

    // A saved flag would outrank the file, so it is removed.
    let mut saved = SavedFlags::read(&session.home).map_err(api_error)?;
    let mut changed = config::set(&file, key, value).map_err(api_error)?;
    if saved.remove(key) {
        saved.write().map_err(api_error)?;
        changed = true;
    }

    if let Some(variable) = Key::find(key).map(Key::variable)
        && std::env::var_os(&variable).is_some_and(|value| !value.is_empty())
    {
        output::inform(&format!("warning: {variable} is set and takes precedence"));
    }

    let facts = facts(session, None, Some(changed));
    let text = match (changed, value) {
        (false, _) => "unchanged\n".to_owned(),
        (true, Some(_)) if key == otlp::HEADERS => format!("✓ {key} is set\n"),
        (true, Some(value)) => format!("✓ {key} = {}\n", shown::text(key, value, Reader::Owner)),
        (true, None) => format!("✓ {key} is not set\n"),
    };
    session.out.result(&facts, || vec![key.to_owned()], || text);
    if changed && session.home.holder().is_some() {
        output::inform(&format!("to apply this to the running daemon: {HOMING} restart"));
    }
    Ok(OK)
}

fn path(session: &Session) -> Outcome {
    let facts = facts(session, None, None);
    session.out.value(&facts, &facts.file);
    Ok(OK)
}

/// Checks that `homing up` would succeed in this environment, and returns the settings that the
/// daemon would fail to apply.
pub(super) async fn check_start(session: &Session) -> Result<Vec<ConfigError>, ApiError> {
    start::expect_key(session)?;
    let join = JoinFlags::default();
    let next = NextStart {
        home: session.home.clone(),
        layers: layers(session)?,
        variables: config::outbound::effective(&session.home).map_err(api_error)?,
        token: join.required_token(session)?,
    };
    next.check(session, session.client()?.info().await.ok().as_ref()).await
}

async fn validate(session: &Session) -> Outcome {
    Settings::of_file(&session.home.config()).map_err(api_error)?;
    if let Some(defect) = check_start(session).await?.first() {
        return Err(defect.into());
    }
    warn_about_saved_flags(session)?;
    warn_about_host_names(session).await;
    // Likely typos have already been reported, as they are for every command.
    for name in variable_names()
        .filter(|name| variables::is_unknown(name) && variables::suggestion(name).is_none())
    {
        output::inform(&format!("warning: ignoring {name}, which is not a setting"));
    }
    let facts = facts(session, Some(true), None);
    let text = match facts.exists {
        true => format!("✓ {} is valid\n", facts.file),
        false => format!("✓ {} does not exist; the other settings are valid\n", facts.file),
    };
    session.finish(&facts, || vec![facts.file.clone()], || text)
}

fn facts(session: &Session, valid: Option<bool>, changed: Option<bool>) -> FileFacts {
    let file = session.home.config();
    let exists = file.exists();
    let file = file.display().to_string();
    FileFacts { schema: "homing.config_file/v1", file, exists, valid, changed }
}

/// Describes a setting without its secrets, which only `config get` prints.
fn listed(setting: &Setting) -> Entry {
    entry(&shown::setting(setting, Reader::Owner))
}

fn entry(setting: &Setting) -> Entry {
    let value = match &setting.value {
        None => serde_json::Value::Null,
        Some(Value::Text(text)) => text.as_str().into(),
        Some(Value::Bool(value)) => (*value).into(),
        Some(Value::Number(number)) => (*number).into(),
        Some(Value::List(list)) => list.clone().into(),
    };
    let about = KEYS.iter().find(|k| k.name == setting.key).map_or("", |k| k.about);
    let origin = match &setting.origin {
        // These commands take no settings as flags, so the flag was saved by `homing up`.
        Origin::Flag => "up".to_owned(),
        other => other.to_string(),
    };
    Entry { key: setting.key, value, origin, about }
}

pub(crate) fn plain(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Array(list) => Value::List(list.iter().map(plain).collect()).to_string(),
        other => other.to_string(),
    }
}
