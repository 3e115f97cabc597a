//! What the [driver](super::driver) and the transport of one leg tell each other.

use std::sync::Arc;

use homing_api::ApiError;
use homing_mcp::message::{Frame, Message};
use homing_mcp::moves::router::Letter;
use tokio::sync::mpsc;

use super::local::deliveries;
use super::remote::Remote;

/// The inputs of a transport, which closes when they end.
pub(super) type Inputs = mpsc::Receiver<Input>;

pub(super) enum Input {
    Letter(Letter),
    /// The client will send nothing more, but still waits for responses.
    End,
}

pub(super) enum Event {
    /// A message of the server.
    Output(Message),
    /// Our own reply to a defective request of the server.
    Reply(Message),
    /// The leg takes no new work. It may hand back a message that its server has not read.
    Left(Option<Message>, ApiError),
    /// The request with this ID gets no response, though the server may have read it.
    Failure(String, ApiError),
    /// The transport has ended, without having taken these inputs.
    Ended(Result<(), ApiError>, Inputs),
}

/// A transport's way to the peer and to the driver.
#[derive(Clone)]
pub(super) struct Leg {
    pub(super) number: u32,
    pub(super) remote: Arc<Remote>,
    pub(super) events: mpsc::Sender<(u32, Event)>,
}

impl Leg {
    pub(super) async fn report(&self, event: Event) {
        self.events.send((self.number, event)).await.ok();
    }

    /// Reports a frame from the server, except for the response to `awaited`, which is returned.
    pub(super) async fn receive(&self, frame: Frame, awaited: Option<&str>) -> Option<Message> {
        let (onward, back) = deliveries(frame);
        for reply in back {
            self.report(Event::Reply(reply)).await;
        }
        let mut response = None;
        for message in onward {
            if awaited.is_some() && message.response_id() == awaited {
                response = Some(message);
            } else {
                self.report(Event::Output(message)).await;
            }
        }
        response
    }
}
