//! Lab scenarios, defined by a TOML file or flags and validated before the simulation starts.
//!
//! See `docs/guides/lab.md` for the fields and `scenarios/lab` for examples.

use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_dht::Config;
use homing_dht::cluster::Bounds;
use serde::{Deserialize, Serialize};

use super::events::{EventLog, LogError};
use super::limits::{
    AGENT_BYTES, AGENT_SECONDS_MAX, AGENTS_MAX, AGENTS_MIN, DURATION_SECONDS_MAX, FLEET_BYTES_MAX,
    LOOKUPS_PER_MINUTE_MAX, REGIONS_MAX, TEXT_BYTES_MAX,
};
use super::strategy::Strategy;
use crate::defaults::with_defaults;
use crate::dht::sessions::Lifetimes;
use crate::dht::settings::Settings;
use crate::dht::topology::{Latency, Topology, Uplink};
pub use crate::dht::topology::{NatMix, Region, Route};
use crate::span::Span;

with_defaults! {
    /// The fleet to simulate.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Fleet {
        /// The title of the report.
        pub name: String = "fleet".into(),
        /// A description for the report.
        pub about: String = String::new(),
        /// Number of agents; an event log overrides it.
        pub agents: usize = 300,
        /// The discovery strategy.
        pub strategy: Strategy = Strategy::Kademlia,
        /// The size above which a cluster splits.
        pub cluster_size: u16 = Bounds::default().split_above,
        /// The replication factor and lookup width.
        pub k: usize = Config::default().k,
        /// Requests in flight per lookup.
        pub alpha: usize = Config::default().alpha,
        /// The measurement period. [`UNSPECIFIED`] means 15 minutes or the whole event log.
        pub duration: Span = UNSPECIFIED,
        /// The period of churn before measurement starts.
        pub warmup: Span = Span::seconds(300.0),
        /// The distribution of session lengths, or `None` for no churn.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub sessions: Option<Lifetimes> = None,
        /// An event log to replay instead of `sessions`, relative to the scenario file.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub events: Option<PathBuf> = None,
        /// Fraction of agents killed at the end to measure recovery.
        pub reclaim: f64 = 0.1,
        /// Number of agents that publish a record, or `None` for all.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub records: Option<usize> = None,
        /// Lookups per agent per minute.
        pub lookups_per_minute: f64 = 1.0,
        /// The median round-trip time, also used between regions without a route.
        pub rtt: Span = Span::seconds(0.08),
        /// Whether latency varies with distance when there are no regions.
        pub plane: bool = true,
        /// Round-trip time added by a relay.
        pub relay_rtt: Span = Span::seconds(0.04),
        /// Fraction of messages lost.
        pub loss: f64 = 0.0,
        /// Each agent's uplink capacity, or `None` for unlimited.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub uplink_bytes_per_second: Option<f64> = None,
        /// Fraction of servers that collude to misroute lookups and discard records.
        pub adversaries: f64 = 0.0,
        /// Whether adversaries also return forged records.
        pub forge: bool = false,
        /// Geographic regions, which override `plane`.
        pub regions: Vec<Region> = Vec::new(),
        /// Round-trip times between regions.
        pub routes: Vec<Route> = Vec::new(),
        /// The mix of NAT types.
        pub nat: NatMix = NatMix::default(),
    }
}

/// A placeholder duration that [`Fleet::check`] replaces with the default.
pub const UNSPECIFIED: Span = Span(Duration::MAX);
const DURATION_SECONDS: f64 = 900.0;
const UPLINK_QUEUE: Duration = Duration::from_secs(2);
const SEEDS_PER_JOIN: usize = 3;

/// An error loading or validating a scenario.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    /// The file cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The path of the scenario.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The file is not a valid scenario.
    #[error("{path} is not a valid scenario: {what}")]
    NoScenario {
        /// The path of the scenario.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// A field is out of range or conflicts with another.
    #[error("{field}: {what}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// A description of the problem.
        what: String,
    },
    /// There is not enough memory for one trial.
    #[error("{agents} agents need up to {needed_mb} MB, but only {free_mb} MB is free")]
    Memory {
        /// The number of agents.
        agents: usize,
        /// The estimated memory requirement.
        needed_mb: u64,
        /// The available memory.
        free_mb: u64,
    },
    /// The event log is invalid.
    #[error(transparent)]
    Log(#[from] LogError),
}

fn ensure(holds: bool, field: &'static str, what: impl Into<String>) -> Result<(), FleetError> {
    if holds { Ok(()) } else { Err(FleetError::Field { field, what: what.into() }) }
}

fn ensure_at_most(value: f64, max: f64, field: &'static str) -> Result<(), FleetError> {
    ensure((0.0..=max).contains(&value), field, format!("must be between 0 and {max}"))
}

