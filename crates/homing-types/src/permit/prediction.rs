//! What a serving agent does with a request that a user has described.

use super::{Ask, Backend, Clause, ExampleRequest, Permit};

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prediction<'a> {
    /// Whether it reaches the program, unless a rate is used up.
    pub allowed: bool,
    /// The clause that decides.
    pub clause: &'a Clause,
    /// The clause whose rate it counts against.
    pub meter: &'a Clause,
    /// Whether it is refused because `clause` cannot be applied to raw bytes.
    pub is_unreadable: bool,
}

impl Permit {
    /// Predicts what becomes of a request, or without one, whether any gets through. A tool alone
    /// is called as `homing mcp connect` calls it.
    #[must_use]
    pub fn predict(&self, example: Option<&ExampleRequest>) -> Prediction<'_> {
        let mut ask = example.map(ExampleRequest::ask);
        let is_unread = match (&self.backend, &mut ask) {
            (Some(Backend::Bytes), _) => true,
            // Only a rule for tools says that a command's bytes are MCP.
            (Some(Backend::Stdio), Some(Ask { http: None, .. })) => !self.names_tools(),
            (Some(Backend::Web { .. }), Some(ask)) => {
                ask.http.get_or_insert(("POST", "/"));
                false
            }
            _ => false,
        };
        if is_unread && let Some(clause) = self.against_bytes() {
            return Prediction { allowed: false, is_unreadable: true, ..Prediction::of(clause) };
        }
        match ask.map(|ask| self.as_judged(ask)) {
            Some(ask) => {
                Prediction { meter: self.meter(&ask), ..Prediction::of(self.decide(&ask)) }
            }
            None => Prediction::of(self.for_stream()),
        }
    }
}

impl<'a> Prediction<'a> {
    fn of(clause: &'a Clause) -> Self {
        Self { allowed: clause.allows, clause, meter: clause, is_unreadable: false }
    }
}
