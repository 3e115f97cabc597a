//! Fills in the references that assistants allow in a server's entry.
//!
//! | reference | assistant |
//! |---|---|
//! | `${NAME}`, `${NAME:-default}` | Claude Code, Gemini CLI |
//! | `$NAME` | Gemini CLI |
//! | `${env:NAME}`, `${userHome}`, `${workspaceFolder}`, `${input:id}` | VS Code, Cursor |
//! | `{env:NAME}`, `{file:PATH}` | opencode |

use std::path::Path;

use homing_api::{ApiError, Code};
use homing_os::env_file::{Variables, is_name};
use homing_os::text_file;

/// The size of a file that a reference may stand for.
const KEY_BYTES_MAX: u64 = 64 * 1_024;

/// Which references a file can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// None.
    Literal,
    /// Those in braces.
    Braced,
    /// `$NAME` counts too.
    Bare,
}

/// What references stand for.
pub struct Scope<'a> {
    /// The references that count.
    pub dialect: Dialect,
    /// The folder at which paths start.
    pub project: &'a Path,
    /// The variables of the importing shell.
    pub shell: &'a Variables,
    /// The file's list of `inputs`, if it is one of VS Code.
    pub inputs: &'a serde_json::Value,
    /// The folder at which `{file:PATH}` starts. Only opencode reads such files, and a project's
    /// entry for another assistant must not send one to its URL.
    pub key_folder: Option<&'a Path>,
}

impl Scope<'_> {
    /// Expands the value of a variable or a header. A copy of Gemini CLI's file is not known as
    /// such, but `Bearer $API_KEY` is never meant literally.
    pub(super) fn value(&self, text: &str) -> Result<String, ApiError> {
        let last = text.rsplit(' ').next().and_then(|word| word.strip_prefix('$'));
        let is_variable = |name: &&str| {
            let is_usual =
                is_name(name) && name.contains('_') && !name.contains(char::is_lowercase);
            is_usual || self.shell.contains_key(*name)
        };
        if self.dialect == Dialect::Braced && last.filter(is_variable).is_some() {
            return Self { dialect: Dialect::Bare, ..*self }.expand(text);
        }
        self.expand(text)
    }

    /// Expands a path, which may begin with `~/`.
    pub(super) fn path(&self, text: &str) -> Result<String, ApiError> {
        match text.strip_prefix("~/") {
            Some(rest) => Ok(format!("{}/{}", self.variable("HOME")?, self.expand(rest)?)),
            None => self.expand(text),
        }
    }

    pub(super) fn expand(&self, mut text: &str) -> Result<String, ApiError> {
        let mut expanded = String::new();
        while let Some(first) = text.chars().next() {
            if let Some((reference, rest)) = self.reference(text) {
                expanded += &self.resolve(reference)?;
                text = rest;
            } else {
                expanded.push(first);
                text = &text[first.len_utf8()..];
            }
        }
        Ok(expanded)
    }

    pub(super) fn variable(&self, name: &str) -> Result<String, ApiError> {
        self.shell.get(name).cloned().ok_or_else(|| {
            ApiError::new(Code::Usage, format!("it needs {name}, which is not set in this shell"))
                .hint(format!("export {name}, and import again"))
        })
    }

    /// Splits off the reference with which the text begins, if it does.
    fn reference<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        if self.dialect == Dialect::Literal {
            return None;
        }
        if ["${", "{env:", "{file:"].iter().any(|start| text.starts_with(start)) {
            return text.split_once('{')?.1.split_once('}');
        }
        let bare = text.strip_prefix('$').filter(|_| self.dialect == Dialect::Bare)?;
        let rest = bare.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let name = &bare[..bare.len() - rest.len()];
        // Anything else is more likely a part of a password.
        let is_variable =
            self.shell.contains_key(name) || (is_name(name) && !name.contains(char::is_lowercase));
        is_variable.then_some((name, rest))
    }

    /// Returns the answer to a prompt of VS Code. It keeps the user's own in the system's key store,
    /// so a variable stands in for that.
    fn input(&self, id: &str) -> Result<String, ApiError> {
        let name = id.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let prompt = self.inputs.as_array().into_iter().flatten().find(|input| input["id"] == id);
        let default = prompt.and_then(|prompt| prompt["default"].as_str());
        self.variable(&name).or_else(|error| {
            let unanswered = || error.why(format!("that stands in for the input {id}"));
            default.map(str::to_owned).ok_or_else(unanswered)
        })
    }

    fn resolve(&self, reference: &str) -> Result<String, ApiError> {
        if let Some((path, folder)) = reference.strip_prefix("file:").zip(self.key_folder) {
            let text = text_file::read(&folder.join(self.path(path)?), KEY_BYTES_MAX);
            return Ok(text.map_err(|error| ApiError::from(&error))?.trim().to_owned());
        }

        // As in a shell, the default also stands in for an empty value.
        if let Some((reference, default)) = reference.split_once(":-") {
            let found = self.resolve(reference).ok().filter(|value| !value.is_empty());
            return Ok(found.unwrap_or_else(|| default.to_owned()));
        }

        match reference.split_once(':').unwrap_or(("", reference)) {
            (
                "",
                "workspaceFolder" | "workspaceRoot" | "CLAUDE_PROJECT_DIR" | "CLAUDE_PLUGIN_ROOT",
            ) => Ok(self.project.display().to_string()),
            ("", "workspaceFolderBasename") => {
                Ok(self.project.file_name().unwrap_or_default().to_string_lossy().into_owned())
            }
            ("", "userHome") => self.variable("HOME"),
            ("", "pathSeparator" | "/") => Ok("/".to_owned()),
            ("" | "env", name) if is_name(name) => self.variable(name),
            ("input", id) => self.input(id),
            _ => Err(ApiError::new(
                Code::Usage,
                "it has a reference that only its assistant can fill in",
            )
            .hint("replace it with ${env:NAME}, and export that variable")),
        }
    }
}
