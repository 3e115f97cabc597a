//! Why a stream's bytes go by QUIC and not by a lane. The stream goes on in every case.

/// Why a busy stream gets no lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoLane {
    #[error("an earlier lane to this peer has failed")]
    Paused,
    #[error("this node has too many lanes")]
    NodeLimit,
    #[error("the peer has too many lanes")]
    PeerLimit,
    #[error("the path is distant, loses packets or uses a predicted port")]
    Path,
    #[error("the stream carries too little to gain from a lane")]
    LowDemand,
    #[error("the stream has ended or may not use lanes")]
    UnknownStream,
    #[error("the peer is no longer admitted")]
    NotAdmitted,
    #[error("the connection has no room for a control stream")]
    StreamLimit,
    #[error("the control stream has broken")]
    ControlLost,
    #[error("no keys can be derived from the connection")]
    NoKeys,
    #[error("no TCP port can be opened")]
    NoPort,
    #[error("the host has not accepted the offer")]
    Refused,
    #[error("the host's answer is invalid")]
    InvalidAnswer,
    #[error("the stream has a lane, or has lost bytes on one")]
    Occupied,
}

/// Why a stream leaves its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fallback {
    #[error("TCP did not connect")]
    Unconnected,
    #[error("the TCP connection has ended")]
    Closed,
    #[error("TCP delivered an invalid record")]
    InvalidRecord,
    #[error("TCP has stopped delivering")]
    Stalled,
    #[error("QUIC is much faster")]
    Slow,
    #[error("the stream is idle")]
    Idle,
    #[error("the peer has left the lane")]
    PeerLeft,
}
