//! How many tools an assistant takes, as its entry's arguments or URL state it.

use homing_api::{ApiError, Code};

const SAME_PREFIX: &str = "same-prefix";

/// The limits of an assistant that is offered the tools of peers under their own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The tools in the list, including the entry's own.
    pub tools: usize,
    /// The characters of a name, without the prefix that the assistant adds.
    pub name_length: usize,
    /// Whether all names of one server begin alike. Entries of 0.4.0 lack this, and their users'
    /// rules name the tools as they were listed then.
    pub same_prefix: bool,
}

impl Capacity {
    /// The entry's own tools.
    pub const TOOLS_MIN: usize = 6;
    /// Room for a digest, and for parts of the server's name and of the tool's.
    pub const NAME_LENGTH_MIN: usize = 32;
    /// Models take 64 characters, and clients put `mcp__homing-tools__` in front.
    pub const NAME_LENGTH_DEFAULT: usize = 45;
    /// What MCP advises.
    const NAME_LENGTH_MAX: usize = 128;

    /// Checks the limits that a user has given.
    ///
    /// # Errors
    /// `usage` if one is out of range.
    pub fn new(
        tools: usize,
        name_length: Option<usize>,
        same_prefix: bool,
    ) -> Result<Self, ApiError> {
        if tools < Self::TOOLS_MIN {
            let message = format!("max-tools must be at least {}", Self::TOOLS_MIN);
            return Err(ApiError::new(Code::Usage, message).why("the entry's own tools count too"));
        }
        let name_length = name_length.unwrap_or(Self::NAME_LENGTH_DEFAULT);
        let (min, max) = (Self::NAME_LENGTH_MIN, Self::NAME_LENGTH_MAX);
        if !(min..=max).contains(&name_length) {
            let message = format!("max-name-length must be from {min} to {max}");
            return Err(ApiError::new(Code::Usage, message));
        }
        Ok(Self { tools, name_length, same_prefix })
    }

    /// Returns the options of `mcp connect`.
    #[must_use]
    pub fn args(self) -> Vec<String> {
        let numbers =
            self.options().flat_map(|(key, value)| [format!("--{key}"), value.to_string()]);
        numbers.chain(self.same_prefix.then(|| format!("--{SAME_PREFIX}"))).collect()
    }

    /// Returns the query of the entry's URL, without the question mark.
    #[must_use]
    pub fn query(self) -> String {
        let all = self.options().chain(self.same_prefix.then_some((SAME_PREFIX, 1)));
        all.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("&")
    }

    fn options(self) -> impl Iterator<Item = (&'static str, usize)> {
        let length = Some(self.name_length).filter(|it| *it != Self::NAME_LENGTH_DEFAULT);
        [("max-tools", self.tools)].into_iter().chain(length.map(|it| ("max-name-length", it)))
    }

    pub(super) fn of_query(query: &str) -> Result<Option<Self>, ApiError> {
        let number = |wanted: &str| {
            let given = url::form_urlencoded::parse(query.as_bytes()).find(|it| it.0 == wanted);
            let parsed = given.map(|(_, value)| value.parse::<usize>()).transpose();
            parsed.map_err(|_| ApiError::new(Code::Usage, format!("{wanted} must be a number")))
        };
        match (number("max-tools")?, number("max-name-length")?) {
            (Some(tools), length) => {
                Self::new(tools, length, number(SAME_PREFIX)? > Some(0)).map(Some)
            }
            (None, Some(_)) => Err(ApiError::new(Code::Usage, "max-name-length needs max-tools")),
            (None, None) => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_honoured_or_refused() {
        for length in [None, Some(40)] {
            let capacity = Capacity::new(100, length, length.is_some()).unwrap();
            assert_eq!(Capacity::of_query(&capacity.query()), Ok(Some(capacity)));
        }
        assert_eq!(Capacity::of_query(""), Ok(None));
        for query in ["max-tools=5", "max-tools=many", "max-name-length=40"] {
            assert!(Capacity::of_query(query).is_err(), "{query}");
        }
    }
}
