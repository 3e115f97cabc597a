//! Records what a client has told its server, so that a new session can be told the same.

use crate::methods::Effect;
use crate::observe::Seen;

/// The text that is kept for one session: a handshake and about 2,000 subscriptions.
const BYTES_MAX: usize = 256 * 1_024;
const UNSUBSCRIBE: &str = "resources/unsubscribe";
const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";

/// A request that changes nothing, and shows whether a server still has a session.
pub const PING: &str = r#"{"jsonrpc":"2.0","id":"homing-ping","method":"ping"}"#;

/// The messages that open a session and restore its settings.
#[derive(Clone, Debug, Default)]
pub struct Handshake {
    steps: Vec<Step>,
    has_overflowed: bool,
}

/// One message of a [`Handshake`].
#[derive(Clone, Debug)]
pub struct Step {
    /// The message as the client wrote it.
    pub text: String,
    /// Its ID as JSON text, if it is a request. The next step must wait for its response.
    pub id: Option<String>,
    /// Whether the move fails if it is refused. The first server may have refused a setting too.
    pub is_required: bool,
    /// The resource or method whose later message replaces this one.
    subject: Option<String>,
}

impl Handshake {
    /// Returns whether a client's message belongs in a handshake.
    pub fn wants(seen: &Seen) -> bool {
        matches!(seen.effect(), Effect::Opens | Effect::Sets)
    }

    /// Returns whether a client's message is the first of a session.
    pub fn begins(seen: &Seen) -> bool {
        seen.effect() == Effect::Opens && seen.id.is_some()
    }

    /// Records a client's message, if a new session needs it.
    pub fn note(&mut self, seen: &Seen, text: &str) {
        if Self::begins(seen) {
            *self = Self::default();
        } else if !Self::wants(seen) || self.steps.is_empty() {
            return;
        }
        let subject = seen.resource.clone().or_else(|| seen.method.clone());
        self.steps.retain(|step| step.subject != subject);
        if seen.method.as_deref() == Some(UNSUBSCRIBE) {
            return;
        }
        if self.bytes() + text.len() > BYTES_MAX {
            self.has_overflowed = true;
        } else {
            let is_required = seen.effect() == Effect::Opens;
            self.steps.push(Step {
                text: text.to_owned(),
                id: seen.id.clone(),
                is_required,
                subject,
            });
        }
    }

    /// Lists the messages in the order in which they must be sent.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Returns whether the steps would give a new session all that the old one had.
    pub fn is_replayable(&self) -> bool {
        !self.steps.is_empty() && !self.has_overflowed
    }

    fn bytes(&self) -> usize {
        self.steps.iter().map(|step| step.text.len()).sum()
    }
}

/// Returns whether a server's message confirms a subscription, which its client expects only once.
pub fn is_acknowledgement(seen: &Seen) -> bool {
    seen.method.as_deref() == Some(ACKNOWLEDGED)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::observe::{Framing, Observer};

    fn note(handshake: &mut Handshake, id: usize, method: &str, uri: &str) {
        let text = json!({ "id": id, "method": method, "params": { "uri": uri } }).to_string();
        Observer::new(Framing::Json).push(text.as_bytes(), |seen| handshake.note(&seen, &text));
    }

    #[test]
    fn only_the_settings_that_still_hold_are_replayed() {
        let mut handshake = Handshake::default();
        let messages = [
            ("initialize", ""),
            ("logging/setLevel", ""),
            ("resources/subscribe", "a"),
            ("resources/subscribe", "b"),
            ("tools/call", ""),
            ("resources/unsubscribe", "a"),
            ("logging/setLevel", ""),
        ];
        for (id, (method, uri)) in messages.into_iter().enumerate() {
            note(&mut handshake, id, method, uri);
        }
        let ids: Vec<_> = handshake.steps().iter().filter_map(|step| step.id.clone()).collect();
        assert_eq!(ids, ["0", "3", "6"]);
        assert!(handshake.is_replayable());

        note(&mut handshake, 7, "resources/subscribe", &"c".repeat(BYTES_MAX));
        assert!(!handshake.is_replayable());
    }
}
