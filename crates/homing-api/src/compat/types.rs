//! The names that the table of operations had when it was released.

pub use crate::client::EventStream;
pub use crate::fleet_admin::{
    FullApplyUpdate as ApplyUpdate, FullInviteRequest as InviteRequest, *,
};
pub use crate::fleet_preview::*;
pub use crate::fleet_upkeep::*;
/// These requests have further fields, but are published under the plain names.
pub use crate::fleets::FullTestPolicy as TestPolicy;
pub use crate::trust::{FullApproval as ApproveRequest, FullHandshake as HandshakeRequest};
pub use crate::{
    agent::*, attestation::*, audit::*, call_map::*, calls::*, cards::*, console::*, content::*,
    dht::*, directory::*, drain::*, error::*, events::*, explain::*, exposures::*, find::*,
    fleet_relays::*, fleet_services::*, fleets::*, gossip::*, keys::*, lab::*, messages::*,
    network::*, peers::*, references::*, streams::*, tools::*, trust::*,
};

pub use crate::documents::Document;
