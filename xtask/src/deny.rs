//! Installs `cargo-deny`, and checks the dependencies against `deny.toml`.
//!
//! Advisories need the network and change without a commit, so a scheduled workflow checks them.

use std::path::Path;

use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, run};

const PROGRAM: &str = "cargo-deny";
/// The latest version on conda-forge. A newer one would have to be compiled, which takes minutes.
const VERSION: &str = "0.19.0";

/// Checks bans, licences and sources.
pub fn check(root: &Path, report: &mut Report) {
    let Some(program) = install(root) else {
        return report.skip("deny", "cargo-deny could not be installed");
    };
    let deny = run::program(root, &program, &["--locked", "check", "bans", "licenses", "sources"]);
    report.part("deny", || Ok(Tally::one(deny.stream()?.success)));
}

/// Returns the pinned program. Compiling it takes minutes, so that is tried last.
fn install(root: &Path) -> Option<String> {
    let is_pinned = |program: &str| {
        let version = run::program(root, program, &["--version"]).text();
        version.is_ok_and(|text| text == format!("{PROGRAM} {VERSION}\n"))
    };
    if is_pinned(PROGRAM) {
        return Some(PROGRAM.into());
    }
    let folder = root.join(run::target_dir(root)).join(format!("deny-tools-{VERSION}"));
    let program = folder.join("bin").join(PROGRAM).to_string_lossy().into_owned();
    let is_installed = is_pinned(&program)
        || foreign::conda_install(root, &folder, &[&format!("{PROGRAM}=={VERSION}")]).is_ok()
        || foreign::cargo_install(root, &folder, &format!("{PROGRAM}@{VERSION}"));
    is_installed.then_some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With another version, every run would compile the pinned one.
    #[test]
    fn the_workflows_install_the_pinned_version() {
        for name in ["advisories.yml", "gate.yml", "release.yml"] {
            let path = run::workspace_root().join(".github/workflows").join(name);
            let workflow = std::fs::read_to_string(path).unwrap();
            assert!(workflow.contains(&format!("tool: {PROGRAM}@{VERSION}\n")), "{name}");
        }
    }
}
