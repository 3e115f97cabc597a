//! Builds a fleet from a scenario file and the flags that override it.

use std::path::PathBuf;

use clap::Args;
use homing_api::{ApiError, Code};
use homing_sim::lab::fleet::{NatMix, Region, Route};
use homing_sim::lab::{Fleet, Lifetimes, Model, Span, Strategy};

use super::runner::fleet_error;

/// Flags that describe the simulated fleet.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Fleet")]
pub(super) struct FleetFlags {
    /// Scenario file (TOML); flags override its fields
    scenario: Option<PathBuf>,
    /// Number of concurrent agents, 2 to 200000 [default: 300]
    #[arg(long, value_name = "N", conflicts_with = "events")]
    agents: Option<usize>,
    /// Discovery strategy: kademlia, kademlia-no-pns, reactive, cluster or chord [default:
    /// kademlia]
    #[arg(long, value_name = "STRATEGY")]
    strategy: Option<Strategy>,
    /// Simulated time to measure [default: 15m, or all of --events]
    #[arg(long, value_name = "TIME")]
    duration: Option<Span>,
    /// Simulated time before measuring starts [default: 5m]
    #[arg(long, value_name = "TIME")]
    warmup: Option<Span>,
    /// Median agent lifetime [default: no churn]
    #[arg(long, value_name = "TIME", conflicts_with_all = ["mean", "events"])]
    median: Option<Span>,
    /// Mean agent lifetime
    #[arg(long, value_name = "TIME", conflicts_with = "events")]
    mean: Option<Span>,
    /// Lifetime distribution: exponential, weibull, log-normal, pareto or fixed [default:
    /// exponential]
    #[arg(long, value_name = "MODEL", conflicts_with = "events")]
    model: Option<Model>,
    /// Shape parameter of the distribution [default: 0.5 for weibull, otherwise 1.5]
    #[arg(long, value_name = "NUMBER", conflicts_with = "events")]
    shape: Option<f64>,
    /// Replay joins and leaves from a log written by `homing lab record`
    #[arg(long, value_name = "FILE")]
    events: Option<PathBuf>,
    /// Number of agents that publish a record [default: all]
    #[arg(long, value_name = "N")]
    records: Option<usize>,
    /// Lookups per agent per minute [default: 1]
    #[arg(long, value_name = "RATE")]
    lookups: Option<f64>,
    /// Add a region with its share of agents and its RTT, such as eu=2:15ms; may be repeated
    #[arg(long, value_name = "NAME=SHARE:RTT", value_parser = region)]
    region: Vec<Region>,
    /// Round-trip time between two regions, such as eu,us=90ms
    #[arg(long, value_name = "FROM,TO=RTT", value_parser = route)]
    route: Vec<Route>,
    /// Median round trip [default: 80ms]
    #[arg(long, value_name = "TIME")]
    rtt: Option<Span>,
    /// Mix of NAT types, such as public=3,mapped=6,symmetric=1
    #[arg(long, value_name = "SHARES", value_parser = nat)]
    nat: Option<NatMix>,
    /// Packet loss rate, 0 to 0.5
    #[arg(long, value_name = "SHARE")]
    loss: Option<f64>,
    /// Each agent's uplink in bytes per second [default: unlimited]
    #[arg(long, value_name = "BYTES")]
    uplink: Option<f64>,
    /// Fraction of malicious agents, 0 to 0.5
    #[arg(long, value_name = "SHARE")]
    adversaries: Option<f64>,
    /// Make malicious agents return forged records
    #[arg(long)]
    forge: bool,
    /// Fraction of agents to kill at the end to measure recovery [default: 0.1]
    #[arg(long, value_name = "SHARE")]
    reclaim: Option<f64>,
    /// Replication factor and lookup width [default: 20]
    #[arg(long, value_name = "N")]
    k: Option<usize>,
    /// Requests in flight per lookup [default: 3]
    #[arg(long, value_name = "N")]
    alpha: Option<usize>,
    /// Size above which a cluster splits [default: 64]
    #[arg(long, value_name = "N")]
    cluster_size: Option<u16>,
}

impl FleetFlags {
    /// Builds the fleet without validating it.
    pub(super) fn fleet(&self) -> Result<Fleet, ApiError> {
        let mut fleet = match &self.scenario {
            Some(path) => Fleet::read(path).map_err(|e| fleet_error(&e))?,
            None => Fleet::default(),
        };
        if self.scenario.is_some() && fleet == Fleet::default() {
            crate::output::inform("note: the scenario file is empty or contains only defaults");
        }

        if let Some(Route { from, to, .. }) = Route::repeated(&self.route) {
            return Err(ApiError::new(Code::Usage, format!("--route {from},{to} is listed twice"))
                .hint("routes apply in both directions; remove one"));
        }

        macro_rules! take {
            ($($flag:ident => $field:ident),*) => {
                $(if let Some(value) = self.$flag.clone() { fleet.$field = value; })*
            };
        }
        take!(agents => agents, strategy => strategy, duration => duration, warmup => warmup,
            lookups => lookups_per_minute, rtt => rtt, nat => nat, loss => loss,
            adversaries => adversaries, reclaim => reclaim, k => k, alpha => alpha,
            cluster_size => cluster_size);
        fleet.forge |= self.forge;
        fleet.records = self.records.or(fleet.records);
        fleet.uplink_bytes_per_second = self.uplink.or(fleet.uplink_bytes_per_second);
        fleet.events = self.events.clone().or(fleet.events);

        // The scenario's routes name its own regions, so they go when those are replaced.
        if !self.region.is_empty() {
            (fleet.regions, fleet.routes) = (self.region.clone(), Vec::new());
        }
        fleet.routes.retain(|r| !self.route.iter().any(|given| given.joins(&r.from, &r.to)));
        fleet.routes.extend(self.route.iter().cloned());
        if self.rtt.is_some() && !is_rtt_used(&fleet) {
            let message = "--rtt has no effect because every pair of regions has a route";
            return Err(
                ApiError::new(Code::Usage, message).hint("remove --rtt or one of the routes")
            );
        }

        self.sessions(&mut fleet);
        Ok(fleet)
    }