impl Fleet {
    /// Reads a scenario file; paths in it are relative to its folder.
    ///
    /// # Errors
    /// [`FleetError`]; bounds are checked by [`Fleet::check`].
    pub fn read(path: &Path) -> Result<Self, FleetError> {
        let unreadable = |error| FleetError::Unreadable { path: path.to_owned(), error };
        let no_scenario = |what| FleetError::NoScenario { path: path.to_owned(), what };
        if std::fs::metadata(path).map_err(unreadable)?.len() > FLEET_BYTES_MAX {
            return Err(no_scenario(format!("larger than {FLEET_BYTES_MAX} bytes")));
        }
        let bytes = std::fs::read(path).map_err(unreadable)?;
        let text = homing_types::text::decode(&bytes).map_err(|e| no_scenario(e.to_string()))?;
        let mut fleet: Self =
            toml::from_str(&text).map_err(|e| no_scenario(describe_error(&e, &text)))?;
        if let (Some(events), Some(folder)) = (&fleet.events, path.parent()) {
            fleet.events = Some(folder.join(events));
        }
        Ok(fleet)
    }

    /// Validates the scenario, reads its event log and fills in defaults.
    ///
    /// # Errors
    /// Returns [`FleetError`] for the first invalid field.
    pub fn check(&mut self) -> Result<Option<EventLog>, FleetError> {
        let both = self.sessions.is_some() && self.events.is_some();
        ensure(!both, "events", "cannot be combined with sessions")?;
        let log = self.events.as_deref().map(EventLog::read).transpose()?;
        if let Some(log) = &log {
            self.follow(log)?;
        } else if self.duration == UNSPECIFIED {
            self.duration = Span::seconds(DURATION_SECONDS);
        }
        self.check_without_log()?;
        Ok(log)
    }

    /// Validates everything except the event log.
    pub(crate) fn check_without_log(&self) -> Result<(), FleetError> {
        let short = |text: &str| text.len() <= TEXT_BYTES_MAX;
        ensure(short(&self.name) && !self.name.is_empty(), "name", "must be 1 to 500 bytes long")?;
        ensure(short(&self.about), "about", "must be at most 500 bytes long")?;
        self.check_strategy()?;
        self.check_place()?;
        if let Some(fault) = self.sessions.and_then(|s| s.fault()) {
            return Err(FleetError::Field { field: "sessions", what: fault });
        }
        self.check_size()
    }

    /// Takes the fleet size and duration from the log.
    fn follow(&mut self, log: &EventLog) -> Result<(), FleetError> {
        self.agents = log.most;
        let length = Span((log.length() + Duration::from_secs(1)).max(Duration::from_secs(60)));
        let most = DURATION_SECONDS_MAX.min(AGENT_SECONDS_MAX / log.most.max(1) as f64).floor();
        let most = Span::seconds(most - self.warmup.as_seconds());
        if self.duration > length {
            let whole = self.duration != UNSPECIFIED || length < most;
            self.duration = if whole { length } else { most };
        }
        ensure(log.most >= AGENTS_MIN, "events", "the log never has two agents online at once")
    }

    fn check_strategy(&self) -> Result<(), FleetError> {
        let invalid = |what| FleetError::Field { field: "k, alpha, cluster_size", what };
        self.config().check().map_err(|e| invalid(e.to_string()))?;
        let reference = self.strategy.is_reference();
        ensure(!reference, "strategy", "reference strategies require `homing lab compare`")?;
        let chord = self.strategy == Strategy::Chord && self.forge;
        ensure(!chord, "forge", "not supported with the chord strategy")
    }

    fn check_place(&self) -> Result<(), FleetError> {
        let rtt = |s: Span| (0.002..=10.0).contains(&s.as_seconds());
        ensure(rtt(self.rtt), "rtt", "must be between 2ms and 10s")?;
        ensure(self.relay_rtt.as_seconds() <= 10.0, "relay_rtt", "must be at most 10s")?;

        ensure_at_most(self.loss, 0.5, "loss")?;
        let reclaim = (0.0..1.0).contains(&self.reclaim);
        ensure(reclaim, "reclaim", "must be at least 0 and less than 1")?;
        ensure_at_most(self.adversaries, 0.5, "adversaries")?;
        ensure(!self.forge || self.adversaries > 0.0, "forge", "needs adversaries")?;

        let uplink = self.uplink_bytes_per_second.is_none_or(|u| (1e3..=1e12).contains(&u));
        ensure(uplink, "uplink_bytes_per_second", "must be at least 1000")?;
        let nat = self.nat.is_valid();
        ensure(nat, "nat", "shares cannot be negative, and at least one must be positive")?;

        let few = self.regions.len() <= REGIONS_MAX;
        ensure(few, "regions", format!("at most {REGIONS_MAX} are allowed"))?;
        for (i, region @ Region { name, share, .. }) in self.regions.iter().enumerate() {
            let needs = format!("{name} needs a positive share and an rtt between 2ms and 10s");
            ensure(*share > 0.0 && share.is_finite() && rtt(region.rtt), "regions", needs)?;
            let twice = self.regions[..i].iter().any(|r| r.name == *name);
            ensure(!twice, "regions", format!("{name} is listed twice"))?;
        }

        for route @ Route { from, to, .. } in &self.routes {
            let known = |name: &str| self.regions.iter().any(|r| r.name == name);
            let must = format!("{from} to {to} must connect two different, defined regions");
            ensure(known(from) && known(to) && from != to, "routes", must)?;
            ensure(rtt(route.rtt), "routes", "rtt must be between 2ms and 10s")?;
        }
        match Route::repeated(&self.routes) {
            Some(r) => ensure(false, "routes", format!("{} to {} is listed twice", r.from, r.to)),
            None => Ok(()),
        }
    }

