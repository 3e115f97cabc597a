//! Reads a server's lists and calls its tools, in a session.

use std::sync::atomic::Ordering;

use homing_api::tools::{ToolCall, ToolProgress};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_mcp::message::{Message, Part};
use homing_mcp::wire::{CALL_TOOL, LIST_TOOLS, METHOD_NOT_FOUND};
use hyper::HeaderMap;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::limits::PAGES_MAX;
use super::session::{Failure, News, OnProgress, RawObject, Session, raw};
use crate::limits::{LIST_BYTES_MAX, QUESTION_ROUNDS_MAX};

impl Session {
    pub(crate) async fn list_tools(&self) -> Result<Vec<Value>, Failure> {
        self.list(LIST_TOOLS, "tools").await
    }

    /// Returns the items under `key` from all pages of a list. A server without the method has none.
    pub(crate) async fn list(&self, method: &str, key: &str) -> Result<Vec<Value>, Failure> {
        let link = &self.board.link;
        let mut items = Vec::new();
        let mut params = RawObject::new();
        let mut bytes = 0;

        // Both pages and bytes are limited, because a server could hand out cursors for ever.
        for _ in 0..PAGES_MAX {
            let response = match self.ask(method, params.clone()).await {
                Err(Failure::Refused(METHOD_NOT_FOUND, _)) => return Ok(items),
                outcome => outcome?.0,
            };

            bytes += response.line.len();
            if bytes > LIST_BYTES_MAX {
                break;
            }

            let mut page = response.to_value()["result"].take();
            let Some(Value::Array(listed)) = page.get_mut(key) else {
                let why = format!("its list of {key} is malformed");
                return Err(link.failure(&Value::Null, &why).into());
            };
            items.append(listed);

            // Servers from before MCP 2026-07-28 end a list with an empty cursor.
            match page["nextCursor"].as_str().filter(|it| self.is_stateless || !it.is_empty()) {
                Some(cursor) => params.insert("cursor".to_owned(), raw(&cursor)),
                None => return Ok(items),
            };
        }

        let message = format!("the list of {key} of {} is too long", link.name());
        Err(ApiError::new(Code::LimitReached, message).hint(self.own_entry_hint()).into())
    }

    pub(crate) async fn call_tool(
        &self,
        call: &ToolCall,
        on_progress: OnProgress<'_>,
    ) -> Result<(Box<RawValue>, HeaderMap), Failure> {
        let mut meta = call.meta.clone().unwrap_or_default();
        meta.insert("progressToken".into(), self.next_id.load(Ordering::Relaxed).into());
        let mut params = RawObject::from([
            ("name".into(), raw(&call.tool)),
            ("arguments".into(), call.arguments.clone().unwrap_or_else(|| raw(&Map::new()))),
            ("_meta".into(), raw(&meta)),
        ]);

        let on_news = |news: News| match news {
            News::Notification(message) if message.has(Part::Progress) => {
                progress(&message).into_iter().for_each(on_progress);
            }
            news => self.board.tell_owner(news),
        };
        let name_tool = |mut failure: Failure| {
            if let Failure::Refused(_, error) | Failure::Other(error) = &mut failure
                && error.code == Code::PolicyDenied
            {
                error.hint = Some(self.board.link.denial_hint(Some(call.tool.as_str())));
            }
            failure
        };

        for _ in 0..QUESTION_ROUNDS_MAX {
            let (response, headers) =
                self.exchange(CALL_TOOL, &params, &on_news).await.map_err(name_tool)?;
            let result = self.result(&response).map_err(name_tool)?;
            let mut members: RawObject = serde_json::from_str(result.get()).unwrap_or_default();
            if members.get("resultType").is_none_or(|it| it.get() == r#""complete""#) {
                return Ok((result, headers));
            }

            // Without a question, the server only asks to be called again with its state.
            let questions = members.get("inputRequests").map(|it| serde_json::from_str(it.get()));
            let asks =
                questions.is_some_and(|it: Result<RawObject, _>| it.is_ok_and(|it| !it.is_empty()));
            if asks {
                break;
            }
            let Some(state) = members.remove("requestState") else { break };
            params.insert("requestState".into(), state);
        }

        let why = "the tool needs a client that can answer its questions";
        Err(self.board.link.failure(&Value::Null, why).hint(self.own_entry_hint()).into())
    }

    fn own_entry_hint(&self) -> String {
        format!("give it an entry of its own: {HOMING} mcp install {}", self.board.link.name())
    }
}

fn progress(notification: &Message) -> Option<ToolProgress> {
    let mut params = notification.to_value().get_mut("params")?.take();
    params.as_object_mut()?.insert("schema".into(), json!(Schema::<ToolProgress>::new()));
    serde_json::from_value(params).ok()
}
