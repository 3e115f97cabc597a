//! Divides an imported service between its assistant's file and its owner.
//!
//! The file states the target, its variables and its headers. All else is the owner's, and so are
//! the variables, files and folder that the owner has added. The daemon joins the two, because it shows the
//! value of a variable to nobody.

use std::path::{Path, PathBuf};

use homing_api::documents::{ExposeRequest, ServiceOptions};
use homing_api::exposures::Target;

use super::Exposures;
use crate::import::OWN_FOLDER;

impl Exposures {
    /// Completes a request that changes an imported service.
    pub(super) fn with_earlier_options(&self, mut request: ExposeRequest) -> ExposeRequest {
        let key = request.service().ok().map(|name| (name, None));
        let old = key.and_then(|key| Some(self.table.lock().get(&key)?.entry.clone()));
        let Some(old) = old.filter(|it| it.options.imported_from.is_some()) else { return request };
        let is_same_server = is_same_server(&request.target, &old.target);
        let is_command = |target: &Target| matches!(target, Target::Command { .. });
        let had_own_folder = old.options.added_to_import.iter().any(|it| it == OWN_FOLDER);
        let is_by_owner = request.options.imported_from.is_none();
        if is_by_owner && is_same_server {
            note_additions(&mut request.options, &old.options);
        } else if request.options.imported_from == old.options.imported_from
            && is_command(&request.target) == is_command(&old.target)
        {
            request.options = keep_additions(request.options, old.options, is_same_server);
            request.protocol = request.protocol.filter(|_| !request.options.unlisted);
        } else {
            return request;
        }
        if let (Target::Command { cwd, .. }, Target::Command { cwd: earlier, .. }) =
            (&request.target, &old.target)
            && (had_own_folder || (is_by_owner && cwd != earlier))
        {
            request.options.added_to_import.push(OWN_FOLDER.to_owned());
        }
        request
    }
}

/// Ignores the folder of a program, which `mcp expose` looks up and an import does not.
fn is_same_server(one: &Target, other: &Target) -> bool {
    match (one, other) {
        (Target::Command { argv: one, .. }, Target::Command { argv: other, .. }) => {
            let program = |argv: &[String]| Some(Path::new(argv.first()?).file_name()?.to_owned());
            program(one) == program(other) && one.get(1..) == other.get(1..)
        }
        _ => one == other,
    }
}

/// Lists a service's variables by name, and its files by path, each with its value.
fn inputs(options: &ServiceOptions) -> Vec<(String, Option<&String>)> {
    let variables = options.env.iter().map(|(name, value)| (name.clone(), Some(value)));
    let files = options.env_files.iter().chain(&options.header_file);
    variables.chain(files.map(|file| (file.display().to_string(), None))).collect()
}

/// Keeps the link to the file when the owner states the service again with other options.
fn note_additions(new: &mut ServiceOptions, old: &ServiceOptions) {
    let mut of_file = inputs(old);
    of_file.retain(|(name, _)| !old.added_to_import.contains(name));
    let added = inputs(new).into_iter().filter(|input| !of_file.contains(input));
    new.added_to_import = added.map(|(name, _)| name).collect();
    new.imported_from.clone_from(&old.imported_from);
}

/// Returns the options after another import. The owner's headers never go to another URL.
fn keep_additions(
    new: ServiceOptions,
    old: ServiceOptions,
    is_same_server: bool,
) -> ServiceOptions {
    let is_added = |file: &&PathBuf| old.added_to_import.contains(&file.display().to_string());
    let mut joined = ServiceOptions {
        mode: new.mode,
        search_path: new.search_path,
        header_file: old
            .header_file
            .as_ref()
            .filter(|it| is_same_server && is_added(it))
            .cloned()
            .or(new.header_file),
        allow_plain_http: new.allow_plain_http || (old.allow_plain_http && is_same_server),
        env: new.env,
        env_files: new.env_files,
        ..old.clone()
    };

    // A variable that the owner has added wins over the file's, unless this import adds it too.
    joined.env_files.extend(old.env_files.iter().filter(is_added).cloned());
    for (name, value) in &old.env {
        if old.added_to_import.contains(name) && !new.added_to_import.contains(name) {
            joined.env.insert(name.clone(), value.clone());
        }
    }

    let is_added =
        |name: &String| old.added_to_import.contains(name) || new.added_to_import.contains(name);
    joined.added_to_import = inputs(&joined).into_iter().map(|it| it.0).filter(is_added).collect();
    joined
}
