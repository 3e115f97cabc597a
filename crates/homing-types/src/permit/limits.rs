//! The limits that a rule or grant places on calls: their checks, text and encodings.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CallRate, Clause, Filter, Permit, is_tool, listed_path, plain_path};
use crate::Service;

/// The most tools, methods or paths in one filter.
const ENTRIES_MAX: usize = 64;
/// The size limit of a tool's name or a path. MCP advises at most 128 characters for a name.
const ENTRY_BYTES_MAX: usize = 256;

/// Which requests a caller may make to a service, and how often. The default sets no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CallLimits {
    /// The requests.
    #[n(0)]
    pub filter: Filter,
    /// How often the caller may make them.
    #[n(1)]
    pub rate: Option<CallRate>,
}

/// The limits of a grant, for each service that has any.
pub type GrantLimits = BTreeMap<Service, CallLimits>;

impl CallLimits {
    /// Combines a filter and a rate.
    #[must_use]
    pub fn new(filter: Filter, rate: Option<CallRate>) -> Self {
        Self { filter, rate }
    }

    /// Returns whether it limits nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.filter.is_empty() && self.rate.is_none()
    }

    /// Returns whether `other` allows every call that these limits allow.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        let pace = |rate| Clause { rate, ..Clause::new(true, "") }.leniency();
        other.filter.includes(&self.filter) && pace(self.rate) <= pace(other.rate)
    }

    /// Returns a permit that allows these calls and denies all others, in the name of `rule`.
    #[must_use]
    pub fn permit(&self, rule: &str) -> Permit {
        let (filter, rate) = (self.filter.clone(), self.rate);
        Permit::new(vec![Clause { filter, rate, ..Clause::new(true, rule) }], rule)
    }
}

impl Service {
    /// Returns whether calls to it can be limited. The built-in services have no requests that a
    /// filter could select.
    #[must_use]
    pub fn takes_limits(&self) -> bool {
        let name = self.as_str();
        let is_console = name == Self::CONSOLE || name.starts_with("console-");
        !(self.is_reserved() || is_console || name == Self::PING)
    }

    /// Explains why calls to it cannot be limited, unless they can.
    #[must_use]
    pub fn limits_fault(&self) -> Option<String> {
        (!self.takes_limits()).then(|| {
            format!("{self} is built in, so tools, methods, paths and rates do not apply to it")
        })
    }
}

impl Filter {
    /// Explains the first entry that could never match.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let is_pattern = |tool: &str| !tool.trim_suffix('*').contains(['*', ',']);
        let is_method = |name: &str| name.bytes().all(|b| b.is_ascii_alphabetic() || b == b'-');
        let is_path = |entry: &str| {
            let (path, _) = listed_path(entry);
            !path.contains(['*', '?', '#']) && plain_path(path).is_some_and(|plain| plain == path)
        };
        let tool = "write its name, or its start and a *, as in read_*";
        let path = "write a plain prefix without wildcards, escapes or a query, such as /api/, or \
                    =/api for only that path";
        list_fault("tool", &self.tools, is_pattern, tool)
            .or_else(|| list_fault("method", &self.methods, is_method, "write one such as GET"))
            .or_else(|| list_fault("path", &self.paths, is_path, path))
    }

    /// Returns whether one of its paths is exact.
    #[must_use]
    pub fn has_exact_path(&self) -> bool {
        self.paths.iter().any(|entry| listed_path(entry).1)
    }

    /// Returns whether it selects every request that `other` does.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let covers = |own: &[String], others: &[String], has: fn(&str, &str) -> bool| {
            let is_covered = |entry: &String| own.iter().any(|wide| has(wide, entry));
            own.is_empty() || (!others.is_empty() && others.iter().all(is_covered))
        };
        let is_under = |prefix: &str, path: &str| {
            let rest = listed_path(path).0.strip_prefix(prefix.trim_end_matches('/'));
            prefix == path || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        covers(&self.tools, &other.tools, is_tool)
            && covers(&self.methods, &other.methods, str::eq_ignore_ascii_case)
            && covers(&self.paths, &other.paths, is_under)
    }
}

fn list_fault(
    what: &str,
    entries: &[String],
    is_valid: fn(&str) -> bool,
    advice: &str,
) -> Option<String> {
    if entries.len() > ENTRIES_MAX {
        return Some(format!("it has {} {what}s, and the limit is {ENTRIES_MAX}", entries.len()));
    }
    let is_word = |entry: &str| {
        (1..=ENTRY_BYTES_MAX).contains(&entry.len())
            && !entry.contains(|c: char| c.is_control() || c.is_whitespace())
    };
    let wrong = entries.iter().find(|entry| !is_word(entry) || !is_valid(entry))?;
    Some(format!("{wrong:?} is not a {what}; {advice}"))
}

/// Prints, for example, `tools search, read_*; at most 10/s`.
impl fmt::Display for CallLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Filter { tools, methods, paths } = &self.filter;
        let lists = [("tools", tools), ("methods", methods), ("paths", paths)];
        let given = lists.into_iter().filter(|(_, list)| !list.is_empty());
        let parts = given.map(|(what, list)| format!("{what} {}", list.join(", ")));
        let rate = self.rate.map(|rate| format!("at most {rate}"));
        f.write_str(&parts.chain(rate).collect::<Vec<_>>().join("; "))
    }
}

/// Describes a grant's limits on one line, as in `mcp (tools search), web (at most 10/s)`.
#[must_use]
pub fn describe_limits(limits: &GrantLimits) -> String {
    let parts = limits.iter().map(|(service, limits)| format!("{service} ({limits})"));
    parts.collect::<Vec<_>>().join(", ")
}

impl<C> Encode<C> for CallRate {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.str(&self.to_string())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for CallRate {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        decoder.str()?.parse().map_err(decode::Error::message)
    }
}

impl Serialize for CallRate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CallRate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
