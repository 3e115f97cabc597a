//! The type of each JSON document, as the daemon, the command line, the console and OpenAPI use it.
//!
//! Some are defined here, and the others in the module of their subject.

mod content;
mod exposures;
mod find;
mod fleets;
mod history;
mod messages;
mod openings;
mod peers;
mod policy;
mod servers;
mod shares;
mod streams;
mod trust;

pub use self::content::{
    AddContentRequest, AddedContent, AdoptReferences, FetchRequest, Fetched, IdentifyPath,
    PathIdentity,
};
pub use self::exposures::{
    ExposeRequest, Exposed, ServiceOptions, ServicePreview, ServiceSource, ServiceView, Services,
};
pub use self::find::{FindRequest, Found, FoundAgent};
pub use self::fleets::{
    ApplyUpdate, FleetDelegate, FleetDetails, FleetMember, FleetMembers, InvitationStatus,
    InviteRequest, Invited, RevokeInvitation,
};
pub use self::history::{AuditLog, AuditQuery, ReferenceHistory, ReferenceVersion};
pub use self::messages::{InboxList, InboxMessage, SendRequest};
pub use self::openings::{FleetOffer, JoinFleet, JoinedFleet, OfferRequest, Opening, parse_offer};
pub use self::peers::{
    AgentDetails, Netcheck, PeerDiagnosis, PeerStatus, Resolution, StandIn, Status,
};
pub use self::policy::{FleetPolicy, PolicyRule, PolicyVerdict, TestPolicy};
pub use self::servers::{
    OutputLine, OutputQuery, OutputSource, RestartServiceRequest, ServiceOutput, ServiceTrial,
    TrialRequest,
};
pub use self::shares::{
    BorrowRequest, EndShare, ExtendShare, NewShare, Share, ShareRequest, Shares,
};
pub use self::streams::{IncomingStream, StreamOutcome};
pub use self::trust::{
    ApproveRequest, HandshakeRequest, Pending, PendingRequest, Standing, TrustChange, TrustEntry,
    TrustList, TrustShow,
};
pub use crate::{
    agent::*, attestation::*, audit::*, call_map::*, calls::*, cards::*, console::*, content::*,
    dht::*, directory::*, drain::*, events::*, explain::*, exposures::*, fleet_admin::*,
    fleet_preview::*, fleet_relays::*, fleet_services::*, fleet_upkeep::*, fleets::*, forwards::*,
    gossip::*, keys::*, lab::*, messages::*, network::*, peers::*, plan::*, references::*,
    streams::*, tool_clients::*, tools::*, trust::*,
};

/// A JSON object without a schema.
pub type Document = serde_json::Map<String, serde_json::Value>;
