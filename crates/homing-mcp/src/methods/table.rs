//! The rows of the table of methods.

use super::Access::{List, Other, OwnTask, Session, Tool};
use super::Effect::{Asks, Continues, Ends, Listens, Opens, Reads, Sets, Starts, Tells};
use super::Subject::Unnamed;
use super::Tie::{Free, Question, Request, Task};
use super::{Access, Effect, Method, Protocol, Subject, Tie};

/// Every method. The search is linear, so the most frequent one comes first.
pub const METHODS: &[Method] = &[
    mcp("tools/call", Starts, Question, Tool, Subject::Tool),
    mcp("prompts/get", Starts, Question, Other, Subject::Prompt),
    mcp("resources/read", Starts, Question, Other, Subject::Resource),
    mcp("initialize", Opens, Free, Session, Unnamed),
    mcp("notifications/initialized", Opens, Free, Session, Unnamed),
    mcp("server/discover", Reads, Free, Session, Unnamed),
    mcp("ping", Reads, Free, Session, Unnamed),
    mcp("tools/list", Reads, Free, Session, Unnamed),
    mcp("prompts/list", Reads, Free, List("prompts"), Unnamed),
    mcp("resources/list", Reads, Free, List("resources"), Unnamed),
    mcp("resources/templates/list", Reads, Free, List("resourceTemplates"), Unnamed),
    mcp("completion/complete", Reads, Free, Other, Unnamed),
    mcp("logging/setLevel", Sets, Free, Session, Unnamed),
    mcp("resources/subscribe", Sets, Free, Other, Unnamed),
    mcp("resources/unsubscribe", Sets, Free, Other, Unnamed),
    mcp("subscriptions/listen", Listens, Free, Session, Unnamed),
    mcp("tasks/get", Continues, Task, OwnTask, Subject::Task),
    mcp("tasks/update", Continues, Task, OwnTask, Subject::Task),
    mcp("tasks/result", Continues, Task, OwnTask, Subject::Task),
    mcp("tasks/cancel", Ends, Task, OwnTask, Subject::Task),
    mcp("tasks/list", Reads, Free, OwnTask, Unnamed),
    mcp("notifications/cancelled", Ends, Request, Session, Unnamed),
    mcp("notifications/progress", Continues, Request, Session, Unnamed),
    mcp("notifications/tasks", Tells, Task, Session, Unnamed),
    mcp("notifications/tasks/status", Tells, Task, Session, Unnamed),
    mcp("notifications/message", Tells, Free, Session, Unnamed),
    mcp("notifications/elicitation/complete", Tells, Free, Session, Unnamed),
    mcp("notifications/subscriptions/acknowledged", Tells, Free, Session, Unnamed),
    mcp("notifications/tools/list_changed", Tells, Free, Session, Unnamed),
    mcp("notifications/prompts/list_changed", Tells, Free, Session, Unnamed),
    mcp("notifications/resources/list_changed", Tells, Free, Session, Unnamed),
    mcp("notifications/resources/updated", Tells, Free, Session, Unnamed),
    mcp("notifications/roots/list_changed", Tells, Free, Session, Unnamed),
    mcp("elicitation/create", Asks, Free, Other, Unnamed),
    mcp("sampling/createMessage", Asks, Free, Other, Unnamed),
    mcp("roots/list", Asks, Free, Other, Unnamed),
    a2a("SendMessage", Starts, Task, Subject::Task),
    a2a("SendStreamingMessage", Starts, Task, Subject::Task),
    a2a("GetTask", Continues, Task, Subject::Task),
    a2a("SubscribeToTask", Continues, Task, Subject::Task),
    a2a("CancelTask", Ends, Task, Subject::Task),
    a2a("ListTasks", Reads, Task, Subject::Task),
    a2a("CreateTaskPushNotificationConfig", Continues, Task, Subject::Task),
    a2a("GetTaskPushNotificationConfig", Continues, Task, Subject::Task),
    a2a("ListTaskPushNotificationConfigs", Continues, Task, Subject::Task),
    a2a("DeleteTaskPushNotificationConfig", Continues, Task, Subject::Task),
    a2a("GetExtendedAgentCard", Reads, Free, Unnamed),
    // Before A2A 1.0.
    a2a("message/send", Starts, Task, Subject::Task),
    a2a("message/stream", Starts, Task, Subject::Task),
    a2a("tasks/get", Continues, Task, Subject::Task),
    a2a("tasks/resubscribe", Continues, Task, Subject::Task),
    a2a("tasks/cancel", Ends, Task, Subject::Task),
    a2a("tasks/pushNotificationConfig/set", Continues, Task, Subject::Task),
    a2a("tasks/pushNotificationConfig/get", Continues, Task, Subject::Task),
    a2a("tasks/pushNotificationConfig/list", Continues, Task, Subject::Task),
    a2a("tasks/pushNotificationConfig/delete", Continues, Task, Subject::Task),
    a2a("agent/getAuthenticatedExtendedCard", Reads, Free, Unnamed),
];

const fn mcp(
    name: &'static str,
    effect: Effect,
    tie: Tie,
    access: Access,
    subject: Subject,
) -> Method {
    Method { name, protocol: Protocol::Mcp, effect, tie, access, subject }
}

const fn a2a(name: &'static str, effect: Effect, tie: Tie, subject: Subject) -> Method {
    Method { name, protocol: Protocol::A2a, effect, tie, access: Other, subject }
}
