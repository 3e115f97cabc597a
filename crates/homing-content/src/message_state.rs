//! Distributes incoming messages, delivery outcomes and file progress to API clients.
//!
//! This state is in memory only. A follower that lags rereads the inbox. For the events that are not
//! stored there, it gets a gap.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_core::io::{Envelope, Incoming, MessageCommand, MessageEvent, MessageKind};
use homing_core::messages::wire::file_offer;
use homing_core::writes::Subject;
use homing_core::{Agent, Command};
use homing_os::boxed;
use homing_types::{MessageId, NodeId, Topic};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// How many messages a follower may fall behind.
const ARRIVALS_MAX: usize = 1_024;
/// The number of recent delivery outcomes that can be queried.
const OUTCOMES_MAX: usize = 256;
/// The size at which a follower prunes its set of shown messages.
const SHOWN_MAX: usize = 32_768;
/// How often a follower of one sender checks who has that name now. It asks nobody else.
const HOLDER_CHECK: Duration = Duration::from_secs(1);

/// Numbers of events, by topic and publisher.
type EventCounts = BTreeMap<(Topic, NodeId), u64>;

/// How the delivery of a sent message ended.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// The agent to which the message was addressed.
    pub to: NodeId,
    /// The ID that the message was given when it was sent.
    pub id: MessageId,
    /// The failure reason, or `None` if the message was delivered.
    pub failed: Option<&'static str>,
}

/// Message state shared by the driver, the API and file transfers.
#[derive(Debug)]
pub struct MessageState {
    agent: AgentHandle,
    arrivals: broadcast::Sender<Arc<Incoming>>,
    /// Wakes the download task.
    pub offered: tokio::sync::Notify,
    /// Wakes the task that moves messages for a tag to other members.
    pub sent_to_tag: tokio::sync::Notify,
    /// Keeps an older list of topics from overtaking a newer one.
    syncing: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    outcomes: VecDeque<Outcome>,
    /// Bytes of files that peers have fetched in this run.
    fetched: BTreeMap<MessageId, u64>,
    /// How many followers each topic has, by the publisher that they have named.
    followers: BTreeMap<(Topic, Option<NodeId>), usize>,
    /// How many events have been announced.
    announced: EventCounts,
    /// Inbox follower counts by sender filter; `None` matches all senders.
    readers: BTreeMap<Option<NodeId>, usize>,
    /// Files requested in this run, which are downloaded regardless of size.
    asked: BTreeSet<(NodeId, MessageId)>,
}

