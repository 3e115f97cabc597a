//! The QUIC settings of each kind of connection.
//!
//! By default, each side sends four full packets down every path to find its MTU, which is more than
//! the handshake costs. A link carries little, so it keeps the smallest size. A stream connection
//! tries the usual size first.

use homing_congestion::Congestion;
use iroh::endpoint::{
    Incoming, MtuDiscoveryConfig, QuicTransportConfig, QuicTransportConfigBuilder,
};

use crate::limits::{
    FRONT_PACKET_BYTES, LINK_WINDOW_BYTES, MTU_STEP_BYTES, RTT_FIRST_GUESS, STREAM_CREDIT,
    STREAM_OUTAGE_MAX,
};
use crate::types::{ALPN_MESH, TransportConfig};
use crate::windows::limits::{SEND_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// Returns the settings for `homing/mesh/1` at the main door.
pub(crate) fn for_links(config: &TransportConfig) -> QuicTransportConfig {
    // Members reach a relay's node through the relay.
    if config.public { relayed_link(config.congestion) } else { link(config.congestion) }.build()
}

/// Returns the same for the front door.
pub(crate) fn for_front_links(congestion: Congestion) -> QuicTransportConfig {
    relayed_link(congestion).initial_mtu(FRONT_PACKET_BYTES).min_mtu(FRONT_PACKET_BYTES).build()
}

fn relayed_link(congestion: Congestion) -> QuicTransportConfigBuilder {
    link(congestion).congestion_controller_factory(congestion.factory_for_relayed_links())
}

fn link(congestion: Congestion) -> QuicTransportConfigBuilder {
    common(congestion).max_concurrent_bidi_streams(1_u32.into()).mtu_discovery_config(None)
}

/// Returns the settings for a connection with application streams.
pub(crate) fn for_streams(congestion: Congestion) -> QuicTransportConfig {
    let mut search = MtuDiscoveryConfig::default();
    search.minimum_change(MTU_STEP_BYTES);
    common(congestion)
        .max_concurrent_bidi_streams(STREAM_CREDIT.into())
        .max_idle_timeout(STREAM_OUTAGE_MAX.try_into().ok())
        .send_window(SEND_WINDOW_BYTES)
        .mtu_discovery_config(Some(search))
        .build()
}

/// Returns whether the first packet of a handshake shows that it is for a link. A long greeting does
/// not fit into that packet, but a link works with either settings.
pub(crate) fn is_for_link(incoming: &Incoming) -> bool {
    let offered = incoming.decrypt().and_then(|packet| packet.alpns());
    let preferred = offered.into_iter().flatten().next().and_then(Result::ok);
    preferred.is_some_and(|alpn| alpn == ALPN_MESH)
}

fn common(congestion: Congestion) -> QuicTransportConfigBuilder {
    QuicTransportConfig::builder()
        .max_concurrent_uni_streams(0_u32.into())
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(LINK_WINDOW_BYTES.into())
        // iroh offers its numerically lowest addresses, and container bridges can fill its usual 32.
        .max_remote_nat_traversal_addresses(u8::MAX)
        .initial_rtt(RTT_FIRST_GUESS)
        .congestion_controller_factory(congestion.factory())
}
