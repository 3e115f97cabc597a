//! What a caller's permit lets it see of an MCP server.

use homing_mcp::rules::View;
use homing_mcp::work::TaskOwner;
use homing_streams::calls::CallSource;
use homing_types::permit::{Ask, McpAsk, Permit};

use crate::exposure::task_owners::CallerTasks;

/// A caller's view of one endpoint.
pub(super) struct PermitView<'a> {
    pub(super) source: &'a CallSource,
    /// The tasks that a web server has given the caller, also before a restart.
    pub(super) tasks: Option<&'a CallerTasks>,
    pub(super) permit: &'a Permit,
    /// `None` on stdio.
    pub(super) path: Option<&'a str>,
}

impl PermitView<'_> {
    /// Returns the tool whose call by this caller has returned a task.
    pub(super) fn tool_of(&self, task: &str) -> Option<String> {
        match self.source.task_owner(task) {
            TaskOwner::Caller { tool } => tool,
            TaskOwner::Another | TaskOwner::Unknown => self.tasks?.tool_of(task),
        }
    }

    /// Returns whether one of the caller's tool calls has returned a task.
    pub(super) fn has_task(&self) -> bool {
        self.source.has_task() || self.tasks.is_some_and(CallerTasks::has_task)
    }

    /// Returns whether another permit shows other tools, whichever ones the server has.
    pub(super) fn differs_from(&self, permit: &Permit) -> bool {
        let other = PermitView { permit, ..*self };
        let clauses = self.permit.clauses().iter().chain(permit.clauses());
        // Read as a name, `read_*` stands for the tools that no narrower pattern matches.
        let patterns = clauses.flat_map(|clause| &clause.filter.tools).map(String::as_str);
        patterns.chain(["*"]).any(|name| self.shows_tool(name) != other.shows_tool(name))
    }

    fn allows(&self, mcp: McpAsk<'_>) -> bool {
        let http = self.path.map(|path| ("POST", path));
        self.permit.decide(&Ask { http, mcp: Some(mcp) }).allows
    }
}

impl View for PermitView<'_> {
    fn shows_tool(&self, name: &str) -> bool {
        self.allows(McpAsk::Tool(name))
    }

    fn shows_rest(&self) -> bool {
        self.allows(McpAsk::Other)
    }

    fn shows_task(&self, id: &str) -> bool {
        self.tool_of(id).is_some_and(|tool| self.shows_tool(&tool))
    }
}