impl MessageState {
    /// Creates a state with no outcomes, downloads or followers.
    pub fn new(agent: AgentHandle) -> Self {
        Self {
            agent,
            arrivals: broadcast::Sender::new(ARRIVALS_MAX),
            offered: tokio::sync::Notify::new(),
            sent_to_tag: tokio::sync::Notify::new(),
            syncing: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Tells the core which topics have followers now, and whom they listen to.
    async fn sync_topics(&self) -> Result<(), ApiError> {
        let _in_order = self.syncing.lock().await;
        let (topics, publishers): (Vec<_>, Vec<_>) = self.state().followers.keys().cloned().unzip();
        let publishers = MessageCommand::ListenTo(publishers.into_iter().flatten().collect());
        self.agent.command("the topics", Command::Messages(publishers)).await?;
        self.agent.command("the topics", Command::Messages(MessageCommand::Listen(topics))).await?;
        Ok(())
    }

    /// Announces an arrival or offer, or records how a delivery ended.
    pub fn on_event(&self, event: &MessageEvent) {
        match event {
            // Sending fails if there are no followers.
            MessageEvent::Arrived(message) => {
                let mut state = self.state();
                if let Some(topic) = &message.parcel.topic {
                    *state.announced.entry((topic.clone(), message.from)).or_default() +=
                        events_in(message);
                }
                drop(self.arrivals.send(Arc::new((**message).clone())));
            }
            MessageEvent::Offered { .. } => self.offered.notify_one(),
            MessageEvent::Delivered { to, id, .. } => self.settle(*to, *id, None),
            MessageEvent::Failed { to, id, why, .. } => self.settle(*to, *id, Some(why)),
            MessageEvent::Refused { .. } => {}
        }
    }

    /// Returns the arrivals from now on, and the count of the events before them.
    fn subscribe(&self) -> (broadcast::Receiver<Arc<Incoming>>, EventCounts) {
        let state = self.state();
        (self.arrivals.subscribe(), state.announced.clone())
    }

    fn settle(&self, to: NodeId, id: MessageId, failed: Option<&'static str>) {
        let mut state = self.state();
        state.fetched.remove(&id);
        state.outcomes.push_back(Outcome { to, id, failed });
        if state.outcomes.len() > OUTCOMES_MAX {
            state.outcomes.pop_front();
        }
    }

    /// Returns how a message's delivery ended, if it has ended and is still remembered.
    pub fn outcome(&self, id: MessageId) -> Option<Outcome> {
        self.state().outcomes.iter().rev().find(|outcome| outcome.id == id).copied()
    }

    /// Records the upload progress of a file.
    pub(crate) fn note_fetched(&self, id: MessageId, bytes: u64) {
        self.state().fetched.insert(id, bytes);
    }

    /// Returns how many bytes of a message's file have been downloaded, or 0 if unknown.
    pub fn fetched(&self, id: MessageId) -> u64 {
        self.state().fetched.get(&id).copied().unwrap_or_default()
    }

    /// Requests the download of these files regardless of size.
    pub fn ask_for(&self, offers: impl IntoIterator<Item = (NodeId, MessageId)>) {
        self.state().asked.extend(offers);
        self.offered.notify_one();
    }

    /// Retains the offers to download now: small files and requested ones.
    pub(crate) fn keep_wanted(&self, offers: &mut Vec<Incoming>, unasked_bytes_max: u64) {
        let mut state = self.state();
        let open: BTreeSet<_> = offers.iter().map(|offer| (offer.from, offer.parcel.id)).collect();
        state.asked.retain(|key| open.contains(key));
        let State { readers, asked, .. } = &mut *state;
        for offer in offers.iter() {
            if readers.contains_key(&None) || readers.contains_key(&Some(offer.from)) {
                asked.insert((offer.from, offer.parcel.id));
            }
        }
        offers.retain(|offer| {
            let size = file_offer(&offer.parcel.body).map_or(0, |file| file.size);
            size <= unasked_bytes_max || asked.contains(&(offer.from, offer.parcel.id))
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Returns how many events an event or a gap stands for.
fn events_in(message: &Incoming) -> u64 {
    message.parcel.missed().unwrap_or(1)
}

/// Selects messages of the inbox by sender and topic.
#[derive(Clone, Debug, Default)]
pub struct InboxFilter {
    /// The sender to match; `None` matches every sender.
    pub from: Option<NodeId>,
    /// The topic to match; `None` matches everything except events.
    pub topic: Option<Topic>,
}

impl InboxFilter {
    /// Returns whether the message is complete and has the wanted sender and topic.
    pub fn matches(&self, message: &Incoming) -> bool {
        self.from.is_none_or(|from| from == message.from)
            && self.topic == message.parcel.topic
            && message.is_complete()
    }

    /// Returns the matching files that are not downloaded yet.
    pub fn offered(&self, agent: &Agent) -> Vec<(NodeId, MessageId)> {
        let open = agent.inbox().filter(|message| !message.is_complete());
        let ours = open.filter(|message| self.from.is_none_or(|from| from == message.from));
        ours.map(|message| (message.from, message.parcel.id)).collect()
    }

    /// Returns copies of the matching messages in the agent's inbox.
    pub fn unread(&self, agent: &Agent) -> Vec<Incoming> {
        agent.inbox().filter(|message| self.matches(message)).cloned().collect()
    }
}

/// A stream of the current inbox followed by new messages.
pub struct Follower {
    message_state: Arc<MessageState>,
    filter: InboxFilter,
    /// What the user calls the sender in the filter. A member's name can pass to another agent.
    sender: Option<String>,
    arrivals: broadcast::Receiver<Arc<Incoming>>,
    /// How many of the announced events it has had from `arrivals`, or that came before it.
    passed: EventCounts,
    ready: VecDeque<Incoming>,
    shown: BTreeSet<u64>,
    listening: Option<TopicGuard>,
    reading: Option<ReaderGuard>,
}

impl Follower {
    /// Starts following the inbox without missing concurrent arrivals.
    #[boxed]
    pub async fn begin(
        message_state: &Arc<MessageState>,
        filter: InboxFilter,
        sender: Option<&str>,
    ) -> Result<Self, ApiError> {
        let (arrivals, passed) = message_state.subscribe();
        let mut follower = Self {
            message_state: message_state.clone(),
            filter,
            sender: sender.map(str::to_owned),
            arrivals,
            passed,
            ready: VecDeque::new(),
            shown: BTreeSet::new(),
            listening: None,
            reading: None,
        };
        follower.apply_filter().await?;
        Ok(follower)
    }

    /// Asks for what the filter matches, and takes what has already arrived.
    async fn apply_filter(&mut self) -> Result<(), ApiError> {
        let (state, from) = (&self.message_state, self.filter.from);
        match self.filter.topic.clone() {
            Some(topic) => self.listening = Some(TopicGuard::begin(state, (topic, from)).await?),
            None => self.reading = Some(ReaderGuard::begin(state, from)),
        }
        self.read_inbox().await
    }

    /// Turns to the agent that has the sender's name now.
    async fn follow_name(&mut self) -> Result<(), ApiError> {
        let Some(name) = &self.sender else { return Ok(()) };
        let holder = self.message_state.agent.holder(name).await;
        if holder.is_none() || holder == self.filter.from {
            return Ok(());
        }
        self.filter.from = holder;
        self.apply_filter().await
    }

    /// Returns the next message, or `None` when the node has stopped.
    pub async fn recv(&mut self) -> Option<Incoming> {
        loop {
            if let Some(message) = self.ready.pop_front() {
                return Some(message);
            }

            let arrived = tokio::select! {
                arrived = self.arrivals.recv() => arrived,
                _ = self.message_state.agent.ended() => return None,
                () = tokio::time::sleep(HOLDER_CHECK), if self.sender.is_some() => {
                    self.follow_name().await.ok()?;
                    continue;
                }
            };

            match arrived {
                Ok(message) => {
                    // Every event is counted, wanted or not, so that a later gap has only what was
                    // really missed.
                    if let Some(topic) = &message.parcel.topic {
                        *self.passed.entry((topic.clone(), message.from)).or_default() +=
                            events_in(&message);
                    }

                    // An unknown sender may be the one that has taken the name over.
                    if self.filter.from != Some(message.from) {
                        self.follow_name().await.ok()?;
                    }

                    if self.filter.matches(&message) && self.shown.insert(message.number) {
                        self.ready.push_back((*message).clone());
                    }
                }
                Err(RecvError::Lagged(_)) => self.catch_up().await.ok()?,
                Err(RecvError::Closed) => return None,
            }

            // Reading the inbox forgets the numbers of the messages that have left it.
            if self.shown.len() > SHOWN_MAX {
                self.read_inbox().await.ok()?;
            }
        }
    }

    /// Skips to the present, after the reader has fallen too far behind.
    async fn catch_up(&mut self) -> Result<(), ApiError> {
        let (arrivals, announced) = self.message_state.subscribe();
        self.arrivals = arrivals;
        let passed = std::mem::replace(&mut self.passed, announced.clone());

        // What a kept subscription has missed is in the inbox.
        let subscriptions = self.message_state.agent.query(Agent::subscriptions).await?;
        let is_kept = |topic: &Topic| subscriptions.iter().any(|it| it.keep && it.topic == *topic);
        let now = self.message_state.agent.now().wall;
        for (key, count) in announced {
            let missed = count.saturating_sub(passed.get(&key).copied().unwrap_or(0));
            let (topic, from) = key;
            if missed == 0 || is_kept(&topic) {
                continue;
            }
            let (id, body) = (MessageId([0; 16]), missed.to_string().into_bytes());
            let parcel =
                Envelope { id, created: now, kind: MessageKind::Gap, topic: Some(topic), body };
            let gap = Incoming { number: 0, from, parcel, received: now, file: None };
            if self.filter.matches(&gap) {
                self.ready.push_back(gap);
            }
        }
        self.read_inbox().await
    }

    async fn read_inbox(&mut self) -> Result<(), ApiError> {
        let filter = self.filter.clone();
        let unread = self.message_state.agent.query(move |agent| filter.unread(agent)).await?;
        self.message_state.agent.saved(Subject::Messages).await?;
        let numbers: BTreeSet<u64> = unread.iter().map(|message| message.number).collect();
        let fresh = unread.into_iter().filter(|message| !self.shown.contains(&message.number));
        self.ready.extend(fresh);
        self.shown = numbers;
        Ok(())
    }
}

/// Marks all offered files as requested until it is dropped.
struct ReaderGuard {
    message_state: Arc<MessageState>,
    from: Option<NodeId>,
}

impl ReaderGuard {
    fn begin(message_state: &Arc<MessageState>, from: Option<NodeId>) -> Self {
        *message_state.state().readers.entry(from).or_default() += 1;
        message_state.offered.notify_one();
        Self { message_state: message_state.clone(), from }
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        let mut state = self.message_state.state();
        if let Some(count) = state.readers.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                state.readers.remove(&self.from);
            }
        }
    }
}

/// Keeps a topic subscribed until it is dropped.
struct TopicGuard {
    message_state: Arc<MessageState>,
    /// The topic, and the publisher if only one is wanted.
    wish: (Topic, Option<NodeId>),
    /// Allows the guard to be dropped outside the runtime.
    runtime: Handle,
}

impl TopicGuard {
    async fn begin(
        message_state: &Arc<MessageState>,
        wish: (Topic, Option<NodeId>),
    ) -> Result<Self, ApiError> {
        *message_state.state().followers.entry(wish.clone()).or_default() += 1;
        let listening =
            Self { message_state: message_state.clone(), wish, runtime: Handle::current() };
        listening.message_state.sync_topics().await?;
        Ok(listening)
    }
}

impl Drop for TopicGuard {
    fn drop(&mut self) {
        let message_state = &self.message_state;
        let mut state = message_state.state();
        if let Some(count) = state.followers.get_mut(&self.wish) {
            *count -= 1;
            if *count == 0 {
                state.followers.remove(&self.wish);
                let message_state = self.message_state.clone();
                self.runtime.spawn(async move { drop(message_state.sync_topics().await) });
            }
        }
    }
}
