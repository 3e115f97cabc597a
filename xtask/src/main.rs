//! Development tasks, run with `cargo xtask`.
//!
//! `test` and `ci` end with `N passed, N failed, N skipped`. A check that cannot run on this
//! machine is reported as skipped, with the reason. If `CI` is set, most skips count as failures.

mod bench;
mod ci;
mod cluster;
mod console;
mod deny;
mod failures;
mod foreign;
mod jobs;
mod mac;
mod matrix;
mod output;
mod package;
mod platform;
mod report;
mod run;
mod sdk;
mod static_binary;
mod suites;
mod system;
mod tally;
mod test;
mod texts;
mod tidy;
mod times;
mod typescript;
mod years;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};

const USAGE: &str = "\
usage: cargo xtask <command>

  test               Run the gate: unit tests, and real daemons for every feature
    --all            Run every test; as root, install the system packages that they need
    --area NAME      Run only one subject of xtask/areas.txt; repeatable
    --checks         Also run the lints, as .ci/run does; with --all, every check of `ci`
    --quick          Run the gate, which is the default
  ci                 Check formatting, lints, documentation, tidy and licences
  years              Run twenty daemons of a fleet through 400 days on a moved clock
  cluster            Test the image with Podman, and the Helm chart on a real cluster
    --binary PATH    Package this binary instead of building the static one
    --packages DIR   Use the image that `package image` has left in DIR
  static             Build only the static binary and print its path
  mac                Lint for both Mac targets and link one, on Linux; runs nothing
  sdk                Test and lint only the SDKs, with $HOMING_BIN if it is set
  generate           Regenerate the OpenAPI documents and the SDKs' models
  tidy               Check the repository's conventions and spelling
  screenshots [DIR]  Save every screen of the web console in light and dark
  texts [--seed N]   Print 60 random texts for a wording review
  package [KIND]     Build the packages, or one of: tar, deb, wheel, npm, image
    --target ARCH    Also package for aarch64 or x86_64, with one image for both
    --binary PATH    Package this binary instead of building the static one; repeatable
    --test           Build all packages twice, compare them and install them
  bench [ARGS]       Run benchmarks on this machine";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match dispatch(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs a task and returns whether its checks passed.
fn dispatch(args: &[String]) -> Result<bool> {
    let (command, rest) = args.split_first().map_or(("", args), |(c, r)| (c.as_str(), r));
    let root = run::workspace_root();
    match (command, rest) {
        ("test", rest) => test::main(&root, rest),
        ("years", []) => years::all(&root),
        ("cluster", rest) => cluster::all(&root, rest),
        ("ci", []) => ci::all(&root),
        ("static", []) => {
            println!("{}", static_binary::build(&root, platform::Arch::NATIVE)?.display());
            Ok(true)
        }
        ("mac", []) => mac::all(&root),
        ("sdk", []) => sdk::all(&root),
        ("generate", []) => sdk::generate(&root),
        ("tidy", []) => tidy::all(&root),
        ("screenshots", [] | [_]) => console::screenshots(&root, rest.first()),
        ("texts", []) => texts::print_sample(&root, None),
        ("texts", [flag, seed]) if flag == "--seed" => {
            texts::print_sample(&root, Some(seed.parse().context("--seed must be a number")?))
        }
        ("package", rest) => package::main(&root, rest),
        ("bench", rest) => bench::all(&root, rest),
        ("help" | "--help" | "-h", _) => {
            println!("{USAGE}");
            Ok(true)
        }
        _ => bail!("unknown command line `{}`\n\n{USAGE}", args.join(" ")),
    }
}
