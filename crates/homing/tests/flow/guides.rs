//! Runs the commands of the README and of every guide, as the page prints them.
//!
//! Every `sh` and `console` block runs, line by line. A prompt such as `worker$`, or a comment such
//! as `# on worker`, names the host; otherwise it is that of the previous command. Each host has its
//! own `$HOME` and variables, and all share one working directory. A page that links to "one fleet"
//! begins with [`FLEET`], the agents of the tutorial. Comments in the page say the rest:
//!
//! | comment | meaning |
//! |---|---|
//! | `<!-- not run: REASON -->` | The next block is only parsed, by `src/help/hint_tests.rs`. |
//! | `<!-- save as FILE -->` | The next block is the content of a file. |
//! | `<!-- worker$ COMMAND -->` | Does what the prose asks of the reader, or checks a result. |
//!
//! A command must succeed, unless the page shows an error. It must print the lines that the page
//! shows, where `…` is any text. Lines with digits vary, and are not compared. A command is repeated
//! until this holds, because the test types faster than a reader. `--nocapture` prints the session,
//! from which a page can take real output. The file `$TRANSCRIPT` has all output so far.

use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use homing_testing::swtpm::program;
use homing_testing::{WAIT_LIMIT, anvil, logs, skip, until, within};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use crate::flow::python::{self, python, script};
use crate::flow::sandbox::{ISOLATED, isolated};
use crate::support::{Home, binary, relay};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// `laptop` administers the fleet `research`. `planner` and `worker` are ordinary members that have
/// never been linked. Each has its name as its tag, and joined with the file `NAME.token`.
const FLEET: &str = r#"
<!-- laptop$ homing up --hostname laptop --relay "$RELAY_URL" -->
<!-- laptop$ homing fleet create research -->
<!-- laptop$ homing fleet invite research --tag worker > worker.token -->
<!-- laptop$ homing fleet invite research --tag planner > planner.token -->
<!-- worker$ homing up --hostname worker --join ./worker.token -->
<!-- planner$ homing up --hostname planner --join ./planner.token -->
"#;
/// The ports in the pages. Each is replaced with a free one.
const PORTS: [&str; 14] = [
    "53", "5353", "5354", "5432", "7400", "7401", "7421", "7422", "8000", "8080", "8545", "9000",
    "9001", "9999",
];
/// Commands that a reader leaves running, like those that end in `&`, and what they say once ready.
const LEFT_RUNNING: [(&str, &str); 6] = [
    ("homing listen ", "listening on"),
    ("homing forward ", "forwarding"),
    ("homing registry serve", "registry running"),
    ("homing topic sub ", ""),
    ("homing recv -f --json", ""),
    ("homing audit log -f", ""),
];

/// A command that runs for longer may be waiting for a server that hangs.
const SLOW_COMMAND: Duration = Duration::from_secs(10);
/// The lines of each daemon's log that describe such a wait.
const WAITS_SHOWN: usize = 3;

/// Other projects' servers: the program, the variable that names the Python environment in which a
/// page with it runs, the program's folder there, and another file that must be installed.
const SERVERS: [[&str; 4]; 2] = [
    ["brave-search-mcp-server", "HOMING_SERVER_TOOLS", "node_modules/.bin", "bin/mcp-server-time"],
    ["llama-server", "HOMING_MODEL_TOOLS", "llama/bin", "model.gguf"],
];

/// These run with the host names and ports that they print, in a network of their own.
const ISOLATED_GUIDES: [&str; 2] = ["public_https", "sandbox"];

macro_rules! guides {
    ($($name:ident)*) => {
        const GUIDES: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            follow_guide(stringify!($name));
        })*
    };
}

guides! {
    a2a anchoring attestation audit cards clients console content dht expose fleet_keys fleets
    forward getting_started handshakes install keys lab mcp mcp_import messages models monitoring
    public_https registry relays replicas sandbox spot tool_rules troubleshooting tun whole_system
}