    /// Rejects `--cluster-size` unless one of the simulated strategies has clusters.
    pub(super) fn check_cluster_size(&self, strategies: &[Strategy]) -> Result<(), ApiError> {
        if self.cluster_size.is_none() || strategies.contains(&Strategy::Cluster) {
            return Ok(());
        }
        Err(ApiError::new(Code::Usage, "--cluster-size requires the strategy cluster")
            .hint("select it with --strategy or --strategies, or remove --cluster-size"))
    }

    /// Rejects flags for settings that `compare` varies.
    pub(super) fn check_compared(&self) -> Result<(), ApiError> {
        let hint_turnover = "homing lab compare --turnover 20%,100%; --model and --shape are kept";
        let given = [
            ("--strategy", self.strategy.is_some(), "homing lab compare --strategies LIST"),
            ("--median", self.median.is_some(), hint_turnover),
            ("--mean", self.mean.is_some(), hint_turnover),
            (
                "--events",
                self.events.is_some(),
                "replay it with `lab simulate`, once for each --strategy",
            ),
        ];
        let Some((flag, _, hint)) = given.into_iter().find(|(_, given, _)| *given) else {
            return Ok(());
        };
        let message = format!("{flag} cannot be used with compare, which varies this setting");
        Err(ApiError::new(Code::Usage, message).hint(hint))
    }

    fn sessions(&self, fleet: &mut Fleet) {
        let given = (self.median, self.mean, self.model, self.shape);
        if given == (None, None, None, None) {
            return;
        }
        let mut sessions = fleet.sessions.unwrap_or_default();
        if self.median.is_some() || self.mean.is_some() {
            (sessions.median, sessions.mean) = (self.median, self.mean);
        }
        if let Some(model) = self.model {
            sessions = Lifetimes { model, shape: None, ..sessions };
        }
        sessions.shape = self.shape.or(sessions.shape);
        fleet.sessions = Some(sessions);
    }
}

/// Returns whether any pair of agents uses the default round-trip time.
fn is_rtt_used(fleet: &Fleet) -> bool {
    let regions = &fleet.regions;
    let routed = |a: &Region, b: &Region| fleet.routes.iter().any(|r| r.joins(&a.name, &b.name));
    let open = |(i, a): (usize, &Region)| regions[i + 1..].iter().any(|b| !routed(a, b));
    regions.is_empty() || regions.iter().enumerate().any(open)
}

fn span(text: &str) -> Result<Span, String> {
    text.parse::<Span>().map_err(|e| e.to_string())
}

fn number(text: &str) -> Result<f64, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number"))
}

fn region(text: &str) -> Result<Region, String> {
    let (name, rest) = text.split_once('=').ok_or("expected NAME=SHARE:RTT, such as eu=2:15ms")?;
    let (share, rtt) = rest.split_once(':').ok_or("expected NAME=SHARE:RTT, such as eu=2:15ms")?;
    Ok(Region { name: name.to_owned(), share: number(share)?, rtt: span(rtt)? })
}

fn route(text: &str) -> Result<Route, String> {
    let (ends, rtt) = text.split_once('=').ok_or("expected FROM,TO=RTT, such as eu,us=90ms")?;
    let (from, to) = ends.split_once(',').ok_or("expected FROM,TO=RTT, such as eu,us=90ms")?;
    Ok(Route { from: from.to_owned(), to: to.to_owned(), rtt: span(rtt)? })
}

fn nat(text: &str) -> Result<NatMix, String> {
    let mut mix = NatMix { public: 0.0, mapped: 0.0, symmetric: 0.0 };
    let mut reported = Vec::new();
    for part in text.split(',') {
        let (name, share) = part.split_once('=').ok_or("public=3,mapped=6,symmetric=1")?;
        let share = number(share)?;
        match name {
            "public" => mix.public = share,
            "mapped" => mix.mapped = share,
            "symmetric" => mix.symmetric = share,
            _ => return Err(format!("expected public, mapped or symmetric, got {name:?}")),
        }
        if reported.contains(&name) {
            return Err(format!("{name} is listed twice"));
        }
        reported.push(name);
    }
    Ok(mix)
}
