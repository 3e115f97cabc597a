//! The operations behind `send`, `outbox`, `recv` and `topic`.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::HEXLOWER;
use homing_api::agent::Done;
use homing_api::calls::CallKind;
use homing_api::documents::{InboxList, InboxMessage, SendRequest};
use homing_api::messages::{
    AckRequest, BodyKind, DeliveryState, KeepRequest, OutboxList, OutboxMessage, PublishRequest,
    Published, ReceivedFile, Sent, TopicList, TopicSubscription,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp};
use homing_content::message_state::{Follower, InboxFilter};
use homing_content::tag_messages::first_recipient;
use homing_control::agent::{blocking, expect_answer, peer_ref, tag_ref};
use homing_core::access::Relation;
use homing_core::io::{
    Draft, Incoming, MessageCommand, MessageKind, Obstacle, Outgoing, OutgoingState, PeerRef,
    Placement, Subscription,
};
use homing_core::messages::limits::{LIFETIME, LIFETIME_MAX};
use homing_core::messages::wire::file_offer;
use homing_core::writes::Subject;
use homing_core::{Agent, Answer, Command};
use homing_home::outgoing::Secrets;
use homing_types::{MessageId, NodeId, Topic};

use crate::node::Node;

/// The maximum number of messages per acknowledgement.
const ACK_MAX: usize = 1_024;

impl Node {
    /// Queues a message for a peer or for one member with a tag, and returns once it is on disk.
    pub async fn send_message(&self, request: SendRequest) -> Result<Sent, ApiError> {
        let SendRequest { peer, text, json, file, lifetime_ms } = request;
        // Some clients write `null` for the members that they do not use.
        let has_other_body = text.is_some() || file.is_some();
        let json = json.filter(|json| !(has_other_body && json.to_value().is_null()));

        let lifetime = lifetime_ms.map_or(LIFETIME, Duration::from_millis);
        if lifetime.is_zero() || lifetime > LIFETIME_MAX {
            let message = "the expiry must be greater than zero and at most 30 days";
            return Err(ApiError::new(Code::Usage, message));
        }

        let tag = tag_ref(&peer)?;
        if tag.is_none() {
            // A mistake in the name is reported before a large file is hashed.
            peer_ref(&peer)?;
        }

        let (kind, body, source) = match (text, json, file) {
            (Some(text), None, None) => {
                (MessageKind::Text, self.checked_body(text, Secrets::for_one_peer).await?, None)
            }
            (None, Some(json), None) => (
                MessageKind::Json,
                self.checked_body(json.to_string(), Secrets::for_one_peer).await?,
                None,
            ),
            (None, None, Some(path)) => {
                let secret_files = self.shared.exposures.secret_files.clone();
                let (offer, source) = homing_content::files::offer(&path, secret_files).await?;
                (MessageKind::File, offer, Some(source))
            }
            _ => {
                return Err(ApiError::new(Code::Usage, "a message needs text, JSON or a file")
                    .why("exactly one of them must be given"));
            }
        };

        // The recipient is chosen within the call, so that a failure to find one is recorded.
        let has_tag = tag.is_some();
        let sending = async {
            let reference = match &tag {
                Some(tag) => PeerRef::NodeId(first_recipient(&self.shared.dialer, tag).await?),
                None => peer_ref(&peer)?,
            };
            let draft = Draft { kind, body, source, lifetime, tag };
            match self.command(&peer, Command::Send { peer: reference.clone(), draft }).await {
                Err(error) if error.code == Code::LimitReached => {
                    Err(self.explain_full_outbox(error, reference).await)
                }
                outcome => outcome,
            }
        };
        let service = homing_types::Service::MESSAGE.parse().expect("a valid service name");
        let answer = self
            .shared
            .dialer
            .recording_failure(CallKind::Message, &peer, &service, sending)
            .await?;
        expect_answer!(Answer::Sent { peer, id } = answer);

        if has_tag {
            self.shared.message_state.sent_to_tag.notify_one();
        }
        Ok(Sent { schema: Schema::new(), id, to: self.summary(peer).await? })
    }

