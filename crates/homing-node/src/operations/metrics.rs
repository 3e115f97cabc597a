//! The daemon's metrics in the Prometheus text format (0.0.4). They are never pushed anywhere.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use homing_api::ApiError;
use homing_core::view::{Counters, DhtView, PeerView};
use homing_http::metrics::Text;

use super::alert_metrics::trust_metrics;
use crate::node::Node;
use crate::{VERSION, metrics_endpoint};

impl Node {
    /// Renders all metrics in the Prometheus text format.
    ///
    /// # Errors
    /// Fails if the node has stopped.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let now = self.shared.clock.now();
        self.check_key().await?;

        // Calls are counted when they are written.
        self.shared.calls.flush().await;
        let (counters, peers) =
            self.query(move |agent| (agent.counters().clone(), agent.peers(now))).await?;

        let mut text = Text { prefix: "homing_", ..Text::default() };
        text.head("build_info", "gauge", "Program version.");
        text.sample("build_info", &[("version", VERSION)], 1);
        let uptime = now.wall.since(self.shared.started).as_secs();
        text.gauge("uptime_seconds", "Time since the daemon started.", uptime);

        self.agent_metrics(&mut text, &counters, &peers);
        self.health_metrics(&mut text);
        trust_metrics(&mut text, &peers);
        self.attestation_metrics(&mut text).await?;
        self.certificate_metrics(&mut text);
        self.call_metrics(&mut text);
        self.dht_metrics(&mut text).await?;
        self.gossip_metrics(&mut text).await?;
        self.reference_metrics(&mut text).await?;
        self.fleet_metrics(&mut text).await?;
        self.content_metrics(&mut text);
        self.stream_metrics(&mut text);
        self.relay_metrics(&mut text);
        self.tun_metrics(&mut text);
        self.anchor_metrics(&mut text, now);
        process_metrics(&mut text);

