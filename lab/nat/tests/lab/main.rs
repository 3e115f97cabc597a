//! The lab's scenarios. A custom harness runs the timed ones alone, stops a run that hangs and
//! reports skips with their reasons. It accepts the usual arguments (name filters, `--list`,
//! `--exact`, `--skip WORD`, `--test-threads`) and never captures output.
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr)]

mod addresses;
mod choices;
mod clouds;
mod containers;
mod detours;
mod diagnosis;
mod families;
mod faults;
mod flavours;
mod fleets;
mod harness;
mod lane_faults;
mod lanes;
mod laptop;
mod leases;
mod matrix;
mod members;
mod moves;
mod names;
mod outages;
mod pairs;
mod ports;
mod programs;
mod public;
mod random;
mod references;
mod relays;
mod sessions;
mod sixty_days;
mod stand_ins;
mod strangers;
mod stripes;
mod subnet;
mod testbed;
mod tun;
mod uplinks;
mod workload;
mod world;

use std::process::ExitCode;

fn main() -> ExitCode {
    harness::run(&[
        // The longest scenario starts first.
        sixty_days::SCENARIOS,
        outages::SCENARIOS,
        flavours::SCENARIOS,
        pairs::SCENARIOS,
        matrix::SCENARIOS,
        ports::SCENARIOS,
        choices::SCENARIOS,
        containers::SCENARIOS,
        subnet::SCENARIOS,
        diagnosis::SCENARIOS,
        families::SCENARIOS,
        moves::SCENARIOS,
        relays::SCENARIOS,
        uplinks::SCENARIOS,
        laptop::SCENARIOS,
        faults::SCENARIOS,
        detours::SCENARIOS,
        random::SCENARIOS,
        fleets::SCENARIOS,
        stand_ins::SCENARIOS,
        clouds::SCENARIOS,
        addresses::SCENARIOS,
        public::SCENARIOS,
        leases::SCENARIOS,
        names::SCENARIOS,
        strangers::SCENARIOS,
        tun::SCENARIOS,
        lanes::SCENARIOS,
        lane_faults::SCENARIOS,
        stripes::SCENARIOS,
        sessions::SCENARIOS,
        programs::SCENARIOS,
        references::SCENARIOS,
    ])
}
