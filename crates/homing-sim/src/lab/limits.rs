//! Limits on lab scenarios and input files.

/// Maximum number of concurrent agents in a trial.
pub const AGENTS_MAX: usize = 200_000;
/// Minimum number of agents in a trial.
pub const AGENTS_MIN: usize = 2;
/// Memory budget per simulated agent, including messages in flight.
pub const AGENT_BYTES: u64 = 60_000;
/// Longest simulated time of one trial, in seconds: a week.
pub const DURATION_SECONDS_MAX: f64 = 7.0 * 86_400.0;
/// Maximum agent-seconds per trial. Larger trials would take days.
pub const AGENT_SECONDS_MAX: f64 = 2e9;
/// Maximum number of regions.
pub const REGIONS_MAX: usize = 64;
/// Longest event log, in lines.
pub const LOG_LINES_MAX: usize = 1_000_000;
/// Largest event log, in bytes.
pub const LOG_BYTES_MAX: u64 = 256 << 20;
/// Longest line of an event log, in bytes.
pub const LOG_LINE_BYTES_MAX: usize = 1_024;
/// Longest time between the first and the last line of an event log, in seconds: 100 years.
pub const LOG_SECONDS_MAX: f64 = 100.0 * 365.25 * 86_400.0;
/// Largest time in an event log, in seconds: the end of the year 9999, counted from 1970.
pub const LOG_AT_SECONDS_MAX: f64 = 253_402_300_800.0;
/// Largest scenario file, in bytes.
pub const FLEET_BYTES_MAX: u64 = 1 << 20;
/// Maximum length of a scenario's name or description.
pub const TEXT_BYTES_MAX: usize = 500;
/// Maximum number of trials per run.
pub const TRIALS_MAX: usize = 5_000;
/// Event rate above which a trial counts as diverged. A healthy network needs one to eight.
pub const EVENTS_PER_AGENT_SECOND_MAX: f64 = 30.0;
/// Minimum number of events before a trial can count as diverged.
pub const EVENTS_MIN: u64 = 5_000_000;
/// Maximum number of agents sampled per convergence check.
pub const SAMPLED_AGENTS_MAX: usize = 300;
/// Maximum lookup rate per agent.
pub const LOOKUPS_PER_MINUTE_MAX: f64 = 600.0;

const _: () = assert!(AGENTS_MIN >= 2 && AGENTS_MAX as u64 * AGENT_BYTES < 16 << 30);
