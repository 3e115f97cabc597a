//! `cargo xtask cluster` tests the image with Podman, and the Helm chart and sidecars on Kubernetes.
//!
//! `packaging/tests/cluster.sh` does the work, in namespaces of its own.

use std::path::Path;

use anyhow::{Result, bail};

use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, package, run};

/// The tools that Debian lacks, from conda-forge.
const TOOLS: [&str; 6] = [
    "kubernetes-server=1.34.3",
    "kubernetes-node=1.34.3",
    "kubernetes-client=1.34.3",
    "kubernetes-helm=4.2.0",
    "etcd=3.4.16",
    "coredns=1.8.4",
];

/// Packages the image unless `args` name a ready one, and runs the script.
pub fn all(root: &Path, args: &[String]) -> Result<bool> {
    let target = root.join(run::target_dir(root));
    let packages = match args {
        [flag, dir] if flag == "--packages" => std::path::absolute(dir)?,
        [] | [_, _] if args.first().is_none_or(|flag| flag == "--binary") => {
            package::main(root, &[&["image".to_owned()], args].concat())?;
            target.join("packages")
        }
        _ => bail!(
            "unknown arguments `{}`; expected --binary PATH or --packages DIR",
            args.join(" ")
        ),
    };
    let tools = target.join("cluster-tools");
    install_tools(root, &tools)?;
    let mut path = tools.join("bin:").into_os_string();
    path.extend(std::env::var_os("PATH"));
    let script = run::program(root, "bash", &["packaging/tests/cluster.sh"]);
    let script = script.arg(packages).env("PATH", path);
    let mut report = Report::default();
    report.part("cluster", || Tally::of_libtest(&script.stream()?).not_empty());
    Ok(report.finish())
}

/// Installs Kubernetes in `dir`, unless it is there or on `PATH`.
fn install_tools(root: &Path, dir: &Path) -> Result<()> {
    if run::is_installed("kube-apiserver") {
        return Ok(());
    }
    foreign::conda_install(root, dir, &TOOLS)
}