    fn check_size(&self) -> Result<(), FleetError> {
        let (n, total) = (self.agents, self.total_seconds());
        let range = format!("must be between {AGENTS_MIN} and {AGENTS_MAX}, got {n}");
        ensure((AGENTS_MIN..=AGENTS_MAX).contains(&n), "agents", range)?;
        let long = self.duration.as_seconds() >= 30.0 && total <= DURATION_SECONDS_MAX;
        ensure(long, "duration", "must be between 30s and one week, including the warm-up")?;
        let slow = format!("simulating {n} agents for {total:.0} s would take days");
        ensure(total * n as f64 <= AGENT_SECONDS_MAX, "duration", slow)?;
        let records = self.records.is_none_or(|r| (1..=n).contains(&r));
        ensure(records, "records", format!("must be between 1 and the number of agents ({n})"))?;
        ensure_at_most(self.lookups_per_minute, LOOKUPS_PER_MINUTE_MAX, "lookups_per_minute")
    }

    /// Returns how many of `jobs` parallel trials fit in memory.
    ///
    /// # Errors
    /// Returns [`FleetError::Memory`] if none does.
    pub fn jobs_that_fit(&self, jobs: usize, free_bytes: u64) -> Result<usize, FleetError> {
        let each = self.agents as u64 * AGENT_BYTES + (64 << 20);
        let (needed_mb, free_mb) = (each >> 20, free_bytes >> 20);
        match usize::try_from(free_bytes / each).unwrap_or(usize::MAX) {
            0 => Err(FleetError::Memory { agents: self.agents, needed_mb, free_mb }),
            fitting => Ok(jobs.min(fitting).max(1)),
        }
    }

    /// Returns the warm-up plus the measurement period.
    pub(crate) fn total_seconds(&self) -> f64 {
        self.warmup.as_seconds() + self.duration.as_seconds()
    }

    pub(crate) fn settings(&self, log: Option<&EventLog>, events_max: u64) -> Settings {
        Settings {
            config: self.config(),
            topology: self.topology(),
            uplink: self.uplink_bytes_per_second.map(|rate| Uplink { rate, queue: UPLINK_QUEUE }),
            seeds: SEEDS_PER_JOIN,
            all_serve: self.nat.public_share() * (self.agents as f64) < self.k as f64,
            sessions: self.sessions,
            session_hint: self.session_hint(log),
            lookups_per_node_second: self.lookups_per_minute / 60.0,
            publishers: self.records.unwrap_or(usize::MAX),
            adversaries: self.adversaries,
            forge: self.forge,
            events_max,
            ..Settings::default()
        }
    }

    fn topology(&self) -> Topology {
        let ms = |span: Span| span.as_seconds() * 1e3;
        let between = |a: &Region, b: &Region| {
            let route = self.routes.iter().find(|route| route.joins(&a.name, &b.name));
            ms(if a.name == b.name { a.rtt } else { route.map_or(self.rtt, |route| route.rtt) })
        };
        let row = |a| self.regions.iter().map(|b| between(a, b)).collect();
        Topology {
            latency: if self.plane { Latency::Plane } else { Latency::Constant },
            rtt_ms: ms(self.rtt),
            region_shares: self.regions.iter().map(|region| region.share).collect(),
            region_rtt_ms: self.regions.iter().map(row).collect(),
            nat: self.nat,
            relay_rtt_ms: ms(self.relay_rtt),
            loss: self.loss,
        }
    }

    pub(crate) fn config(&self) -> Config {
        let (k, alpha, default) = (self.k, self.alpha, Config::default());
        let base = Config { k, alpha, alpha_last: default.alpha_last.min(k), ..default };
        self.strategy.config(base, self.cluster_size)
    }

    /// Returns the expected mean session length.
    pub(crate) fn session_hint(&self, log: Option<&EventLog>) -> Duration {
        let of_log = log.map(EventLog::turnover_per_hour).filter(|t| *t > 0.0);
        let seconds = match (of_log, self.sessions) {
            (Some(turnover), _) => 3_600.0 / turnover,
            (None, Some(sessions)) => sessions.mean_seconds(),
            (None, None) => 86_400.0,
        };
        Duration::from_secs_f64(seconds)
    }
}

/// Formats a TOML error with its line number.
fn describe_error(error: &toml::de::Error, text: &str) -> String {
    let what = error.message().replace('\n', " ");
    let Some(span) = error.span() else { return what };
    let line = text[..span.start.min(text.len())].matches('\n').count() + 1;
    let has_nbsp = text.lines().nth(line - 1).is_some_and(|text| text.contains('\u{a0}'));
    let note = if has_nbsp { " (the line contains a non-breaking space)" } else { "" };
    format!("line {line}: {what}{note}")
}