        Ok(text.written)
    }

    /// Serves the metrics over HTTP until the node stops, if an address is configured.
    pub(crate) fn serve_metrics(&self, listen: Option<std::net::SocketAddr>) {
        let Some(listen) = listen else { return };
        let node = self.clone();
        let serve = metrics_endpoint::serve(listen, self.shared.health.clone(), move || {
            let node = node.clone();
            async move { node.metrics().await }
        });
        self.shared.agent.spawn(serve);
    }

    fn call_metrics(&self, text: &mut Text) {
        let (streams, gateway) = (&self.shared.streams, self.shared.gateway.is_some());
        self.shared.monitoring.write(text);
        text.counter(
            "calls_dropped_total",
            "Calls that were not recorded.",
            streams.calls.dropped(),
        );
        let requests = streams.counts.gateway_requests.load(Ordering::Relaxed);
        let unconnected = streams.counts.gateway_unconnected.load(Ordering::Relaxed);
        text.gauge("gateway_up", "1 if the gateway is listening.", u8::from(gateway));
        text.counter("gateway_requests_total", "HTTP requests to the gateway.", requests);
        let about = "Times that the gateway could not connect to an agent's service.";
        text.counter("gateway_connects_failed_total", about, unconnected);
    }

    fn content_metrics(&self, text: &mut Text) {
        let content = &self.shared.content;
        let (counts, (serving, fetching)) = (&content.counts, content.active());
        let total = |name: &str| format!("content_{name}_total");
        text.gauge("content_serving", "Content requests being served.", serving);
        text.gauge("content_fetching", "Fetches under way.", fetching);
        let counters = [
            ("served_bytes", "Bytes sent to peers, with their proofs.", &counts.served_bytes),
            ("served", "Requests answered with content.", &counts.served),
            ("busy", "Requests rejected at the concurrency limit.", &counts.busy),
            ("fetched_bytes", "Verified bytes received from peers.", &counts.fetched_bytes),
            ("fetched", "Successful fetches.", &counts.fetched),
            ("fetches_failed", "Failed fetches.", &counts.failed),
            ("holders_asked", "Peers asked for content.", &counts.asked),
            ("holders_blamed", "Peers that sent invalid content.", &counts.blamed),
        ];
        for (name, about, count) in counters {
            text.counter(&total(name), about, count.now());
        }
    }

    fn anchor_metrics(&self, text: &mut Text, now: homing_types::Now) {
        let Some(w) = self.shared.anchored.waiting() else { return };
        let lag = w.since_ms.map_or(0, |since| now.wall.0.saturating_sub(since) / 1_000);
        text.gauge("anchor_waiting", "Entries or updates not anchored yet.", w.entries);
        text.gauge("anchor_lag_seconds", "Age of the oldest unanchored entry.", lag);
        text.counter("anchor_confirmed_total", "Anchors that are final.", w.marks);
        text.counter("anchor_sent_total", "Transactions and requests.", w.sent);
        text.counter("anchor_removed_total", "Anchors lost in a chain reorganisation.", w.removed);
        text.counter("anchor_reverted_total", "Reverted transactions.", w.reverted);
        text.counter("anchor_duplicates_total", "Updates anchored twice.", w.duplicates);
    }

    fn agent_metrics(&self, text: &mut Text, c: &Counters, peers: &[PeerView]) {
        let trusted = peers.iter().filter(|peer| peer.trust.relation.is_trusted()).count();
        let links: usize = peers.iter().map(|peer| peer.links.len()).sum();
        let facts = self.shared.transport.facts();

        text.gauge(
            "online",
            "1 when a relay is connected, or none is configured.",
            u8::from(facts.online),
        );
        text.gauge("peers", "Peers with a trust relationship or link.", peers.len());
        text.gauge("peers_trusted", "Peers with mutual trust.", trusted);
        text.gauge("links", "Open authenticated links.", links);

        text.by("messages_received_total", "Mesh messages.", "kind", &c.messages_in);
        text.by("messages_sent_total", "Mesh messages.", "kind", &c.messages_out);
        let bytes = self.shared.transport.message_bytes();
        text.by("message_bytes_received_total", "Total size in bytes.", "kind", &bytes.received);
        text.by("message_bytes_sent_total", "Total size in bytes.", "kind", &bytes.sent);
        text.by("records_refused_total", "Agent records rejected.", "reason", &c.records_refused);
        text.by("links_closed_total", "Links closed locally.", "reason", &c.links_closed);

        let ports = &c.ports;
        text.counter("port_predictions_total", "Port prediction attempts.", ports.attempts);
        text.counter("port_predictions_found_total", "Successful port predictions.", ports.found);
        text.counter("port_predictions_declined_total", "Offers declined.", ports.declined);

        text.counter("links_proven_total", "Links authenticated.", c.links_proven);
        text.counter("links_dead_total", "Links that timed out.", c.links_dead);
        text.counter("dials_total", "Attempts to connect.", c.dials);
        text.counter("dials_failed_total", "Failed connection attempts.", c.dials_failed);

        let shed = c.messages_shed + c.mail_shed + c.references_shed;
        text.counter("messages_shed_total", "Messages dropped by rate limits.", shed);
        let (accepted, refused) = (c.statements_accepted, c.statements_refused);
        text.counter("statements_accepted_total", "Trust statements accepted.", accepted);
        text.counter("statements_refused_total", "Trust statements refused.", refused);
        text.counter("asks_answered_total", "Lookups answered for peers.", c.asks_answered);

        let store = &self.shared.store_counts;
        text.counter("store_batches_total", "Durable transactions.", store.batches());
        text.counter("store_writes_total", "Writes to the store.", store.writes());
    }

    /// Writes the DHT metrics, which are zero when the DHT is disabled.
    async fn dht_metrics(&self, text: &mut Text) -> Result<(), ApiError> {
        let (view, counters) = self.dht_numbers().await?;
        text.gauge("dht_enabled", "1 if enabled.", u8::from(view.is_some()));
        let serving = view.as_ref().is_some_and(|v| v.serving);
        text.head("dht_role", "gauge", "1 for the role that this node has.");
        for (role, has) in [("server", serving), ("client", view.is_some() && !serving)] {
            text.sample("dht_role", &[("role", role)], u8::from(has));
        }
        self.dht_table_metrics(text, view.as_ref());
        self.dht_traffic_metrics(text, view.as_ref(), &counters);
        Ok(())
    }

    fn dht_table_metrics(&self, text: &mut Text, view: Option<&DhtView>) {
        let number = |look: fn(&DhtView) -> f64| view.map_or(0.0, look);
        let suspects = |v: &DhtView| v.contacts.iter().filter(|c| c.failures > 0).count() as f64;
        let size = view.and_then(|v| v.network_size).unwrap_or(0.0);
        let convergence = view.map_or_default(|v| v.convergence);
        let seconds = convergence.last.unwrap_or_default().as_secs_f64();
        let rounds = convergence.last_rounds.unwrap_or(0.0);
        let ongoing = convergence.ongoing_rounds.unwrap_or(0.0);
        let gauges: [(&str, &str, f64); 11] = [
            ("contacts", "Contacts in the table.", number(|v| v.contacts.len() as f64)),
            ("contacts_suspect", "Contacts with recent failures.", view.map_or(0.0, suspects)),
            ("links", "Links that only the DHT uses.", number(|v| v.links as f64)),
            ("values", "Records held for others.", number(|v| v.values as f64)),
            ("values_bytes", "Total size in bytes.", number(|v| v.value_bytes as f64)),
            ("network_size", "Estimated nodes; 0 if unknown.", size),
            ("session_seconds", "Estimated session length.", number(|v| v.session.as_secs_f64())),
            ("convergence_seconds", "Duration of the last leafset convergence.", seconds),
            ("convergence_rounds", "Exchange rounds in the last convergence.", rounds),
            ("convergence_rounds_ongoing", "Exchange rounds in the current convergence.", ongoing),
            ("convergence_rounds_expected", "Expected maximum.", convergence.bound_rounds),
        ];
        for (name, about, value) in gauges {
            text.gauge(&format!("dht_{name}"), about, value);
        }
    }

    fn dht_traffic_metrics(&self, text: &mut Text, view: Option<&DhtView>, c: &Counters) {
        let bytes = self.shared.transport.message_bytes();
        let of_dht =
            |by_kind: &BTreeMap<&'static str, u64>| by_kind.get("dht").copied().unwrap_or(0);
        let stats = view.map_or_default(|v| v.stats);
        let lookups = self.shared.dht_lookups.load(Ordering::Relaxed);

        let counters: [(&str, &str, u64); 16] = [
            ("messages_received_total", "DHT messages.", of_dht(&c.messages_in)),
            ("messages_sent_total", "DHT messages.", of_dht(&c.messages_out)),
            ("bytes_received_total", "Total size in bytes.", of_dht(&bytes.received)),
            ("bytes_sent_total", "Total size in bytes.", of_dht(&bytes.sent)),
            ("requests_total", "Requests sent.", stats.requests),
            ("timeouts_total", "Requests not answered in time.", stats.timeouts),
            ("exchanges_total", "Leafset exchanges begun.", stats.exchanges),
            ("evicted_total", "Unresponsive contacts evicted.", stats.evicted),
            ("replaced_total", "Contacts replaced by faster ones.", stats.replaced),
            ("region_queries_total", "Region queries for crowded keys.", stats.regions),
            ("unsolicited_total", "Unsolicited responses.", stats.unsolicited),
            ("unverified_total", "Values that did not verify.", stats.unverified),
            ("shed_total", "Messages over a rate limit or quota.", stats.shed + c.dht_shed),
            ("ignored_total", "Messages ignored while the DHT is off.", c.dht_ignored),
            ("undelivered_total", "Undeliverable messages.", c.dht_undelivered),
            ("lookups_total", "Lookups started by the local user.", lookups),
        ];

        for (name, about, value) in counters {
            text.counter(&format!("dht_{name}"), about, value);
        }
    }

    /// Writes the gossip metrics, which are zero when gossip is disabled.
    async fn gossip_metrics(&self, text: &mut Text) -> Result<(), ApiError> {
        let stats = self.gossip_stats().await?;
        let (records, rounds, traffic) = (stats.records, stats.reconciliations, stats.traffic);

        let changed = stats.changed.map_or(0.0, |at| at.0.0 as f64 / 1_000.0);
        let gauges: [(&str, &str, f64); 7] = [
            ("enabled", "1 if enabled.", f64::from(u8::from(stats.enabled))),
            ("peers", "Peers that gossip with this node.", stats.peers as f64),
            ("peers_eager", "Peers that receive eager pushes.", stats.peers_eager as f64),
            ("entries", "Records held.", stats.entries as f64),
            ("entries_bytes", "Total size of the stored records.", stats.entries_bytes as f64),
            ("depth", "Bits in the ID prefix of kept records.", f64::from(stats.depth_bits)),
            ("changed_timestamp_seconds", "Time of the last change; 0 if none.", changed),
        ];
        for (name, about, value) in gauges {
            text.gauge(&format!("gossip_{name}"), about, value);
        }

        let counters: [(&str, &str, u64); 17] = [
            ("pushed_total", "Records pushed.", records.pushed),
            ("resent_total", "Records retransmitted.", records.resent),
            ("heard_total", "New records received.", records.heard),
            ("duplicates_total", "Duplicate records received.", records.duplicates),
            ("stale_total", "Records older than known ones.", records.stale),
            ("forged_total", "Records with an invalid signature.", records.forged),
            ("untimely_total", "Expired or future-dated records.", records.untimely),
            ("dropped_total", "Records evicted from a full table.", records.dropped),
            ("reconciliations_total", "Reconciliations started locally.", rounds.begun),
            ("reconciliations_timed_total", "Periodic reconciliations.", rounds.timed),
            ("differences_total", "Reconciliations that found differences.", rounds.differences),
            ("messages_received_total", "Messages.", traffic.received_messages),
            ("messages_sent_total", "Messages.", traffic.sent_messages),
            ("bytes_received_total", "Total size in bytes.", traffic.received_bytes),
            ("bytes_sent_total", "Total size in bytes.", traffic.sent_bytes),
            ("shed_total", "Rate-limited or malformed messages.", traffic.shed),
            ("ignored_total", "Messages from peers outside the gossip set.", traffic.ignored),
        ];
        for (name, about, value) in counters {
            text.counter(&format!("gossip_{name}"), about, value);
        }

        Ok(())
    }

    /// Writes metrics for owned and kept references. Their names need no escaping.
    async fn reference_metrics(&self, text: &mut Text) -> Result<(), ApiError> {
        let list = self.known_references().await?.references;
        let (own, kept): (Vec<_>, Vec<_>) = list.iter().partition(|r| r.own);
        text.gauge("references", "References of this agent.", own.len());
        text.gauge("references_kept", "References kept alive for others.", kept.len());
        let name = "reference_remaining_seconds";
        text.head(name, "gauge", "Time until the reference expires unless it is renewed.");
        for r in own.iter().chain(&kept) {
            let (reference, own) = (r.reference.to_string(), u8::from(r.own).to_string());
            text.sample(name, &[("reference", &reference), ("own", &own)], r.remaining_s);
        }
        Ok(())
    }

    fn stream_metrics(&self, text: &mut Text) {
        let streams = &self.shared.streams;
        let (open, received, sent) = streams.traffic_of_all();
        let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let counts = &streams.counts;
        let severed = count(&counts.severed);
        text.gauge("streams", "Application streams open now.", open);
        text.counter("streams_opened_total", "Streams to peers.", count(&counts.opened));
        text.counter("streams_accepted_total", "Inbound streams.", count(&counts.accepted));
        text.counter("streams_refused_total", "Streams refused.", count(&counts.refused));
        text.counter("streams_severed_total", "Streams closed on loss of trust.", severed);
        text.counter("stream_bytes_received_total", "Bytes from peers.", received);
        text.counter("stream_bytes_sent_total", "Bytes to peers.", sent);
        let lanes = self.shared.transport.lanes();
        text.gauge("tcp_lanes", "Streams with a TCP lane now.", lanes.count());
        text.counter("tcp_lanes_opened_total", "TCP lanes connected.", count(&lanes.opened));
        text.counter(
            "tcp_lanes_failed_total",
            "TCP lanes given up for QUIC.",
            count(&lanes.failed),
        );
        text.gauge("services", "Services exposed now.", streams.services().len());
    }

    fn tun_metrics(&self, text: &mut Text) {
        let Some(tun) = &self.shared.tun else { return };
        let (counts, drops) = (tun.counts(), "tun_packets_dropped_total");
        let (packets, bytes) = counts.sent.read();
        text.counter("tun_packets_sent_total", "Packets to peers.", packets);
        text.counter("tun_bytes_sent_total", "Total size in bytes.", bytes);
        let (packets, bytes) = counts.received.read();
        text.counter("tun_packets_received_total", "Packets from peers.", packets);
        text.counter("tun_bytes_received_total", "Total size in bytes.", bytes);
        text.by(drops, "Packets dropped.", "reason", counts.drops());
    }

    fn relay_metrics(&self, text: &mut Text) {
        let relays = self.shared.transport.relays();
        let up = relays.iter().filter(|relay| relay.error.is_none()).count();
        text.gauge("relays", "Relays configured.", relays.len());
        text.gauge("relays_up", "Reachable relays.", up);
        let about = "Outgoing packets dropped at the queue towards the relays.";
        text.counter("relay_queue_drops_total", about, self.shared.transport.relay_queue_drops());

        let Some(role) = &self.shared.relay else { return };
        let counts = role.counts();
        text.gauge("relay_clients", "Clients of the relay served here.", counts.clients);
        text.counter("relay_clients_total", "Clients accepted.", counts.accepted);
        text.counter("relay_bytes_received_total", "From clients.", counts.bytes_received);
        text.counter("relay_bytes_sent_total", "To clients.", counts.bytes_sent);
        text.counter("relay_bytes_limited_total", "Bytes throttled.", counts.bytes_limited);
        let load = role.load();
        text.counter("relay_refused_total", "Connections refused for lack of CPU.", load.refused);
        text.gauge("relay_lag_seconds", "How long ready work waits.", load.lag.as_secs_f64());
    }
}

fn process_metrics(text: &mut Text) {
    text.prefix = "";
    if let Some(bytes) = resident_bytes() {
        text.gauge("process_resident_memory_bytes", "Resident memory.", bytes);
    }
    let descriptors = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    if let Ok(open) = std::fs::read_dir(descriptors) {
        text.gauge("process_open_fds", "Open file descriptors.", open.count());
    }
}

/// Reads the resident memory of this process, from `/proc/self/statm`.
fn resident_bytes() -> Option<u64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = statm.split_whitespace().nth(1)?.parse().ok()?;
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok()??;
    Some(pages * u64::try_from(page).ok()?)
}
