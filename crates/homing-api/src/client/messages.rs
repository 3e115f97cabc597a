//! Client methods for messages and topics; see [`super`] for their errors.

use homing_base::{MessageId, Topic};

use super::{Client, EventStream, with_query};
use crate::agent::Done;
use crate::error::ApiError;
use crate::exact_json::WithExactJson;
use crate::messages::{
    AckRequest, ExactInboxList, InboxList, KeepRequest, MessageRef, OutboxList, OutboxMessage,
    PublishRequest, Published, SendRequest, Sent, TopicList,
};
use crate::operations as op;

impl Client {
    /// Sends a message to a trusted peer.
    pub async fn send_message(&self, request: &SendRequest) -> Result<Sent, ApiError> {
        self.post(op::MESSAGES, request).await
    }

    /// Sends a message whose JSON body keeps its numbers exact.
    pub async fn send_exact(&self, request: &WithExactJson<SendRequest>) -> Result<Sent, ApiError> {
        self.post(op::MESSAGES, request).await
    }

    /// Lists undelivered messages.
    pub async fn outbox(&self) -> Result<OutboxList, ApiError> {
        self.fetch(op::OUTBOX).await
    }

    /// Returns a message's delivery state; the last 256 messages that left the outbox are
    /// remembered.
    pub async fn outbox_message(&self, id: MessageId) -> Result<OutboxMessage, ApiError> {
        self.fetch(&op::OUTBOX_ONE.replace("{id}", &id.to_string())).await
    }

    /// Cancels an undelivered message.
    pub async fn cancel_message(&self, id: MessageId) -> Result<Done, ApiError> {
        let path = op::OUTBOX_CANCEL.replace("{id}", &id.to_string());
        self.post(&path, &serde_json::json!({})).await
    }

    /// Lists unacknowledged messages.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        self.exact_inbox(from).await.map(Into::into)
    }

    /// Lists unacknowledged messages without rounding the numbers in their JSON bodies.
    pub async fn exact_inbox(&self, from: Option<&str>) -> Result<ExactInboxList, ApiError> {
        self.fetch(&with_query(op::INBOX, &[("from", from)])).await
    }

    /// Streams the messages in the inbox, followed by new ones.
    pub async fn follow_inbox(&self, from: Option<&str>) -> Result<EventStream, ApiError> {
        self.stream_events(&with_query(op::INBOX_EVENTS, &[("from", from)]), None).await
    }

    /// Acknowledges messages, which removes them from the inbox.
    pub async fn acknowledge(&self, messages: Vec<MessageRef>) -> Result<Done, ApiError> {
        self.post(op::INBOX_ACK, &AckRequest { messages }).await
    }

    /// Subscribes to a topic until the stream is dropped.
    pub async fn follow_topic(
        &self,
        topic: &Topic,
        from: Option<&str>,
    ) -> Result<EventStream, ApiError> {
        let query = [("topic", Some(topic.as_str())), ("from", from)];
        self.stream_events(&with_query(op::TOPIC_EVENTS, &query), None).await
    }

    /// Publishes an event to a topic's subscribers.
    pub async fn publish(&self, topic: Topic, text: String) -> Result<Published, ApiError> {
        self.post(op::TOPIC_PUBLISH, &PublishRequest { topic, text }).await
    }

    /// Adds or removes a durable subscription, which also covers time spent offline.
    pub async fn keep_topic(&self, topic: Topic, keep: bool) -> Result<Done, ApiError> {
        self.post(op::TOPIC_KEEP, &KeepRequest { topic, keep }).await
    }

    /// Lists this agent's subscriptions and subscribers.
    pub async fn topics(&self) -> Result<TopicList, ApiError> {
        self.fetch(op::TOPICS).await
    }
}
