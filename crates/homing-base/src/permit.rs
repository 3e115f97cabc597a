//! What one caller may do at one service: which tools, methods and paths, and how often.
//!
//! A grant or a fleet's policy yields a [`Permit`], and the serving agent asks it about each
//! request. The first clause that matches decides.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The clauses that apply to one caller and service, in the order they are tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    /// Only the last one has an empty filter, so some clause always matches.
    clauses: Vec<Clause>,
}

/// One rule or grant, as it applies to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Clause {
    /// Whether the requests that match may go ahead.
    pub allows: bool,
    /// The requests that it applies to.
    pub filter: Filter,
    /// How often the caller may make them.
    pub rate: Option<CallRate>,
    /// The short name of the rule or grant, such as `research rule 3`.
    pub rule: String,
}

/// Selects requests. An empty list places no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// The names of MCP tools; a `*` at the end stands for any rest.
    pub tools: Vec<String>,
    /// HTTP methods.
    pub methods: Vec<String>,
    /// Prefixes of HTTP paths, which match whole segments.
    pub paths: Vec<String>,
}

/// One request, as far as rules depend on it. The default stands for raw bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ask<'a> {
    /// The method and the [`plain_path`], if it came over HTTP.
    pub http: Option<(&'a str, &'a str)>,
    /// What it asks of an MCP server, if it is an MCP message.
    pub mcp: Option<McpAsk<'a>>,
}

/// The kinds of MCP message that rules tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum McpAsk<'a> {
    /// What any use of a tool needs: starting a session, listing tools, pings and notifications.
    Session,
    /// A call of this tool.
    Tool(&'a str),
    /// Anything else, such as resources and prompts.
    Other,
}

/// A number of calls in a second, minute or hour, written `10/s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub struct CallRate {
    /// The number of calls, at least 1. All of them may come at once.
    pub calls: u32,
    /// The period.
    pub per: Duration,
}

impl Permit {
    /// Builds a permit. Clauses after the first without a filter are dropped, and if there is no
    /// such clause, `fallback` names the rule that denies all else.
    #[must_use]
    pub fn new(mut clauses: Vec<Clause>, fallback: &str) -> Self {
        match clauses.iter().position(|clause| clause.filter.is_empty()) {
            Some(last) => clauses.truncate(last + 1),
            None => clauses.push(Clause::new(false, fallback)),
        }
        Self { clauses }
    }

    /// Builds a permit that allows or denies everything.
    #[must_use]
    pub fn whole(allows: bool, rule: &str) -> Self {
        Self { clauses: vec![Clause::new(allows, rule)] }
    }

    /// Returns the clauses in the order they are tried.
    #[must_use]
    pub fn clauses(&self) -> &[Clause] {
        &self.clauses
    }

    /// Returns the clause that decides on a request.
    #[must_use]
    pub fn decide(&self, ask: &Ask<'_>) -> &Clause {
        let last = &self.clauses[self.clauses.len() - 1];
        self.clauses.iter().find(|clause| clause.matches(ask)).unwrap_or(last)
    }

    /// Returns the clause that decides on the stream as a whole: the first that allows anything.
    #[must_use]
    pub fn for_stream(&self) -> &Clause {
        let last = &self.clauses[self.clauses.len() - 1];
        self.clauses.iter().find(|clause| clause.allows).unwrap_or(last)
    }

    /// Returns whether everything is allowed, so that bytes may pass unread. A rate may still apply.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(&self.clauses[..], [only] if only.allows)
    }

    /// Returns whether any clause depends on tools, so that MCP messages have to be read.
    #[must_use]
    pub fn names_tools(&self) -> bool {
        self.clauses.iter().any(|clause| !clause.filter.tools.is_empty())
    }
}

impl Clause {
    /// Creates a clause that applies to every request, without a rate.
    #[must_use]
    pub fn new(allows: bool, rule: &str) -> Self {
        Self { allows, filter: Filter::default(), rate: None, rule: rule.to_owned() }
    }

    fn matches(&self, ask: &Ask<'_>) -> bool {
        let Filter { tools, methods, paths } = &self.filter;
        let is_tool = match ask.mcp {
            Some(McpAsk::Tool(name)) => tools.iter().any(|tool| is_tool(tool, name)),
            Some(McpAsk::Session) => self.allows,
            Some(McpAsk::Other) | None => false,
        };
        let (is_method, is_path) = match ask.http {
            Some((method, path)) => (
                methods.iter().any(|listed| listed.eq_ignore_ascii_case(method)),
                paths.iter().any(|prefix| self.is_under(prefix, path)),
            ),
            None => (false, false),
        };
        (tools.is_empty() || is_tool)
            && (methods.is_empty() || is_method)
            && (paths.is_empty() || is_path)
    }

    /// Some servers ignore the case of paths, so a denial does too.
    fn is_under(&self, prefix: &str, path: &str) -> bool {
        let prefix = prefix.trim_end_matches('/');
        let Some((start, rest)) = path.split_at_checked(prefix.len()) else { return false };
        let is_same = start == prefix || (!self.allows && start.eq_ignore_ascii_case(prefix));
        is_same && (rest.is_empty() || rest.starts_with('/'))
    }
}

fn is_tool(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

impl Filter {
    /// Creates a filter.
    #[must_use]
    pub fn new(tools: Vec<String>, methods: Vec<String>, paths: Vec<String>) -> Self {
        Self { tools, methods, paths }
    }

    /// Returns whether it selects every request.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tools.is_empty() && self.methods.is_empty() && self.paths.is_empty()
    }
}

/// Returns a request's path as rules see it, or `None` if servers could read it in several ways.
#[must_use]
pub fn plain_path(path: &str) -> Option<String> {
    let is_plain = path.starts_with('/')
        && !path.contains(['%', '\\', ';'])
        && !path.contains("//")
        && !path.split('/').any(|segment| matches!(segment, "." | ".."));
    is_plain.then(|| path.to_owned())
}

const PERIODS: [(&str, u64); 3] = [("s", 1), ("m", 60), ("h", 3_600)];

/// An error parsing a [`CallRate`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rate is a number of calls above 0 and a period, such as 10/s, 100/m or 1000/h")]
pub struct RateError;

impl FromStr for CallRate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, RateError> {
        let (calls, unit) = text.split_once('/').ok_or(RateError)?;
        let calls = calls.parse().ok().filter(|calls| *calls > 0).ok_or(RateError)?;
        let (_, seconds) = PERIODS.iter().find(|(name, _)| *name == unit).ok_or(RateError)?;
        Ok(Self { calls, per: Duration::from_secs(*seconds) })
    }
}

impl fmt::Display for CallRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = PERIODS.iter().find(|(_, seconds)| *seconds == self.per.as_secs());
        write!(f, "{}/{}", self.calls, unit.map_or("s", |(name, _)| name))
    }
}
