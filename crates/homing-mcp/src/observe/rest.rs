//! Reads the requests of A2A's REST binding, whose method and task are in the URL.

use hyper::HeaderMap;
use percent_encoding::percent_decode_str;

use super::{Handle, Seen, TEXT_BYTES_MAX};

const PUSH_CONFIGS: &str = "/pushNotificationConfigs";

impl Seen {
    /// Returns the call that a request in A2A's REST binding makes, named as in JSON-RPC.
    ///
    /// Many web services have `GET /tasks/ID`, so that counts only with the `A2A-Version` header.
    pub fn of_rest(method: &str, path: &str, headers: &HeaderMap) -> Option<Self> {
        let (before, config) = path.rsplit_once(PUSH_CONFIGS).unzip();
        let (parent, last) = before.unwrap_or(path).rsplit_once('/')?;
        let is_task = parent.ends_with("/tasks");
        if !is_task && !last.starts_with("message") {
            return None;
        }
        let name = match (method, decoded(last).rsplit_once(':'), config) {
            ("POST", Some(("message", "send")), None) => "SendMessage",
            ("POST", Some(("message", "stream")), None) => "SendStreamingMessage",
            _ if !is_task => return None,
            ("POST", _, Some("")) => "CreateTaskPushNotificationConfig",
            ("GET", _, Some("")) => "ListTaskPushNotificationConfigs",
            ("GET", _, Some(_)) => "GetTaskPushNotificationConfig",
            ("DELETE", _, Some(_)) => "DeleteTaskPushNotificationConfig",
            ("POST", Some((_, "cancel")), _) => "CancelTask",
            (_, Some((_, "subscribe")), _) => "SubscribeToTask",
            ("GET", ..) if headers.contains_key("a2a-version") => "GetTask",
            _ => return None,
        };
        let task = task_in(path).filter(|_| !name.starts_with("Send"));
        Some(Self { method: Some(name.to_owned()), task, ..Self::default() })
    }
}

impl Handle {
    /// Lists the task and context that a URL would name if its service spoke A2A.
    pub fn in_url(path: &str, query: Option<&str>) -> impl Iterator<Item = Self> + use<> {
        let mut pairs = query.unwrap_or_default().split('&').filter_map(|it| it.split_once('='));
        let context = pairs.find(|(key, _)| matches!(*key, "contextId" | "context_id"));
        let context = context.map(|(_, id)| Self::Context(decoded(id)));
        task_in(path).map(Self::Task).into_iter().chain(context)
    }
}

fn task_in(path: &str) -> Option<String> {
    let segment = decoded(path.rsplit_once("/tasks/")?.1.split('/').next()?);
    let task = segment.strip_suffix(":cancel").or(segment.strip_suffix(":subscribe"));
    Some(task.unwrap_or(&segment).chars().take(TEXT_BYTES_MAX).collect())
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