#[test]
fn readme() {
    follow("README.md");
}

#[test]
fn every_guide_with_commands_to_run_has_a_test() {
    for file in fs::read_dir(Path::new(ROOT).join("docs/guides")).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap().replace('-', "_");
        let has_steps = !steps(&fs::read_to_string(&path).unwrap()).is_empty();
        assert_eq!(GUIDES.contains(&name.as_str()), has_steps, "{name}");
    }
}

#[test]
fn output_that_differs_from_the_page_is_noticed() {
    let page = "```console\nw-1$ x\n✓ w-1  is …ed\ntook 5 ms\n```";
    let step = &steps(page)[0];
    assert!(step.is_shown_by("✓ w-1 is trusted\ntook 9 ms", &["w-1"]));
    assert!(!step.is_shown_by("✓ w-1 is unknown\ntook 5 ms", &["w-1"]));
}

#[test]
fn a_page_that_hangs_is_described_by_its_processes_and_daemons() {
    let steps = steps("```sh\nhoming up\nhoming listen tape\n```");
    let mut hosts = Hosts::new(Vec::new(), &steps);
    for step in &steps {
        hosts.attempt(step, &[]).unwrap();
    }
    let state = hosts.state();
    assert!(state.contains("homing listen tape") && state.contains("no peers yet"), "{state}");
    let log = r#"{"timestamp":"2027-01-03T08:13:45.4Z","fields":{"message":"waiting for room"}}"#;
    assert_eq!(latest_waits(&format!("{log}\nother")), "08:13:45 room; ");
}

fn follow_guide(name: &str) {
    let run = || follow(&format!("docs/guides/{}.md", name.replace('_', "-")));
    if ISOLATED_GUIDES.contains(&name) {
        return isolated(&format!("flow::guides::{name}"), run);
    }
    run();
}

fn follow(file: &str) {
    let page = fs::read_to_string(Path::new(ROOT).join(file)).unwrap();
    let setup = if page.contains("one fleet]") { FLEET } else { "" };
    let page = format!("{setup}{page}");
    let is_isolated = std::env::var_os(ISOLATED).is_some();
    let steps = steps(&if is_isolated { page } else { with_free_ports(&page) });
    let Some(tools) = tool_folders(file, &steps) else { return };
    for step in &steps {
        assert!(
            is_isolated || step.stays_on_this_machine(),
            "{file} must mark this as not run: {step:?}"
        );
    }
    let names: Vec<_> = steps.iter().map(|step| step.host.as_str()).collect();
    let mut hosts = Hosts::new(tools, &steps);
    for step in &steps {
        let done = within(WAIT_LIMIT, &format!("{file}: {step:?}"), || hosts.attempt(step, &names));
        done.unwrap_or_else(|failure| panic!("{failure}{}", hosts.slow_state));
    }
}

#[derive(Debug)]
struct Step {
    host: String,
    command: String,
    output: Vec<String>,
}

impl Step {
    /// Returns whether `said` has the output that the page shows. Digits in `hosts` do not vary.
    fn is_shown_by(&self, said: &str, hosts: &[&str]) -> bool {
        let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        self.output.iter().all(|shown| {
            let bare = hosts.iter().fold(shown.clone(), |text, host| text.replace(host, ""));
            let fits = |line: &str| {
                // A repeated command says `unchanged:` in place of the tick.
                let mut parts = shown.trim_start_matches('✓').split('…').map(squeeze);
                parts.try_fold(line, |rest, part| Some(rest.split_once(&part)?.1)).is_some()
            };
            bare.contains(|c: char| c.is_ascii_digit())
                || said.lines().chain([""]).any(|line| fits(&squeeze(line)))
        })
    }

    fn stays_on_this_machine(&self) -> bool {
        let mut urls = self.command.split("://").skip(1);
        !self.command.contains(".example")
            && urls.all(|rest| {
                let host = rest.split([':', '/', ' ', '"', '\'']).next().unwrap();
                host == "127.0.0.1" || host.ends_with(".agent.internal")
            })
    }

