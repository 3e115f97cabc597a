//! Keeps the options that a replacement does not name.
//!
//! Whoever adds `--sticky` to a service does not mean to take away its key or its `--exclude`. An
//! option goes only if it is dropped by name, or if it cannot apply to the new target.

use homing_api::documents::{ExposeRequest, ServiceOptions};
use homing_api::exposures::Target;
use homing_api::{ApiError, Code};
use serde_json::{Map, Value};

use super::checks::check_options;
use super::file::{Entry, flag_of, set_fields};

/// The options that can be dropped.
const OPTIONS: [&str; 19] = [
    "allow-plain-http",
    "allow-roots",
    "card-path",
    "env",
    "env-file",
    "exclude",
    "header-file",
    "health-path",
    "http",
    "interchangeable",
    "keep-host",
    "peer-timeout",
    "protocol",
    "require",
    "scoped-task-lists",
    "shared-tasks",
    "sticky",
    "tcp",
    "unlisted",
];

/// The request's `drop`: each flag without its dashes, perhaps with one of its items.
pub(super) struct Drops(Vec<(String, Option<String>)>);

impl Drops {
    pub(super) fn of(request: &ExposeRequest) -> Result<Self, ApiError> {
        let mut drops = Vec::new();
        for text in &request.drop {
            let (flag, item) = text.split_once('=').map_or((&**text, None), |(a, b)| (a, Some(b)));
            let flag = flag.trim_start_matches('-').replace('_', "-");
            if !OPTIONS.contains(&flag.as_str()) {
                return Err(ApiError::new(
                    Code::Usage,
                    format!("there is no option {flag} to drop"),
                )
                .hint(format!("the options are {}", OPTIONS.join(", "))));
            }
            drops.push((flag, item.map(str::to_owned)));
        }
        Ok(Self(drops))
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.0.iter().any(|(dropped, _)| dropped == flag)
    }

    /// Returns what is left of an option.
    fn leave_of(&self, field: &str, mut value: Value) -> Option<Value> {
        let flag = flag_of(field, &value);
        for (_, item) in self.0.iter().filter(|(dropped, _)| flag == format!("--{dropped}")) {
            match (&mut value, item.as_ref()?) {
                (Value::Object(variables), name) => _ = variables.remove(name),
                (Value::Array(items), item) => items.retain(|it| it != item),
                _ => return None,
            }
        }
        Some(value)
    }
}

/// Adds the options of `old` that the request neither sets nor drops.
pub(super) fn keep(mut request: ExposeRequest, old: &Entry, drops: &Drops) -> ExposeRequest {
    // `mcp expose` states its protocol by itself, and that must not list the service.
    if old.options.unlisted && !drops.has("unlisted") {
        request.protocol = None;
    }

    let mut earlier = set_fields(&old.options);
    // `imported` looks after the link to an assistant's file.
    earlier.retain(|field, _| !["imported_from", "added_to_import"].contains(&field.as_str()));
    for (field, value) in earlier {
        let Some(value) = drops.leave_of(&field, value) else { continue };
        let mut fields = set_fields(&request.options);
        let named = fields.remove(&field);
        fields.insert(field, joined(value, named));
        let candidate = ExposeRequest { options: options_of(fields), ..request.clone() };
        if applies(&candidate) {
            request = candidate;
        }
    }

    // A command with no variables left gets the daemon's `PATH` again.
    let options = &mut request.options;
    if (drops.has("env") || drops.has("env-file"))
        && options.env.is_empty()
        && options.env_files.is_empty()
    {
        options.search_path = None;
    }
    options.allow_plain_http &= options.header_file.is_some();

    if request.protocol.is_none() && !drops.has("protocol") {
        let candidate = ExposeRequest { protocol: old.speaks, ..request.clone() };
        if applies(&candidate) {
            request = candidate;
        }
    }
    request
}

/// Refuses to send an unnamed key to another host.
pub(super) fn expect_same_host(
    request: &ExposeRequest,
    old: &Entry,
    drops: &Drops,
) -> Result<(), ApiError> {
    let is_unnamed = request.options.header_file.is_none() && !drops.has("header-file");
    let has_moved = host_of(&request.target).is_some_and(|new| Some(new) != host_of(&old.target));
    if old.options.header_file.is_some() && is_unnamed && has_moved {
        let message = format!("the headers of {} would go to another host", old.name);
        return Err(ApiError::new(Code::Usage, message)
            .hint("name the --header-file for that host, or add --drop header-file"));
    }
    Ok(())
}

fn host_of(target: &Target) -> Option<String> {
    let host = match target {
        Target::Tcp { host, .. } => host.clone(),
        Target::Url { url } => url::Url::parse(url).ok()?.host_str()?.to_owned(),
        Target::Unix { .. } => "localhost".to_owned(),
        Target::Directory { .. } | Target::Command { .. } => return None,
    };
    Some(if host == "127.0.0.1" { "localhost".to_owned() } else { host })
}

/// Adds the named items to a list or a table. Any other named value takes the place of the old.
fn joined(old: Value, named: Option<Value>) -> Value {
    match (old, named) {
        (Value::Object(mut variables), Some(Value::Object(named))) => {
            variables.extend(named);
            variables.into()
        }
        (Value::Array(mut items), Some(Value::Array(mut named))) => {
            named.retain(|item| !items.contains(item));
            items.extend(named);
            items.into()
        }
        (old, named) => named.unwrap_or(old),
    }
}

fn options_of(fields: Map<String, Value>) -> ServiceOptions {
    serde_json::from_value(fields.into()).expect("these are the fields of valid options")
}

/// Returns whether the options mean something for this kind of target.
fn applies(request: &ExposeRequest) -> bool {
    let ExposeRequest { target, options, .. } = request;
    let is_directory = matches!(target, Target::Directory { .. });
    let is_command = matches!(target, Target::Command { .. });
    match target {
        _ if !is_command && options.has_variables() => false,
        _ if !is_directory && !options.exclude.is_empty() => false,
        _ if (is_command || is_directory) && options.header_file.is_some() => false,
        // A file that has gone is a reason to refuse the change, and none to forget the file.
        _ => {
            let mut request = request.clone();
            (request.options.env_files, request.options.env) = Default::default();
            check_options(&request).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use serde_json::json;

    use super::*;

    fn replaced(old: Value, new: Value) -> Value {
        let [old, new]: [ExposeRequest; 2] =
            [old, new].map(|it| serde_json::from_value(it).unwrap());
        let old = Entry::new("web".parse().unwrap(), old, Stamp::now());
        let drops = Drops::of(&new).unwrap();
        set_fields(&keep(new, &old, &drops).options).into()
    }

    #[test]
    fn an_option_stays_unless_it_is_dropped_or_cannot_apply() {
        let port = json!({"kind": "tcp", "host": "localhost", "port": 80});
        let command = json!({"kind": "command", "argv": ["cat"]});
        let server = json!({"target": command, "sticky": true, "env": {"A": "1", "B": "2"}});

        let cases = [
            (
                json!({"target": command, "env": {"B": "3"}}),
                json!({"sticky": true, "env": {"A": "1", "B": "3"}}),
            ),
            (json!({"target": command, "drop": ["env=A", "--sticky"]}), json!({"env": {"B": "2"}})),
            (json!({"target": command, "drop": ["env"]}), json!({"sticky": true})),
            (json!({"target": port}), json!({"sticky": true})),
        ];
        for (request, expected) in cases {
            assert_eq!(replaced(server.clone(), request.clone()), expected, "{request}");
        }
    }
}
