//! Knows where A2A's gRPC binding has its IDs, after `a2a.proto` of versions 0.3 and 1.0.

use super::protobuf::{fields, first, put_bytes, put_number, text};
use super::screen::{CONTEXT, Caller, Role, Screen, TASK, Unreadable};

/// A byte of flags and the length, which precede each message.
pub(super) const PREFIX_BYTES: usize = 5;

/// What a field of a request holds.
enum Shape {
    Text(Role),
    Message(&'static [(u64, Shape)]),
}

const TASK_ID: Shape = Shape::Text(TASK);
const CONTEXT_ID: Shape = Shape::Text(CONTEXT);
const NAME: Shape = Shape::Text(Role::Name);
const CURSOR: Shape = Shape::Text(Role::Cursor);
const MESSAGE: Shape = Shape::Message(&[(2, CONTEXT_ID), (3, TASK_ID), (8, TASK_ID)]);
const CONFIGURATION: Shape = Shape::Message(&[(2, Shape::Message(&[(3, TASK_ID)]))]);
const OLD_PUSH_CONFIG: Shape = Shape::Message(&[(1, NAME)]);

/// Returns whether a path is that of a method of A2A in gRPC.
pub fn is_a2a_grpc(path: &str) -> bool {
    path.contains("a2a.v1.A2AService/")
}

fn shape_of(is_current: bool, method: &str) -> &'static [(u64, Shape)] {
    match (is_current, method) {
        (true, "SendMessage" | "SendStreamingMessage") => &[(2, MESSAGE), (3, CONFIGURATION)],
        (true, "ListTasks") => &[(2, CONTEXT_ID), (5, CURSOR)],
        (true, "CreateTaskPushNotificationConfig") => &[(3, TASK_ID)],
        (true, "ListTaskPushNotificationConfigs") => &[(1, TASK_ID)],
        (true, _) => &[(2, TASK_ID)],
        (false, "SendMessage" | "SendStreamingMessage") => &[(1, MESSAGE)],
        (false, "CreateTaskPushNotificationConfig") => &[(1, NAME), (3, OLD_PUSH_CONFIG)],
        (false, _) => &[(1, NAME)],
    }
}

impl Screen<'_> {
    /// Screens the body of a call, which must be one uncompressed message.
    pub fn grpc(&mut self, path: &str, body: &[u8]) -> Result<Option<Vec<u8>>, Unreadable> {
        let (service, method) = path.rsplit_once('/').ok_or(Unreadable)?;
        self.on_method(method);
        if length(body) != Some(body.len()) || body[0] != 0 {
            return Err(Unreadable);
        }
        let shape = shape_of(service.ends_with("lf.a2a.v1.A2AService"), method);
        Ok(self.fields(&body[PREFIX_BYTES..], shape)?.as_deref().map(framed))
    }

    fn fields(
        &mut self,
        old: &[u8],
        shape: &[(u64, Shape)],
    ) -> Result<Option<Vec<u8>>, Unreadable> {
        let mut new = Vec::with_capacity(old.len());
        for field in fields(old)? {
            let content = match shape.iter().find(|(number, _)| *number == field.number) {
                Some((_, Shape::Text(role))) => {
                    self.text(*role, &String::from_utf8_lossy(field.content)).map(Vec::from)
                }
                Some((_, Shape::Message(inner))) => self.fields(field.content, inner)?,
                None => None,
            };
            match content {
                Some(content) => put_bytes(&mut new, field.number, &content),
                None => new.extend_from_slice(field.bytes),
            }
        }
        Ok((new != old).then_some(new))
    }
}

/// Returns the length, with its prefix, of the message that `bytes` begin with.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    Some(PREFIX_BYTES.saturating_add(u32::from_be_bytes(length) as usize))
}

/// Returns the task and context at the start of a `Task`, or else of a `StreamResponse`.
pub(super) fn announced(message: &[u8], is_task: bool) -> (Option<&str>, Option<&str>) {
    const PLAIN_MESSAGE: u64 = 2;
    let (kind, inner) = if is_task { (1, message) } else { first(message).unwrap_or_default() };
    (text(inner, if kind == PLAIN_MESSAGE { 3 } else { 1 }), text(inner, 2))
}

/// Returns a `ListTasksResponse` with only the caller's tasks, and with its prefix.
pub(super) fn narrowed(message: &[u8], caller: &dyn Caller) -> Result<Vec<u8>, Unreadable> {
    const TASKS: u64 = 1;
    const NEXT_PAGE_TOKEN: u64 = 2;
    const TOTAL_SIZE: u64 = 4;
    let mut page = Vec::new();
    let mut count = 0;
    for field in fields(message)? {
        match field.number {
            TASKS if text(field.content, 1).is_some_and(|id| caller.is_listed(id)) => {
                count += 1;
                page.extend_from_slice(field.bytes);
            }
            TASKS | TOTAL_SIZE => {}
            NEXT_PAGE_TOKEN if !field.content.is_empty() => {
                let sealed = caller.seal(&String::from_utf8_lossy(field.content));
                put_bytes(&mut page, NEXT_PAGE_TOKEN, sealed.as_bytes());
            }
            _ => page.extend_from_slice(field.bytes),
        }
    }
    put_number(&mut page, TOTAL_SIZE, count);
    Ok(framed(&page))
}

pub(super) fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}
