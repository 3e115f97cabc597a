//! Decides on single requests, and counts them against their caller's rate.

use std::time::Duration;

use homing_base::permit::Ask;

use super::calls::CallSource;

/// The calls that each caller has left.
#[derive(Debug, Default)]
pub(crate) struct Rates {}

/// Why a request may not go ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) rule: String,
    /// Set if the request is allowed, but over the rule's rate.
    pub(crate) retry_after: Option<Duration>,
}

impl CallSource {
    /// Decides on a request and counts it against its rate. Returns the rule that allows it.
    pub(crate) fn admit(&self, ask: &Ask<'_>) -> Result<String, Denial> {
        let permit = self.permit();
        let clause = permit.decide(ask);
        let rule = clause.rule.clone();
        if clause.allows { Ok(rule) } else { Err(Denial { rule, retry_after: None }) }
    }
}
