//! Chooses the member that gets a message for a tag, and another if that one is away or draining.
//!
//! The core decides whether a message may still move ([`homing_core::io::Placement`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_core::io::{MessageCommand, PeerRef, Stranded};
use homing_core::{Answer, Command, Failure};
use homing_os::boxed;
use homing_streams::dialer::Dialer;
use homing_types::fleet::TagRef;
use homing_types::{NodeId, Service};

use crate::message_state::MessageState;

/// The time allowed for learning who the replicas are.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a member has to answer before the next is tried.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of members that are tried.
const PINGS_MAX: usize = 3;
/// The shortest pause between two looks at the outbox, and what each idle look adds to it.
const PAUSE_STEP: Duration = Duration::from_millis(250);
/// The longest pause while a message for a tag is undelivered.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Chooses the member for a new message. If none runs, the message waits for one that has stopped,
/// and [`redirect`] gives it to the first that starts.
///
/// # Errors
/// Those of [`Dialer::choose_replica`], such as when no member has the tag.
#[boxed]
pub async fn first_recipient(dialer: &Dialer, tag: &TagRef) -> Result<NodeId, ApiError> {
    // A call would wait for a successor here, which a message can do in the outbox.
    if dialer.running_members(tag, &message_service()).await.is_empty()
        && let Some(member) = any_member(dialer, tag).await
    {
        return Ok(member);
    }
    match choose_recipient(dialer, tag, None).await {
        Err(error) if error.code == Code::PeerOffline => any_member(dialer, tag).await.ok_or(error),
        chosen => chosen,
    }
}

/// Returns the healthiest member that may get the message, even if it has stopped.
async fn any_member(dialer: &Dialer, tag: &TagRef) -> Option<NodeId> {
    let service = Some(message_service());
    let list = Command::Replicas { tag: tag.clone(), service, timeout: Duration::ZERO };
    let Ok(Ok(Answer::Replicas(members))) = dialer.agent.raw_command(list).await else {
        return None;
    };
    members.into_iter().min_by_key(|member| member.health).map(|member| member.peer)
}

fn message_service() -> Service {
    Service::MESSAGE.parse().expect("a service name")
}

/// Chooses a member other than `except`, and prefers one that answers now: a message that is
/// transmitted to a dead member has to wait for that member.
#[boxed]
async fn choose_recipient(
    dialer: &Dialer,
    tag: &TagRef,
    except: Option<NodeId>,
) -> Result<NodeId, ApiError> {
    let service = message_service();
    let mut avoid = Vec::from_iter(except);
    let first = dialer.choose_replica(tag, Some(&service), &avoid, CHOICE_TIMEOUT).await?;
    let mut peer = first;
    for _ in 0..PINGS_MAX {
        if !is_silent(dialer, peer).await? {
            return Ok(peer);
        }
        avoid.push(peer);
        match dialer.choose_replica(tag, Some(&service), &avoid, PING_TIMEOUT).await {
            Ok(next) => peer = next,
            Err(_) => return Ok(first),
        }
    }
    Ok(peer)
}

/// Returns whether a ping gets no answer. A policy that denies pings leaves that unknown.
async fn is_silent(dialer: &Dialer, peer: NodeId) -> Result<bool, ApiError> {
    let ping = Command::Ping { peer: PeerRef::NodeId(peer), timeout: PING_TIMEOUT };
    Ok(matches!(
        dialer.agent.raw_command(ping).await?,
        Err(Failure::Offline { .. }
            | Failure::NoRoute { .. }
            | Failure::Timeout { .. }
            | Failure::Busy { .. })
    ))
}

/// Moves stranded messages until the agent stops. It sleeps while no message is for a tag.
#[boxed]
pub async fn redirect(dialer: Dialer, messages: Arc<MessageState>) {
    let (mut changes, mut pause) = (dialer.replicas_changed.subscribe(), Duration::ZERO);
    loop {
        let now = dialer.agent.now();
        let Ok(stranded) = dialer.agent.query(move |agent| agent.stranded_messages(now)).await
        else {
            return;
        };
        let is_waiting = stranded.is_some();
        let has_moved = move_all(&dialer, stranded.unwrap_or_default()).await;
        tokio::time::sleep(PAUSE_STEP).await;
        let is_prompted = tokio::select! {
            () = messages.sent_to_tag.notified() => true,
            Ok(()) = changes.changed(), if is_waiting => true,
            () = tokio::time::sleep(pause), if is_waiting => false,
        };
        pause = if has_moved || is_prompted { Duration::ZERO } else { pause + PAUSE_STEP };
        pause = pause.min(PAUSE_MAX);
    }
}

/// Gives each message to another member if there is one, and returns whether any has moved.
async fn move_all(dialer: &Dialer, stranded: Vec<Stranded>) -> bool {
    let (mut has_moved, mut without_choice) = (false, BTreeSet::new());
    for Stranded { id, to: away, tag, .. } in stranded {
        if without_choice.contains(&(away, tag.clone())) {
            continue;
        }
        let Ok(to) = choose_recipient(dialer, &tag, Some(away)).await else {
            without_choice.insert((away, tag));
            continue;
        };
        let command = Command::Messages(MessageCommand::Redirect { id, to });
        let answer = dialer.agent.command("the message", command).await;
        has_moved |= matches!(answer, Ok(Answer::Done { changed: true }));
    }
    has_moved
}