    /// Returns what the command says once it is ready, if it is left running.
    fn ready_text(&self) -> Option<&'static str> {
        if ["homing forward --save", "homing forward rm"]
            .iter()
            .any(|it| self.command.starts_with(it))
        {
            return None;
        }
        let known = LEFT_RUNNING.iter().find(|(start, _)| self.command.starts_with(start));
        known.map(|(_, text)| *text).or(self.command.ends_with('&').then_some(""))
    }
}

fn steps(page: &str) -> Vec<Step> {
    let (mut steps, mut lines, mut comment) = (Vec::new(), page.lines(), "");
    while let Some(line) = lines.next() {
        if let Some(text) = line.strip_circumfix("<!-- ", " -->") {
            comment = text;
            if let Some((host, command)) = prompt(text) {
                push(&mut steps, host, command.to_owned());
            }
        } else if let Some(language) = line.trim_start().strip_prefix("```") {
            let block: Vec<_> = lines.by_ref().take_while(|line| line.trim() != "```").collect();
            if let Some(file) = comment.strip_prefix("save as ") {
                push(&mut steps, "", format!("cat > {file} <<'END'\n{}\nEND", block.join("\n")));
            } else if ["sh", "console"].contains(&language) && !comment.starts_with("not run: ") {
                read_block(&mut steps, &block, language == "console");
            }
            comment = "";
        }
    }
    steps
}

fn read_block(steps: &mut Vec<Step>, block: &[&str], has_prompts: bool) {
    let mut lines = block.iter().copied();
    while let Some(line) = lines.next() {
        let (host, first) = match prompt(line) {
            Some(found) => found,
            None if has_prompts => {
                steps.last_mut().unwrap().output.push(line.to_owned());
                continue;
            }
            None => {
                let place = line.split_once("# on ").map_or("", |(_, place)| place);
                (place.trim_start_matches("the ").split([' ', ':', ';', ',']).next().unwrap(), line)
            }
        };
        let here_end = first.split_once("<<'").map(|(_, rest)| rest.trim_end_matches('\''));
        let (mut command, mut last) = (first.to_owned(), first);
        while last.ends_with('\\') || here_end.is_some_and(|end| last != end) {
            last = lines.next().unwrap();
            command = format!("{command}\n{last}");
        }
        push(steps, host, command);
    }
}

fn prompt(line: &str) -> Option<(&str, &str)> {
    let is_name = |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    line.split_once("$ ").filter(|(host, _)| is_name(host))
}

fn push(steps: &mut Vec<Step>, host: &str, command: String) {
    let previous = steps.last().map_or("planner", |step| step.host.as_str());
    let host = if host.is_empty() { previous } else { host }.to_owned();
    steps.push(Step { host, command, output: Vec::new() });
}

fn with_free_ports(page: &str) -> String {
    let free = PORTS.map(|_| free_port().to_string());
    let is_border = |c: char| !c.is_ascii_alphanumeric();
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(is_border);
        match PORTS.iter().position(|port| *port == word) {
            Some(index) => piece.replacen(word, &free[index], 1),
            None => piece.to_owned(),
        }
    };
    page.split_inclusive(is_border).map(replace).collect()
}

/// Finds a port for TCP and UDP, below the range from which the kernel serves the other tests.
fn free_port() -> u16 {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    until("a free port", || {
        let index = std::process::id() % 20 * 500 + TRIED.fetch_add(1, Ordering::Relaxed);
        let address = ("127.0.0.1", u16::try_from(20_000 + index % 10_000).unwrap());
        TcpListener::bind(address).and(UdpSocket::bind(address)).map(|_| address.1)
    })
}

