//! The request that `explain` or a policy test asks about, and what its host says of it.

use homing_api::explain::ExplainRequest;
use homing_api::{ApiError, Code};
use homing_expose::readiness::Ruling;
use homing_types::attestation::printable;
use homing_types::permit::{Backend, Clause, ExampleRequest, McpAsk, Permit};

/// What an agent that is neither end of a call has to add to an allowance.
pub(super) const EXPOSURE_UNKNOWN: &str =
    "how the service is exposed may still refuse it, which only the two can tell";

/// The tool call or HTTP request in question; with neither, the service as a whole.
#[derive(Clone)]
pub(super) struct Request(pub(super) Option<ExampleRequest>);

impl Request {
    pub(super) fn parse(request: &ExplainRequest) -> Result<Self, ApiError> {
        let ExplainRequest { tool, method, path, .. } = request;
        let example = ExampleRequest::new(tool.as_deref(), method.as_deref(), path.as_deref());
        example.map(Self).map_err(|problem| ApiError::new(Code::Usage, problem))
    }

    pub(super) fn example(&self) -> Option<&ExampleRequest> {
        self.0.as_ref()
    }

    pub(super) fn is_whole(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn tool(&self) -> Option<&str> {
        let McpAsk::Tool(tool) = self.example()?.ask().mcp? else { return None };
        Some(tool)
    }

    pub(super) fn http(&self) -> Option<(&str, &str)> {
        self.example()?.ask().http
    }

    /// Returns the clause that decides.
    pub(super) fn clause<'p>(&self, permit: &'p Permit) -> &'p Clause {
        permit.predict(self.example()).clause
    }

    /// Lists the clauses that may count the request against a rate, whether they have one or not.
    pub(super) fn meters<'p>(&self, permit: &'p Permit) -> Vec<&'p Clause> {
        if self.is_whole() && !permit.is_open() {
            return permit.clauses().iter().filter(|clause| clause.allows).collect();
        }
        vec![permit.predict(self.example()).meter]
    }

    /// Says where a tool was taken to be called, if no path was given and rules name some.
    pub(super) fn assumption(&self, permit: &Permit) -> Option<&'static str> {
        let is_assumed = self.tool().is_some() && self.http().is_none() && permit.names_http();
        is_assumed.then_some("that is on stdio or at /, so add --path for another endpoint")
    }

    /// Returns whether only the host can judge it, because a tool may be on stdio or at a URL.
    /// Of any other request, the host can only deny more than the caller's copy of the rules.
    pub(super) fn needs_host(&self, permit: &Permit) -> bool {
        let is_tool_denied = |backend| {
            let permit = permit.clone().at(Some(backend));
            let clause = self.clause(&permit);
            !clause.allows && !clause.filter.tools.is_empty()
        };
        let web = Backend::Web { base: String::new(), inherited: Vec::new() };
        self.tool().is_some()
            && self.http().is_none()
            && permit.names_http()
            && ![Backend::Stdio, web].into_iter().all(is_tool_denied)
    }
}

/// Words a host's ruling, to follow "it is".
pub(super) fn describe(ruling: &Ruling, host: &str) -> String {
    let rule = printable(&ruling.rule);
    if ruling.unreadable {
        return format!(
            "refused because {rule} cannot be applied to the raw bytes that {host} serves"
        );
    }
    let verb = if ruling.allowed { "allowed" } else { "denied" };
    format!("{verb} by {rule}, given what {host} exposes under this name")
}
