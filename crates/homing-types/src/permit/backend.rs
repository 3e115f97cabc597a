//! What is behind a service, and the other names that a request therefore has.

use super::matching::View;
use super::{Ask, Permit};

/// What is behind a service, as far as rules depend on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A port or program whose bytes pass unread.
    Bytes,
    /// A command. If it is an MCP server, its stream, `/` and `/mcp` are the same endpoint.
    Stdio,
    /// A web server or a directory.
    Web {
        /// The server's path to which the service's `/` leads, without a final slash.
        base: String,
        /// The bases of the other services whose rules this one inherits.
        inherited: Vec<String>,
    },
}

impl Permit {
    /// Tells the permit what is behind its service, if that is known.
    #[must_use]
    pub fn at(self, backend: Option<Backend>) -> Self {
        Self { backend, ..self }
    }

    /// Returns what is behind the service, if that is known.
    #[must_use]
    pub fn backend(&self) -> Option<&Backend> {
        self.backend.as_ref()
    }

    /// Lists the request as it was made, and then under each of its other names.
    pub(super) fn views<'a>(&'a self, ask: &Ask<'a>) -> Vec<View<'a>> {
        let mut views = vec![View::of(ask)];
        match (&self.backend, ask.http) {
            (Some(Backend::Stdio), Some((_, path))) => {
                views[0].is_stdio = ["", "/mcp"].contains(&path.trim_end_matches('/'));
            }
            (Some(Backend::Web { base, inherited }), Some((_, path))) => {
                let mounts = inherited.iter().map(String::as_str).chain([""]);
                for mount in mounts.filter(|mount| mount != base) {
                    views.push(View::mounted(ask, &format!("{base}{path}"), mount));
                }
            }
            _ => {}
        }
        views
    }
}