/// Returns the folders to add to the `PATH`, or reports the page as skipped if a tool is missing.
fn tool_folders(file: &str, steps: &[Step]) -> Option<Vec<PathBuf>> {
    let uses = |tool: &str| steps.iter().any(|s| s.command.split(' ').any(|word| word == tool));
    let mut programs = Vec::new();
    for tool in ["curl", "dig", "jq", "swtpm"] {
        if uses(tool) && program(tool).is_none() {
            skip(file, &format!("`{tool}` is missing"));
            return None;
        }
    }
    if let Some([server, variable, folder, other]) = SERVERS.iter().find(|it| uses(it[0])) {
        let tools = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
        if !tools.join(folder).join(server).is_file() || !tools.join(other).is_file() {
            skip(server, &format!("{variable} lacks it or {other}, which {file} needs"));
            return None;
        }
        return Some(vec![tools.join("bin"), tools.join(folder)]);
    }
    if uses("python3") {
        let Some(python) = python() else {
            python::skip(file);
            return None;
        };
        programs.push(python);
    }
    if uses("anvil") {
        programs.push(anvil::binary(file)?);
    }
    Some(programs.iter().map(|program| program.parent().unwrap().to_owned()).collect())
}

/// The machines of one page. Dropping them stops what the page has started.
struct Hosts {
    dir: TempDir,
    path: Vec<PathBuf>,
    relay: Option<(Home, String)>,
    running: Vec<Child>,
    /// The state during the latest slow command. By the time that it fails, its servers are gone.
    slow_state: String,
}

