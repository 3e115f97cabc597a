//! Where a rule for tools applies over HTTP. It must not open a server's other paths.

use super::{Ask, Clause, Permit, listed_path, plain_path};

/// Where MCP servers listen, without a final slash. The root is also an exposed URL's own path.
pub(super) const ENDPOINTS: [&str; 3] = ["", "/mcp", "/sse"];

impl Permit {
    /// Returns whether MCP is expected at a path: a usual one, or one that a rule names with tools.
    #[must_use]
    pub fn is_mcp_endpoint(&self, path: &str) -> bool {
        let Some(path) = plain_path(path) else { return false };
        let path = path.trim_end_matches('/');
        let names_it = |clause: &Clause| {
            !clause.filter.tools.is_empty()
                && clause
                    .filter
                    .paths
                    .iter()
                    .any(|it| listed_path(it).0.trim_end_matches('/') == path)
        };
        ENDPOINTS.contains(&path) || self.clauses().iter().any(names_it)
    }

    /// Returns a tool call as a serving agent judges it. Unless it is posted to an MCP endpoint, it
    /// must be allowed as a plain request first.
    #[must_use]
    pub fn as_judged<'a>(&self, ask: Ask<'a>) -> Ask<'a> {
        let plain = Ask { mcp: None, ..ask };
        let is_elsewhere =
            |(method, path): (&str, &str)| method != "POST" || !self.is_mcp_endpoint(path);
        if ask.http.is_some_and(is_elsewhere) && !self.decide(&plain).allows { plain } else { ask }
    }

    /// Returns a clause that could deny or limit a plain request if its body called some tool.
    #[must_use]
    pub fn against_some_tool(&self, plain: &Ask<'_>) -> Option<&Clause> {
        let mut earlier = self.passed_over(plain).into_iter();
        earlier.find(|c| !c.filter.tools.is_empty() && (!c.allows || c.rate.is_some()))
    }

    /// Returns the clause that forbids a WebSocket at a path. Its messages are not read, so no
    /// tool may be denied or limited there.
    #[must_use]
    pub fn against_websocket(&self, path: &str) -> Option<&Clause> {
        let plain = Ask { http: Some(("GET", path)), mcp: None };
        let denial = Some(self.decide(&plain)).filter(|clause| !clause.allows);
        denial.or_else(|| self.against_some_tool(&plain))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Filter, McpAsk};
    use super::*;

    #[test]
    fn a_tool_is_allowed_only_at_an_endpoint() {
        let filter = Filter::new(vec!["search".into()], Vec::new(), Vec::new());
        let permit = Permit::new(vec![Clause { filter, ..Clause::new(true, "rule 1") }], "default");
        let rule = |http| {
            let ask = permit.as_judged(Ask { http, mcp: Some(McpAsk::Tool("search")) });
            permit.decide(&ask).rule.as_str()
        };
        assert_eq!([rule(None), rule(Some(("POST", "/mcp/")))], ["rule 1"; 2]);
        assert_eq!([rule(Some(("POST", "/foo"))), rule(Some(("PUT", "/mcp")))], ["default"; 2]);
    }
}
