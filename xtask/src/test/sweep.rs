//! Runs the simulator's sweep, with seeds that no earlier run has tried.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use anyhow::Result;

use crate::output::say;
use crate::run::{self, Completion};
use crate::suites::SIMULATOR_PROFILE;
use crate::tally::Tally;

/// Each scenario with the number of its seeds and agents.
const SWEEPS: [(&str, u32, u32); 2] = [("swarm", 100, 200), ("busy-fleet", 20, 20)];

/// Runs the program that [`crate::suites::build_simulator`] has made.
pub fn run(root: &Path) -> Result<Tally> {
    // The standard library keys each hasher at random. Half of the bits are easier to copy.
    let first = format!("{:#x}", RandomState::new().hash_one(()) >> 32);
    let program = root.join(run::target_dir(root)).join(SIMULATOR_PROFILE).join("homing-sim");
    let mut tally = Tally::default();
    for (scenario, seeds, agents) in SWEEPS {
        let size = format!("--seeds {seeds} --agents {agents}");
        let line = format!("sweep --scenario {scenario} --first-seed {first} {size}");
        say!("cargo sim {line}");
        let args: Vec<_> = line.split(' ').collect();
        tally += of_sweep(&run::program(root, &program.to_string_lossy(), &args).stream()?);
    }
    Ok(tally)
}

/// Parses a summary such as `200 seeds, 1 failed`, counting each seed as a test.
fn of_sweep(ended: &Completion) -> Tally {
    let counted = ended.lines.iter().find_map(|line| {
        let (seeds, failed) = line.strip_suffix(" failed")?.split_once(" seeds, ")?;
        let seeds: usize = seeds.parse().ok()?;
        let failed = failed.parse().ok()?;
        Some(Tally { passed: seeds.checked_sub(failed)?, failed, ..Tally::default() })
    });
    match counted {
        Some(tally) if ended.success == (tally.failed == 0) && tally != Tally::default() => tally,
        _ => Tally::one(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sweeps_own_count_is_taken_when_it_agrees_with_its_exit() {
        let ended = |success, line: &str| Completion { success, lines: vec![line.into()] };
        let counted = Tally { passed: 199, failed: 1, ..Tally::default() };
        assert_eq!(of_sweep(&ended(false, "200 seeds, 1 failed")), counted);
        assert_eq!(of_sweep(&ended(true, "200 seeds, 1 failed")), Tally::one(false));
        assert_eq!(of_sweep(&ended(true, "0 seeds, 0 failed")), Tally::one(false), "nothing ran");
        assert_eq!(of_sweep(&ended(false, "error: no such scenario")), Tally::one(false));
    }
}
