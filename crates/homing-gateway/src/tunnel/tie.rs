//! What the requests of one tunnel have in common: its first stream, and the member behind it.

use homing_retry::Call;
use homing_types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::FIRST_STREAM_AGE_MAX;
use crate::mesh::{Holder, Mesh, MeshStream};
use crate::target::Peer;

/// How often a member of a tag is chosen for the requests that continue nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Once, because the program may rely on one connection reaching one server.
    PerConnection,
    /// For each of them.
    PerRequest,
}

pub(crate) struct Tie {
    choice: Choice,
    member: Mutex<Option<NodeId>>,
    /// The stream that has shown that the service can be reached, until a request needs one.
    first: Mutex<Option<Box<dyn MeshStream>>>,
    holder: Option<Holder>,
    began: Instant,
}

impl Tie {
    pub(super) fn new(first: Option<Box<dyn MeshStream>>, choice: Choice) -> Self {
        let holder = first.as_ref().and_then(|stream| stream.on_pooled()).map(|it| it.holder());
        let member = Mutex::new(holder.map(|holder| holder.node));
        Self { choice, member, first: Mutex::new(first), holder, began: Instant::now() }
    }

    /// Returns the member that the next request should go to, unless it is tied to another.
    pub(crate) fn next_member(&self) -> Option<NodeId> {
        let mut member = self.member.lock();
        if self.choice == Choice::PerRequest { member.take() } else { *member }
    }

    /// Notes the member that has answered a call.
    pub(crate) fn on_answer(&self, call: &Call, member: NodeId) {
        // A session, a task or a rule takes only its own request elsewhere.
        if self.choice == Choice::PerConnection && call.owner().is_none() && !call.was_refused() {
            *self.member.lock() = Some(member);
        }
    }

    /// Returns the first stream if a new one to `peer` would reach the same host, or else ends it.
    pub(crate) async fn take_first(
        &self,
        mesh: &dyn Mesh,
        peer: &Peer,
        call: &Call,
    ) -> Option<Box<dyn MeshStream>> {
        let holder = self.holder?;
        let fits = Instant::now() < self.began + FIRST_STREAM_AGE_MAX
            && call.may_go_to(holder.node, holder.endpoint)
            && mesh.holder(peer).await == Some(holder);
        if !fits {
            self.dismiss_first();
        }
        self.first.lock().take()
    }

    fn dismiss_first(&self) {
        if let Some(mut stream) = self.first.lock().take() {
            stream.dismiss();
        }
    }
}

impl Drop for Tie {
    fn drop(&mut self) {
        self.dismiss_first();
    }
}
