//! Turns the call log into what monitoring systems take.
//!
//! ```text
//! CallLog ─┬─► counts ───────────────► /metrics
//!          └─► exporter ──► spans ───► POST otlp.endpoint/v1/traces
//! ```
//! See `docs/guides/monitoring.md`. Not here: the other metrics (`homing-node`), and
//! trace contexts (`homing-streams`).

pub mod call_map;
mod counts;
mod exporter;
mod spans;

use std::sync::Arc;

use homing_home::config::otlp::OtlpConfig;
use homing_http::metrics::Text;
use homing_os::boxed;
use homing_streams::dialer::Dialer;
use homing_types::Name;

use counts::CallCounts;
use exporter::Exporter;

/// The version that exported spans carry. All crates of the workspace share it.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The observers of the call log.
pub struct Monitoring {
    counts: Arc<CallCounts>,
    exporter: Option<Arc<Exporter>>,
}

impl Monitoring {
    /// Starts counting calls, and exporting their spans if there is a receiver.
    pub fn start(dialer: &Dialer, otlp: Option<OtlpConfig>, name: Option<&Name>) -> Arc<Self> {
        // The streams own the log, and the log owns its observers.
        let (log, streams) = (&dialer.streams.calls, Arc::downgrade(&dialer.streams));
        let offered = move || {
            streams.upgrade().and_then(|streams| streams.try_services()).unwrap_or_default()
        };
        let counts = Arc::new(CallCounts::new(offered));
        log.observe(counts.clone());
        let exporter = otlp.map(|config| {
            let resource = spans::resource(dialer.agent.node_id, name);
            Exporter::start(config, resource, dialer.health.clone())
        });
        if let Some(exporter) = &exporter {
            log.observe(exporter.clone());
            log.set_exports_spans(true);
        }
        Arc::new(Self { counts, exporter })
    }

    /// Writes the metrics of calls and spans.
    pub fn write(&self, text: &mut Text) {
        self.counts.write(text);
        let (exported, dropped) = self.exporter.as_ref().map_or((0, 0), |e| e.totals());
        text.counter("spans_exported_total", "Spans that the OTLP receiver accepted.", exported);
        text.counter("spans_dropped_total", "Spans that were lost or rejected.", dropped);
    }

    /// Sends the remaining spans, but gives up soon.
    #[boxed]
    pub async fn finish(&self) {
        if let Some(exporter) = &self.exporter {
            exporter.finish().await;
        }
    }
}