    /// Says how to make room. Events share a peer's queue, and its user may have forgotten them.
    async fn explain_full_outbox(&self, error: ApiError, to: PeerRef) -> ApiError {
        let now = self.now();
        let largest_topic = self.query(move |agent| {
            let peer = agent.resolve_locally(now, &to).ok()?;
            // Messages have no topic, so there is none to blame if they are the most.
            let mut counts = BTreeMap::<Option<&Topic>, usize>::new();
            for (message, _) in agent.outbox().filter(|(message, _)| message.to == peer) {
                *counts.entry(message.parcel.topic.as_ref()).or_default() += 1;
            }
            let (topic, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
            Some((peer, topic?.clone(), count))
        });

        let Ok(Some((peer, topic, count))) = largest_topic.await else {
            return error
                .why("earlier messages have not been delivered yet")
                .hint(format!("send it again later, or see what they wait for: {HOMING} outbox"));
        };
        error
            .why(format!(
                "events of the topic {topic} wait for that peer: {count}; ending its subscription \
                 frees their room once it is online"
            ))
            .hint(subscriber_hint(&topic, peer))
    }

    /// Returns the body of a message, unless it holds what is a secret to its `audience`.
    async fn checked_body(
        &self,
        text: String,
        audience: fn(Secrets) -> Secrets,
    ) -> Result<Vec<u8>, ApiError> {
        let files = self.shared.exposures.secret_files.clone();
        blocking(move || match audience(files.read()).in_bytes(text.as_bytes()) {
            Some(secret) => Err(secret.refusal("the message", "sent")),
            None => Ok(text.into_bytes()),
        })
        .await?
    }

    /// Lists the messages that wait, and those that were given up.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn outbox(&self) -> Result<OutboxList, ApiError> {
        let now = self.now();
        let held = move |agent: &Agent| -> Vec<_> {
            agent.outbox().map(|(m, state)| (m.clone(), state, agent.obstacle(now, m))).collect()
        };
        let held = self.query(held).await?;
        self.shared.agent.saved(Subject::Messages).await?;
        let mut messages = Vec::new();
        for (message, state, obstacle) in held {
            messages.push(self.outbox_entry(&message, state, obstacle).await?);
        }
        let given_up = |agent: &Agent| -> Vec<_> { agent.mail().failed().cloned().collect() };
        let mut failed = Vec::new();
        for message in self.query(given_up).await? {
            failed.push(self.outbox_entry(&message, OutgoingState::Waiting, None).await?);
        }
        Ok(OutboxList { schema: Schema::new(), messages, failed })
    }

