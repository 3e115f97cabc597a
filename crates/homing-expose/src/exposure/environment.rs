//! Decides which variables an exposed command gets.
//!
//! ```text
//! the base < the saved PATH < each env file < each --env
//! ```
//! Env files are read for each process, so a new key needs no new `expose`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use homing_api::documents::ServiceOptions;
use homing_api::exposures::{ARGUMENT_BYTES_MAX, Target};
use homing_api::shown::{self, HIDDEN, Secrets};
use homing_api::{ApiError, Code};
use homing_os::env_file::{self, BASE, Variables};
use homing_os::systemd;
use nix::unistd::{AccessFlags, access};
use parking_lot::Mutex;

use super::secret::file::read_steady;

/// What every shell sets, and no server misses.
const OF_SHELLS: [&str; 7] = ["_", "LS_COLORS", "OLDPWD", "PWD", "SHLVL", "SSH_TTY", "TERM"];
const FILES_MAX: usize = 16;
/// Leaves room for certificates, and for the comments in a project's `.env`.
const FILE_BYTES_MAX: u64 = 128 * 1_024;

/// The variables that a service states for its command.
#[derive(Clone)]
pub(super) struct Environment {
    target: Target,
    options: ServiceOptions,
    parsed: Arc<Mutex<Option<ParsedPath>>>,
}

/// The `PATH` that the env files have given, which holds until one of them changes.
#[derive(Clone)]
struct ParsedPath {
    path: String,
    versions: Vec<Option<FileVersion>>,
}

/// A file's inode, size and time of change, which a new mode or owner also sets.
type FileVersion = (u64, u64, i64, i64);

impl Environment {
    pub(super) fn new(target: &Target, options: &ServiceOptions) -> Self {
        Self { target: target.clone(), options: options.clone(), parsed: Arc::default() }
    }

    /// Sets the variables of a new process, and returns what must be blanked in its output.
    pub(super) fn apply(&self, command: &mut Command) -> Result<Secrets, ApiError> {
        let variables = self.variables()?;
        homing_http::Outbound::current().variables.export(command.env_clear());
        command.envs(&variables);
        Ok(self.secrets_among(&variables))
    }

    /// Returns what must be blanked in a server's errors.
    pub(super) fn secrets(&self) -> Result<Secrets, ApiError> {
        Ok(self.secrets_among(&self.variables()?))
    }

    fn secrets_among(&self, variables: &Variables) -> Secrets {
        let all = variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Secrets::of(&self.target, all.filter(|(name, _)| !BASE.contains(name)))
    }

    /// Names the daemon's variables that the command does not get, and may miss. Keys come first.
    pub(super) fn withheld(&self) -> Vec<String> {
        let mut command = Command::new("");
        let _ = self.apply(&mut command);
        let is_given =
            |name: &str| command.get_envs().any(|(given, it)| given == name && it.is_some());
        let is_plumbing = |name: &str| {
            name.starts_with("HOMING_")
                || OF_SHELLS.contains(&name)
                || systemd::VARIABLES.contains(&name)
        };

        let mut all: Vec<_> = env_file::of_process()
            .filter(|(name, _)| !is_given(name) && !is_plumbing(name))
            .collect();
        all.sort_by_key(|(name, value)| (!shown::is_secret(name, value), name.clone()));
        all.into_iter().map(|(name, _)| name).collect()
    }

    /// Checks that the env files can be read, and that the command's program exists.
    pub(super) fn check_program(&self) -> Result<(), ApiError> {
        let Target::Command { argv, cwd } = &self.target else { return Ok(()) };
        let path = self.search_path()?;
        let (program, cwd) = (&argv[0], cwd.clone().unwrap_or_default());
        let runs = |file: PathBuf| file.is_file() && access(&file, AccessFlags::X_OK).is_ok();
        let (exists, place) = if program.contains('/') {
            (cwd.join(program).is_file(), "")
        } else {
            let exists = std::env::split_paths(&path).any(|it| runs(cwd.join(it).join(program)));
            (
                exists,
                if self.options.has_variables() { " on its PATH" } else { " on the daemon's PATH" },
            )
        };
        if exists {
            return Ok(());
        }
        let hint = if program.contains('=') {
            "give variables with --env, before the --"
        } else {
            "install it, or use its full path"
        };
        let message = format!("cannot find the program {}{place}", shown::program(program));
        Err(ApiError::new(Code::Usage, message).hint(hint))
    }

    /// Checks the options, without reading a file.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        let ServiceOptions { env, env_files, search_path, .. } = &self.options;
        if let Some((name, _)) = env.iter().find(|(_, value)| *value == HIDDEN) {
            return Err(ApiError::new(Code::Usage, format!("--env {name} has no value"))
                .hint(format!("export {name} first, or use --env-file FILE")));
        }
        let texts = || env.keys().chain(env.values()).chain(search_path);
        let is_command = matches!(self.target, Target::Command { .. });
        let (message, hint) = if self.options.has_variables() && !is_command {
            ("--env and --env-file need a command", "give a web server its key with --header-file")
        } else if !env.keys().all(|it| env_file::is_name(it)) || texts().any(|it| it.contains('\0'))
        {
            (
                "a variable is not valid",
                "use a name such as API_KEY, and a value without zero bytes",
            )
        } else if texts().map(String::len).sum::<usize>() > ARGUMENT_BYTES_MAX {
            ("the variables are limited to 32 KiB", "put them in an --env-file")
        } else if env_files.len() > FILES_MAX || env_files.iter().any(|it| it.is_relative()) {
            ("the list of env files is not valid", "name at most 16, by their absolute paths")
        } else {
            return Ok(());
        };
        Err(ApiError::new(Code::Usage, message).hint(hint))
    }

    fn search_path(&self) -> Result<String, ApiError> {
        let files = self.options.env_files.iter().map(|file| file.metadata().ok());
        let version = |it: std::fs::Metadata| (it.ino(), it.len(), it.ctime(), it.ctime_nsec());
        let versions: Vec<_> = files.map(|it| it.map(version)).collect();
        if let Some(known) = self.parsed.lock().clone().filter(|it| it.versions == versions) {
            return Ok(known.path);
        }
        let path = self.variables()?.remove("PATH").unwrap_or_default();
        *self.parsed.lock() = Some(ParsedPath { path: path.clone(), versions });
        Ok(path)
    }

    fn variables(&self) -> Result<Variables, ApiError> {
        let mut all: Variables =
            env_file::of_process().filter(|(name, _)| BASE.contains(&name.as_str())).collect();
        all.extend(self.options.search_path.clone().map(|path| ("PATH".to_owned(), path)));
        for path in &self.options.env_files {
            read(path, &mut all)?;
        }
        all.extend(self.options.env.clone());
        Ok(all)
    }
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.options.env.keys()).finish()
    }
}

fn read(path: &Path, variables: &mut Variables) -> Result<(), ApiError> {
    let unusable = |why: String, hint: &str| {
        let message = format!("cannot use the env file {}", path.display());
        ApiError::new(Code::Usage, message).why(why).hint(hint)
    };
    let bytes = read_steady(path, FILE_BYTES_MAX).map_err(|error| {
        unusable(error.to_string(), "save the variables in a file that the daemon's user can read")
    })?;
    let text = homing_types::text::decode(&bytes)
        .map_err(|error| unusable(error.to_string(), homing_os::text_file::SAVE_AS_UTF_8))?;
    env_file::parse(&text, variables).map_err(|error| {
        unusable(error.to_string(), "write one variable a line, such as API_KEY=value")
    })
}
