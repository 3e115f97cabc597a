//! Decides whether a clause applies to a request.

use super::endpoints::ENDPOINTS;
use super::path::Readings;
use super::{Ask, Clause, Filter, McpAsk, is_tool, listed_path, plain_path};

/// A request under one of its names.
pub(super) struct View<'a> {
    /// `None` if the request did not come over HTTP.
    http: Option<(&'a str, Readings)>,
    mcp: Option<McpAsk<'a>>,
    /// What the paths of rules are relative to.
    mount: String,
    /// Whether it goes to an MCP server on stdio.
    pub(super) is_stdio: bool,
}

/// Finds the clause that decides. Under its other names, a request can only be denied.
pub(super) fn decide(clauses: &[Clause], views: &[View<'_>]) -> Option<usize> {
    let own = views[0].first_match(clauses)?;
    let mut others = views[1..].iter().filter_map(|view| view.first_match(clauses));
    let denial = others.find(|at| !clauses[*at].allows && clauses[*at].names_a_place());
    denial.filter(|_| clauses[own].allows).or(Some(own))
}

/// Returns whether an allowance misses a request that a server may take for one that it selects.
pub(super) fn evades(clause: &Clause, views: &[View<'_>]) -> bool {
    !views[0].is_certainly_in(&clause.filter) && views.iter().any(|view| view.may_be_in(clause))
}

impl Clause {
    pub(crate) fn matches(&self, ask: &Ask<'_>) -> bool {
        View::of(ask).matches(self)
    }

    /// Returns whether it is about certain paths, and not about all that earlier clauses left over.
    fn names_a_place(&self) -> bool {
        !self.filter.paths.is_empty() && self.filter.paths.iter().all(|path| path != "/")
    }
}

impl<'a> View<'a> {
    pub(super) fn of(ask: &Ask<'a>) -> Self {
        Self {
            http: ask.http.map(|(method, path)| (method, Readings::of(path))),
            mcp: ask.mcp,
            mount: String::new(),
            is_stdio: ask.http.is_none() && ask.mcp.is_some(),
        }
    }

    /// Describes a request that the server sees at `path`, for rules that are relative to `mount`.
    pub(super) fn mounted(ask: &Ask<'a>, path: &str, mount: &str) -> Self {
        Self {
            http: ask.http.map(|(method, _)| (method, Readings::of(path))),
            mcp: ask.mcp,
            mount: plain_path(mount).unwrap_or_default(),
            is_stdio: false,
        }
    }

    pub(super) fn first_match(&self, clauses: &[Clause]) -> Option<usize> {
        clauses.iter().position(|clause| self.matches(clause))
    }

    fn matches(&self, clause: &Clause) -> bool {
        if clause.allows { self.is_certainly_in(&clause.filter) } else { self.may_be_in(clause) }
    }

    fn is_certainly_in(&self, filter: &Filter) -> bool {
        let Filter { tools, methods, paths } = filter;
        let is_request = match &self.http {
            Some((method, path)) => {
                admits(methods, |listed| listed.eq_ignore_ascii_case(method))
                    && admits(paths, |entry| path.are_in(&self.mount, entry))
            }
            None => methods.is_empty() && paths.is_empty(),
        };
        is_request && self.is_for(tools, true)
    }

    fn may_be_in(&self, clause: &Clause) -> bool {
        let Filter { tools, methods, paths } = &clause.filter;
        if !self.is_for(tools, clause.allows) {
            return false;
        }
        // On stdio, no method or path could tell two calls of a tool apart.
        if self.is_stdio && !tools.is_empty() {
            return true;
        }

        let method = self.http.as_ref().map_or("POST", |(method, _)| *method);
        // Servers answer HEAD with their handler for GET.
        let is_method = |listed: &str| {
            listed.eq_ignore_ascii_case(method)
                || (listed.eq_ignore_ascii_case("GET") && method.eq_ignore_ascii_case("HEAD"))
        };
        let is_path = |entry: &str| match &self.http {
            _ if self.is_stdio => Readings::of("/mcp").may_be_in("", entry),
            Some((_, path)) => {
                // The root of a service may stand for any of the usual endpoints.
                let is_endpoint = ENDPOINTS.contains(&listed_path(entry).0.trim_end_matches('/'));
                (!tools.is_empty() && is_endpoint && path.may_be_root())
                    || path.may_be_in(&self.mount, entry)
            }
            None => true,
        };

        // Bytes that were not read as HTTP could hold any request.
        let is_unread = self.http.is_none() && !self.is_stdio;
        is_unread || (admits(methods, is_method) && admits(paths, is_path))
    }

    /// An allowed tool needs its session too, but denying a tool leaves the session alone.
    fn is_for(&self, tools: &[String], allows: bool) -> bool {
        admits(tools, |tool| match self.mcp {
            Some(McpAsk::Tool(name)) => is_tool(tool, name),
            Some(McpAsk::Session) => allows,
            Some(McpAsk::Other) | None => false,
        })
    }
}

/// Returns whether a filter's list places no condition, or has an entry that fits.
fn admits(list: &[String], fits: impl Fn(&str) -> bool) -> bool {
    list.is_empty() || list.iter().any(|entry| fits(entry))
}