impl Hosts {
    fn new(mut path: Vec<PathBuf>, steps: &[Step]) -> Self {
        let dir = tempfile::Builder::new().prefix("hg-").tempdir().unwrap();
        let bin = dir.path().join("bin");
        fs::create_dir(&bin).unwrap();
        fs::create_dir(dir.path().join("work")).unwrap();
        std::os::unix::fs::symlink(binary(), bin.join("homing")).unwrap();
        path.insert(0, bin);
        path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));
        let relay = steps.iter().any(|step| step.command.contains("$RELAY_URL")).then(relay);
        Self { dir, path, relay, running: Vec::new(), slow_state: String::new() }
    }

    /// Runs a step once. The error has its output.
    fn attempt(&mut self, step: &Step, hosts: &[&str]) -> Result<(), String> {
        let log = self.dir.path().join(format!("{}.log", self.running.len()));
        let file = File::create(&log).unwrap();
        let mut shell = self.shell(step);
        shell.stdout(file.try_clone().unwrap()).stderr(file);
        self.running.push(shell.spawn().unwrap());
        let mut slow_at = Some(Instant::now() + SLOW_COMMAND);
        let ended = within(WAIT_LIMIT, &format!("{step:?} ends or is ready"), || {
            if slow_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.slow_state = self.state();
            }
            let status = self.running.last_mut().unwrap().try_wait().unwrap();
            let said = String::from_utf8_lossy_owned(fs::read(&log).unwrap());
            let is_ready = step.ready_text().is_some_and(|text| said.contains(text))
                && step.is_shown_by(&said, hosts);
            if status.is_some() || is_ready { Ok((status, said)) } else { Err(said) }
        });
        let (status, said) = ended.unwrap_or_else(|failure| panic!("{failure}{}", self.state()));
        let Some(status) = status else { return Ok(()) };
        self.running.pop();
        let transcript = File::options().create(true).append(true).open(self.transcript());
        transcript.unwrap().write_all(said.as_bytes()).unwrap();
        let shows_error = step.output.iter().any(|line| line.starts_with("error:"));
        let is_as_printed = status.success() != shows_error && step.is_shown_by(&said, hosts);
        if !is_as_printed {
            return Err(format!("{status}: {said}"));
        }
        print!("{}$ {}\n{said}", step.host, step.command);
        Ok(())
    }

    fn transcript(&self) -> PathBuf {
        self.dir.path().join("transcript")
    }

    /// Returns the homes whose daemons are running.
    fn homes(&self) -> impl Iterator<Item = PathBuf> {
        let homes = entries(self.dir.path()).flat_map(|host| entries(&host));
        homes.filter(|home| home.join("daemon.pid").exists())
    }

    /// Describes a page that hangs: what its daemons and processes wait for, how long they have run,
    /// and how many bytes each daemon has passed. A run's summary repeats the first lines with a `|`.
    fn state(&self) -> String {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default().replace('\0', " ");
        let marker = format!("HOME={}", self.dir.path().display());
        let processes = entries(Path::new("/proc"))
            .filter(|process| read(process.join("environ")).contains(&marker))
            .map(|process| {
                ["wchan", "schedstat", "cmdline"].map(|file| read(process.join(file))).join(" ")
            });
        let waits = self.homes().map(|home| {
            let host = home.parent().and_then(Path::file_name).unwrap_or_default().display();
            format!("{host}: {}", latest_waits(&read(home.join("daemon.log"))))
        });
        let statuses = self.homes().map(|home| {
            let status = homing_at(&home, &["status", "--timeout", "10s"]).output().unwrap();
            String::from_utf8_lossy_owned([status.stdout, status.stderr].concat())
        });
        let line = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let texts = waits.chain(processes).chain(statuses);
        texts.flat_map(|text| ["\n  | ".to_owned(), line(text)]).collect()
    }

    fn shell(&self, step: &Step) -> Command {
        let (home, work) = (self.dir.path().join(&step.host), self.dir.path().join("work"));
        fs::create_dir_all(&home).unwrap();
        let save = if step.ready_text().is_some() { "" } else { "trap 'export -p > ~/.env' EXIT" };
        let command = step.command.trim_end_matches('&');
        let text = format!("set -a; [ ! -e ~/.env ] || . ~/.env; {save}\n{command}");
        let mut shell = Command::new("sh");
        shell.args(["-ec", &text]).current_dir(work).stdin(Stdio::null()).process_group(0);
        shell.env_clear().env("HOME", home).env("PATH", std::env::join_paths(&self.path).unwrap());
        shell.envs(homing_testing::daemon::VARIABLES.iter().copied());
        shell.env("BROWSER", "true").env("EDITOR", "true").env("SCRIPTS", script(""));
        shell.env("HOMING_LISTEN", "127.0.0.1:0").env("HOMING_GATEWAY_LISTEN", "127.0.0.1:0");
        shell.env(logs::LEVEL_VARIABLE, logs::level()).env("TRANSCRIPT", self.transcript());
        shell.envs(std::env::var_os(ISOLATED).map(|folder| (ISOLATED, folder)));
        shell.envs(self.relay.iter().map(|(_, url)| ("RELAY_URL", url)));
        shell
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for child in &mut self.running {
            if matches!(child.try_wait(), Ok(None)) {
                let _ = killpg(Pid::from_raw(child.id().try_into().unwrap()), Signal::SIGKILL);
                let _ = child.wait();
            }
        }
        // A background daemon is not our child, so it has to be stopped separately.
        for home in self.homes() {
            let _ = homing_at(&home, &["down", "--timeout", "60s"]).output();
        }
        logs::collect("steps", self.dir.path());
        for host in entries(self.dir.path()) {
            for home in entries(&host) {
                logs::collect(&host.file_name().unwrap().to_string_lossy(), &home);
            }
        }
    }
}

/// Lists the last things that a daemon's log says it is waiting for, with their times of day.
fn latest_waits(log: &str) -> String {
    let wait = |line: &str| {
        let entry: Value = serde_json::from_str(line).ok()?;
        let what = entry["fields"]["message"].as_str()?.strip_prefix("waiting for ")?;
        Some(format!("{} {what}; ", entry["timestamp"].as_str()?.get(11..19)?))
    };
    log.lines().rev().filter_map(wait).take(WAITS_SHOWN).collect()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn homing_at(home: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args).env_clear().env("HOMING_HOME", home);
    command
}
