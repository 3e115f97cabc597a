//! Checks whether this machine can run the lab.

use std::process::Command;

use anyhow::Result;
use homing_testing::{WAIT_LIMIT, exec};

use crate::nat::Nat;
use crate::topology::Lab;

/// Returns the reason if root, `ip`, `nft` or kernel support is missing.
pub fn check() -> Result<(), String> {
    let uid = output(Command::new("id").arg("-u"))?;
    if uid.trim() != "0" {
        return Err("not root: network namespaces need it".to_owned());
    }
    output(Command::new("ip").arg("-V"))?;
    output(Command::new("nft").arg("-v"))?;
    build_one().map_err(|error| format!("the kernel refuses: {error:#}"))
}

/// Builds a minimal network that uses every required kernel feature.
fn build_one() -> Result<()> {
    let lab = Lab::new()?;
    let router = lab.router(Nat::FullCone, lab.public())?;
    lab.host(router.lan()).map(drop)
}

fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let mut owned = Command::new(&program);
    owned.args(command.get_args());
    match exec::run(owned, "", WAIT_LIMIT) {
        Ok(finished) if finished.ok() => Ok(finished.stdout),
        Ok(finished) => Err(format!("`{program}` fails: {}", finished.stderr.trim())),
        Err(_) => Err(format!("`{program}` is not installed")),
    }
}