    /// Returns the delivery state of a message.
    ///
    /// # Errors
    /// `not_found` if the message is neither queued nor among the recent outcomes.
    pub async fn outbox_message(&self, id: MessageId) -> Result<OutboxMessage, ApiError> {
        let now = self.now();
        let held = move |agent: &Agent| {
            let waiting =
                agent.outgoing(id).map(|(m, state)| (m.clone(), state, agent.obstacle(now, m)));
            let failed = || agent.mail().failed().find(|message| message.parcel.id == id);
            waiting.or_else(|| Some((failed()?.clone(), OutgoingState::Waiting, None)))
        };
        let held = self.query(held).await?;

        // The answer must not report a state that a crash could undo.
        self.shared.agent.saved(Subject::Messages).await?;
        if let Some((message, state, obstacle)) = held {
            return self.outbox_entry(&message, state, obstacle).await;
        }

        let outcome = self.shared.message_state.outcome(id).ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("message {id} is not in the outbox"))
                .why("its outcome is no longer recorded, or this agent never sent it")
                .hint(format!("list undelivered messages: {HOMING} outbox"))
        })?;
        let state = match outcome.failed {
            None => DeliveryState::Delivered,
            Some(_) => DeliveryState::Failed,
        };
        Ok(OutboxMessage {
            schema: Schema::new(),
            id,
            to: self.summary(outcome.to).await?,
            state,
            why: outcome.failed.map(str::to_owned),
            kind: None,
            topic: None,
            created: None,
            expires: None,
            size_bytes: 0,
            fetched_bytes: 0,
        })
    }

    async fn outbox_entry(
        &self,
        message: &Outgoing,
        state: OutgoingState,
        obstacle: Option<Obstacle>,
    ) -> Result<OutboxMessage, ApiError> {
        let parcel = &message.parcel;
        let (state, why) = match state {
            OutgoingState::Waiting => (DeliveryState::Waiting, None),
            OutgoingState::Sending if obstacle.is_some() => (DeliveryState::Waiting, None),
            OutgoingState::Sending => (DeliveryState::Sending, None),
            OutgoingState::Refused(verdict) => (DeliveryState::Refused, Some(verdict.label())),
            OutgoingState::Draining => (DeliveryState::Waiting, Some("draining")),
            OutgoingState::Fetching => (DeliveryState::Fetching, None),
            OutgoingState::NoSpace => (DeliveryState::Refused, Some("disk_full")),
            OutgoingState::NotSubscribed => (DeliveryState::Waiting, Some("not_subscribed")),
        };

        let (state, why, size_bytes) = match &message.placement {
            Placement::Failed { why, bytes } => (DeliveryState::Failed, Some(why.as_str()), *bytes),
            _ => (state, why, parcel.summary().bytes),
        };

        Ok(OutboxMessage {
            schema: Schema::new(),
            id: parcel.id,
            to: self.summary(message.to).await?,
            state,
            why: obstacle.map(Obstacle::label).or(why).map(str::to_owned),
            kind: Some(kind_of(parcel.kind)),
            topic: parcel.topic.clone(),
            created: Some(Stamp(parcel.created)),
            expires: Some(Stamp(message.expires)),
            size_bytes,
            fetched_bytes: self.shared.message_state.fetched(parcel.id),
        })
    }

    /// Cancels an undelivered message. One that is in transit may still arrive.
    ///
    /// # Errors
    /// `not_found` if it is not in the outbox.
    pub async fn cancel_message(&self, id: MessageId) -> Result<Done, ApiError> {
        let command = Command::Messages(MessageCommand::Cancel(id));
        match self.command("the message", command).await? {
            Answer::Done { changed: true } => Ok(Done::new(true)),
            _ => Err(ApiError::new(Code::NotFound, format!("message {id} is not in the outbox"))
                .hint(format!("list undelivered messages: {HOMING} outbox"))),
        }
    }

    /// Lists unread messages except events, oldest first, and starts downloading any offered files.
    pub async fn inbox(&self, from: Option<&str>) -> Result<InboxList, ApiError> {
        let filter = InboxFilter { from: self.sender(from).await?, topic: None };
        let select = move |agent: &Agent| (filter.unread(agent), filter.offered(agent));
        let (unread, offered) = self.query(select).await?;
        self.shared.agent.saved(Subject::Messages).await?;
        let fetching = offered.len() as u64;
        self.shared.message_state.ask_for(offered);
        let mut messages = Vec::new();
        for message in unread {
            messages.push(self.inbox_message(message).await?);
        }
        Ok(InboxList { schema: Schema::new(), messages, fetching })
    }

    /// Removes read messages from the inbox.
    ///
    /// # Errors
    /// `usage` for more than 1,024 messages.
    pub async fn acknowledge(&self, request: &AckRequest) -> Result<Done, ApiError> {
        if request.messages.len() > ACK_MAX {
            let message = format!("at most {ACK_MAX} messages can be acknowledged at once");
            return Err(ApiError::new(Code::Usage, message));
        }
        let list = request.messages.iter().map(|message| (message.from, message.id)).collect();
        self.done("the inbox", Command::Messages(MessageCommand::Consume(list))).await
    }

    /// Streams the current inbox, then new messages.
    pub(crate) async fn follow(
        &self,
        from: Option<&str>,
        topic: Option<Topic>,
    ) -> Result<Follower, ApiError> {
        let filter = InboxFilter { from: self.sender(from).await?, topic };
        if let (Some(name), Some(publisher), Some(_)) = (from, filter.from, &filter.topic) {
            self.check_subscription(name, publisher).await?;
        }
        Follower::begin(&self.shared.message_state, filter, from).await
    }

    /// Fails if the policy keeps a member's events from this agent, so that none would come.
    async fn check_subscription(&self, name: &str, publisher: NodeId) -> Result<(), ApiError> {
        let now = self.now();
        let topic = homing_types::Service::TOPIC.parse().expect("a valid service name");
        let denial = self.query(move |agent| {
            let decision = agent.access(now, publisher).on_return().outgoing(&topic);
            let is_member = decision.relation == Relation::Member;
            decision.check().err().filter(|_| is_member)
        });
        match denial.await? {
            Some(failure) => Err(self.shared.agent.explain(name, &failure).await),
            None => Ok(()),
        }
    }

    /// Publishes an event to a topic's subscribers.
    ///
    /// # Errors
    /// `usage` if the text is too long, or holds a secret. `limit_reached` if a subscriber's queue is
    /// full; the other subscribers still get the event.
    pub async fn publish(&self, request: PublishRequest) -> Result<Published, ApiError> {
        let PublishRequest { topic, text } = request;
        let body = self.checked_body(text, std::convert::identity).await?;
        let command = MessageCommand::Publish { topic: topic.clone(), body };
        let answer = self.command("the event", Command::Messages(command)).await?;
        expect_answer!(Answer::Event(publication) = answer);
        let Some(first) = publication.missed_by.first() else {
            return Ok(Published { schema: Schema::new(), peers: publication.queued as u64 });
        };

        let mut names = Vec::new();
        for peer in &publication.missed_by {
            names.push(self.summary(*peer).await?.label());
        }
        let message = format!("the event cannot be kept for {}", names.join(", "));
        let why = format!(
            "the outbox has no room, so a gap is reported there instead; subscribers that do get the \
             event: {}",
            publication.queued
        );
        Err(ApiError::new(Code::LimitReached, message)
            .why(why)
            .hint(subscriber_hint(&topic, *first)))
    }

    /// Starts or ends a persistent subscription.
    ///
    /// # Errors
    /// `limit_reached` for too many topics.
    pub async fn keep_topic(&self, request: KeepRequest) -> Result<Done, ApiError> {
        let command = match (&request.subscriber, request.keep) {
            (None, keep) => MessageCommand::Keep(request.topic, keep),
            (Some(peer), false) => {
                MessageCommand::DropSubscriber(self.identify(peer).await?, request.topic)
            }
            (Some(_), true) => {
                return Err(ApiError::new(Code::Usage, "only a peer itself can subscribe"));
            }
        };
        self.done("the topic", Command::Messages(command)).await
    }

    /// Lists this agent's subscriptions and subscribers.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn topics(&self) -> Result<TopicList, ApiError> {
        let select = |agent: &Agent| (agent.subscriptions(), agent.subscribers());
        let (own, others) = self.query(select).await?;
        self.shared.agent.saved(Subject::Messages).await?;
        let of = |Subscription { topic, keep }, peer| TopicSubscription { topic, keep, peer };
        let mut subscribers = Vec::new();
        for (peer, subscription) in others {
            subscribers.push(of(subscription, Some(self.summary(peer).await?)));
        }
        let subscriptions = own.into_iter().map(|subscription| of(subscription, None)).collect();
        Ok(TopicList { schema: Schema::new(), subscriptions, subscribers })
    }

    pub(crate) async fn inbox_message(&self, message: Incoming) -> Result<InboxMessage, ApiError> {
        let Incoming { from, parcel, received, file, .. } = message;
        let missed = parcel.missed();

        let text = String::from_utf8(parcel.body.clone()).ok().filter(|_| missed.is_none());
        let json = text.as_deref().filter(|_| parcel.kind == MessageKind::Json);
        let json = json.and_then(|text| text.parse().ok());

        let is_file = parcel.kind == MessageKind::File;
        let offer = file_offer(&parcel.body).filter(|_| is_file);

        Ok(InboxMessage {
            schema: Schema::new(),
            id: parcel.id,
            from: self.summary(from).await?,
            kind: kind_of(parcel.kind),
            topic: parcel.topic,
            created: Stamp(parcel.created),
            received: Stamp(received),
            text: text.filter(|_| json.is_none() && !is_file),
            json,
            missed,
            file: offer.zip(file).map(|(offer, path)| ReceivedFile {
                name: offer.name,
                size_bytes: offer.size,
                sha256: HEXLOWER.encode(&offer.sha256),
                path: homing_content::files::current_path(self.home().dir(), &path),
            }),
        })
    }

    /// Resolves `--from`.
    async fn sender(&self, from: Option<&str>) -> Result<Option<NodeId>, ApiError> {
        let Some(text) = from else { return Ok(None) };
        // The holder that is known here may have been replaced since.
        self.shared.agent.ask_fleets(&peer_ref(text)?).await?;
        self.identify(text).await.map(Some)
    }
}

/// Says what to do about a subscriber whose events fill its queue.
fn subscriber_hint(topic: &Topic, peer: NodeId) -> String {
    let drop = format!("{HOMING} topic drop {topic} --subscriber {}", peer.fmt_short());
    format!("let it read its events, or end its subscription: {drop}")
}

fn kind_of(kind: MessageKind) -> BodyKind {
    match kind {
        MessageKind::Text => BodyKind::Text,
        MessageKind::Json => BodyKind::Json,
        MessageKind::File => BodyKind::File,
        MessageKind::Event => BodyKind::Event,
        MessageKind::Gap => BodyKind::Gap,
    }
}
