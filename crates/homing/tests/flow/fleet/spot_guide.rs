//! Runs the `console` blocks of the guide to spot instances, with a home for each prompt.
//!
//! Each line of output in the guide must appear. `…` stands for any text, and spacing is ignored.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use homing_testing::{skip, until};

use crate::support::{Finished, Home, binary, finished, relay};

const GUIDE: &str = include_str!("../../../../../docs/guides/spot.md");
/// Commands that change nothing. They are repeated, because the test types faster than a reader.
const QUESTIONS: [&str; 3] = ["curl ", "homing services", "homing audit history"];

#[derive(Debug)]
struct Step {
    host: &'static str,
    command: String,
    output: Vec<&'static str>,
}

fn steps() -> Vec<Step> {
    let blocks = GUIDE.split("```console\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let mut lines = blocks.flat_map(str::lines);
    let mut steps: Vec<Step> = Vec::new();
    while let Some(line) = lines.next() {
        let Some((host, command)) = line.split_once("$ ") else {
            steps.last_mut().unwrap().output.push(line);
            continue;
        };
        let mut command = command.to_owned();
        while command.ends_with('\\') {
            command = format!("{command}\n{}", lines.next().unwrap());
        }
        steps.push(Step { host, command, output: Vec::new() });
    }
    steps
}

fn run(step: &Step, home: &Home, shared: &Path, relay: &str) -> Finished {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    shell.args(["-ec", &step.command]).current_dir(home.dir()).env_clear();
    shell.env("PATH", format!("{}:{path}", shared.join("bin").display()));
    shell.env("HOMING_HOME", home.dir()).env("HOMING_LISTEN", "127.0.0.1:0");
    // All homes share one host name.
    shell.env("HOMING_AUDIT_PLACE", step.host);
    shell.env("RELAY_URL", relay).env("SECRETS", shared).env("SITE", shared.join("site"));
    finished(shell.output().unwrap())
}

fn is_as_printed(step: &Step, done: &Finished) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let said: Vec<_> = done.stdout.lines().chain(done.stderr.lines()).map(squeeze).collect();
    let appears = |printed: &&str| {
        said.iter().any(|line| {
            let mut parts = printed.split('…').map(squeeze);
            parts.try_fold(line.as_str(), |rest, part| Some(rest.split_once(&part)?.1)).is_some()
        })
    };
    done.code == 0 && step.output.iter().filter(|line| **line != "…").all(appears)
}

#[test]
fn the_commands_of_the_spot_guide_work_as_printed() {
    if Command::new("curl").arg("--version").output().is_err() {
        return skip("the guide to spot instances", "`curl` is missing");
    }
    let shared = tempfile::tempdir().unwrap();
    let shared = shared.path();
    for folder in ["bin", "site"] {
        std::fs::create_dir(shared.join(folder)).unwrap();
    }
    std::os::unix::fs::symlink(binary(), shared.join("bin/homing")).unwrap();
    std::fs::write(shared.join("site/index.html"), "Hello from worker\n").unwrap();
    let (_relay, url) = relay();

    let steps = steps();
    let is_boot = |step: &&Step| step.host != "hub" && step.command.starts_with("homing up");
    let boots: Vec<_> = steps.iter().filter(is_boot).map(|step| &step.command).collect();
    assert_eq!(boots, [boots[0]; 3], "three hosts boot with one command");

    let mut homes = BTreeMap::new();
    for step in &steps {
        let home = &*homes.entry(step.host).or_insert_with(Home::new);
        let attempt = || {
            let done = run(step, home, shared, &url);
            if is_as_printed(step, &done) { Ok(()) } else { Err(done) }
        };
        if QUESTIONS.iter().any(|question| step.command.starts_with(question)) {
            until(&format!("{step:?}"), attempt);
        } else if let Err(done) = attempt() {
            panic!("{step:?}: {done:?}");
        }
    }
}
