//! What one caller may do at one service: which tools, methods and paths, and how often.
//!
//! A grant or a fleet's policy yields a [`Permit`], and the serving agent asks it about each
//! request. The first clause that matches decides. Where several grants or policies have a say,
//! their permits are joined with [`Permit::and`] and [`Permit::or`].
//!
//! Where a request can be read in several ways, a denial matches if any reading does, and an
//! allowance only if all do.

mod backend;
mod endpoints;
mod example;
mod limits;
mod matching;
mod path;
mod prediction;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use minicbor::{Decode, Encode};

use matching::View;

pub use backend::Backend;
pub use example::ExampleRequest;
pub use limits::{CallLimits, GrantLimits, describe_limits};
pub use path::listed_path;
pub use path::plain_path;
pub use prediction::Prediction;

/// The clauses that apply to one caller and service, in the order they are tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The last one has an empty filter, so some clause always matches.
    clauses: Vec<Clause>,
    /// The two permits that decide in its place. `clauses` then lists those of both.
    parts: Option<Box<(Join, Permit, Permit)>>,
    /// What is behind the service. Only its host knows that.
    backend: Option<Backend>,
}

/// How many of two permits have to allow a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Join {
    Both,
    Either,
}

/// One rule or grant, as it applies to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Filter {
    /// The names of MCP tools; a `*` at the end stands for any rest.
    #[n(0)]
    pub tools: Vec<String>,
    /// HTTP methods.
    #[n(1)]
    pub methods: Vec<String>,
    /// Prefixes of HTTP paths, which match whole segments, or exact paths after a `=`.
    #[n(2)]
    pub paths: Vec<String>,
}

/// One request, as far as rules depend on it. The default stands for raw bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ask<'a> {
    /// The method and the path without its query, if it came over HTTP. The path may have escapes.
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
        Self { clauses, parts: None, backend: None }
    }

    /// Builds a permit that allows or denies everything.
    #[must_use]
    pub fn whole(allows: bool, rule: &str) -> Self {
        Self { clauses: vec![Clause::new(allows, rule)], parts: None, backend: None }
    }

    /// Returns a permit for the requests that both allow, at the lower of their rates.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self.is_unlimited(), other.is_unlimited()) {
            (_, true) => self,
            (true, false) => other,
            (false, false) => self.join(Join::Both, other),
        }
    }

    /// Returns a permit for the requests that either allows, at the higher of their rates.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        match (self.is_unlimited(), other.is_unlimited()) {
            (true, _) => self,
            (false, true) => other,
            (false, false) => self.join(Join::Either, other),
        }
    }

    fn join(self, join: Join, other: Self) -> Self {
        if self == other {
            return self;
        }
        let clauses = [self.clauses(), other.clauses()].concat();
        let backend = self.backend.clone();
        Self { clauses, parts: Some(Box::new((join, self, other))), backend }
    }

    /// Lists every clause that can decide. Only [`Permit::decide`] knows which one does.
    #[must_use]
    pub fn clauses(&self) -> &[Clause] {
        &self.clauses
    }

    /// Returns the clause that decides on a request.
    #[must_use]
    pub fn decide(&self, ask: &Ask<'_>) -> &Clause {
        if self.is_open() {
            return self.for_stream();
        }
        let views = self.views(ask);
        self.pick(&|clauses| matching::decide(clauses, &views))
    }

    /// Returns the clause whose rate an allowed request counts against. That is the one that decides,
    /// unless the request is another spelling of what a clause with a rate selects.
    #[must_use]
    pub fn meter(&self, ask: &Ask<'_>) -> &Clause {
        let deciding = self.decide(ask);
        if self.is_open() {
            return deciding;
        }
        let views = self.views(ask);
        let evaded =
            self.clauses.iter().filter(|c| c.rate.is_some() && matching::evades(c, &views));
        evaded.chain([deciding]).min_by_key(|clause| clause.leniency()).unwrap_or(deciding)
    }

    /// Returns the clause that decides on the stream as a whole: the first that allows anything.
    #[must_use]
    pub fn for_stream(&self) -> &Clause {
        self.pick(&|clauses| clauses.iter().position(|clause| clause.allows))
    }

    /// Lists the clauses that are tried for a request before one matches, in each joined permit.
    #[must_use]
    pub fn passed_over(&self, ask: &Ask<'_>) -> Vec<&Clause> {
        self.before(&self.views(ask))
    }

    fn before(&self, views: &[View<'_>]) -> Vec<&Clause> {
        if let Some((_, left, right)) = self.parts.as_deref() {
            return [left.before(views), right.before(views)].concat();
        }
        let last = views.iter().filter_map(|view| view.first_match(&self.clauses)).max();
        self.clauses[..last.unwrap_or(0)].iter().collect()
    }

    /// Joins the clauses that `choose` finds in each list. The last one stands in for `None`.
    fn pick(&self, choose: &dyn Fn(&[Clause]) -> Option<usize>) -> &Clause {
        let Some((join, left, right)) = self.parts.as_deref() else {
            return &self.clauses[choose(&self.clauses).unwrap_or(self.clauses.len() - 1)];
        };
        let left = left.pick(choose);
        let right = right.pick(choose);
        let is_right = match join {
            Join::Both => right.leniency() < left.leniency(),
            Join::Either => right.leniency() > left.leniency(),
        };
        if is_right { right } else { left }
    }

    /// Returns whether everything is allowed, so that bytes may pass unread. A rate may still apply.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.clauses.iter().all(|clause| clause.allows && clause.filter.is_empty())
    }

    /// Returns whether everything is allowed, at any rate.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.is_open() && self.clauses.iter().all(|clause| clause.rate.is_none())
    }

    /// Returns whether any clause depends on tools, so that MCP messages have to be read.
    #[must_use]
    pub fn names_tools(&self) -> bool {
        self.clauses.iter().any(|clause| !clause.filter.tools.is_empty())
    }

    /// Returns whether any clause depends on methods or paths.
    #[must_use]
    pub fn names_http(&self) -> bool {
        self.clauses.iter().any(|c| !c.filter.methods.is_empty() || !c.filter.paths.is_empty())
    }

    /// Returns the clause that forbids bytes to pass unread, because it cannot be applied to them.
    #[must_use]
    pub fn against_bytes(&self) -> Option<&Clause> {
        self.clauses.iter().find(|clause| !clause.filter.is_empty())
    }
}

impl Clause {
    /// Creates a clause that applies to every request, without a rate.
    #[must_use]
    pub fn new(allows: bool, rule: &str) -> Self {
        Self { allows, filter: Filter::default(), rate: None, rule: rule.to_owned() }
    }

    /// Orders clauses by whether they allow, and then by their calls in an hour.
    pub(crate) fn leniency(&self) -> (bool, u64) {
        let hourly = |rate: CallRate| u64::from(rate.calls) * 3_600 / rate.per.as_secs().max(1);
        (self.allows, self.rate.map_or(u64::MAX, hourly))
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
