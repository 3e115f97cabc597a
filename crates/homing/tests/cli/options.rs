//! Tests that an option is honoured or refused, and that a card advertises only what is served.

use std::fs::{File, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::process::Command;

use homing_testing::until;
use serde_json::{Value, json};

use crate::support::{Finished, Home, Running, converse_with, finished};

/// Builds a command whose relative paths are in the home directory.
fn command(home: &Home, line: &str) -> Command {
    let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
    let mut command = home.command(&words);
    command.current_dir(home.dir());
    command
}

fn run(home: &Home, line: &str) -> Finished {
    finished(command(home, line).output().unwrap())
}

#[track_caller]
fn ok(home: &Home, line: &str) -> Finished {
    let done = run(home, line);
    assert_eq!(done.code, 0, "{line}: {done:?}");
    done
}

/// Checks that each command is a usage error that contains all the given words and a next step.
fn assert_refused(home: &Home, cases: &[(&str, &[&str])]) {
    for (line, named) in cases {
        let done = run(home, line);
        assert_eq!((done.code, done.stdout.as_str()), (2, ""), "{line}: {done:?}");
        assert!(named.iter().all(|word| done.stderr.contains(word)), "{line}: {done:?}");
        assert!(done.stderr.contains("try: ") || done.stderr.contains("\"hint\""), "{done:?}");
    }
}

/// Checks that each command exits with 6 although its standard input stays open.
fn assert_time_out(home: &Home, lines: &[&str]) {
    let start = |line| converse_with(&mut command(home, &format!("{line} --timeout 200ms")));
    let children: Vec<_> = lines.iter().map(|line| (line, Running(start(line)))).collect();
    for (line, mut child) in children {
        let status = until(line, || child.0.try_wait().unwrap());
        assert_eq!(status.code(), Some(6), "{line}");
    }
}

fn lone_agent() -> Home {
    let mut home = Home::new();
    home.start(&["--hostname", "solo", "--listen", "127.0.0.1:0"]);
    home
}

#[test]
fn options_that_would_be_ignored_are_refused() {
    let home = Home::new();
    for line in ["key init", "fleet create red --no-join", "fleet create blue --no-join"] {
        ok(&home, line);
    }
    let save = |file, line| std::fs::write(home.path(file), ok(&home, line).stdout).unwrap();
    save("red.token", "fleet invite red");
    save("red.update", "fleet export red");
    std::fs::write(home.path("bundle"), "{}").unwrap();
    let contract = format!("verify bundle --require tpm --contract 0x{}", "1".repeat(40));
    assert_refused(
        &home,
        &[
            ("key show --json -o name", &["--json", "--output name"]),
            ("-o table key show --json", &["--json", "--output table"]),
            ("lab plan --agents 9 --lifetime 1h -o toml --json", &["--json", "toml"]),
            ("completions bash --json", &["--json", "completions"]),
            ("metrics -o name", &["-o name", "metrics"]),
            ("record new --json", &["--json", "--to"]),
            ("card show x.json --raw -o name", &["-o name", "--raw"]),
            ("--home a config path --home b", &["--home", "value a"]),
            ("fleet --fleet=red show --fleet blue", &["--fleet", "value red"]),
            ("run --timeout 1s true", &["--timeout", "homing run"]),
            // The invalid setting ends the daemon if the option is not refused.
            ("daemon run --set dht.k=1 --timeout 1s", &["--timeout", "daemon run"]),
            ("up --set dht.k=1 --hostname a --set name=b", &["--hostname", "--set name=b"]),
            ("restart --set dht.k=9 --set dht.k=1", &["--set dht.k=9", "--set dht.k=1"]),
            ("service install --print --takeover", &["--takeover", "service install"]),
            ("service install --print --identity a --credential identity=b", &["--identity"]),
            ("fleet show red --fleet blue", &["red", "blue", "--fleet"]),
            ("fleet policy check red --fleet blue", &["red", "blue", "--fleet"]),
            ("fleet create green --fleet blue", &["green", "--fleet blue"]),
            ("fleet join red.token --fleet blue", &["red", "blue", "--fleet"]),
            ("fleet revoke red.token --fleet blue", &["red", "blue", "--fleet"]),
            ("fleet import red.update --fleet blue", &["red", "blue", "--fleet"]),
            (&contract, &["--contract", "attestation bundle"]),
            ("verify bundle --require tpm --tsa-ca ca.pem", &["--tsa-ca", "attestation bundle"]),
            ("lab record log --every 1ms", &["--every", "200ms"]),
            ("lab plan --resume old --budget 1s", &["--resume", "--budget"]),
            ("lab simulate --agents 4 --cluster-size 9", &["--cluster-size", "--strategy"]),
            ("publish x /ipfs/bafkqaaa --ttl 500ms", &["--ttl", "whole number"]),
            ("audit log --subject ''", &["--subject"]),
            ("listen 80 --exec ''", &["--exec"]),
            ("card init --url nowhere", &["--url", "absolute URL"]),
            ("card publish x.json --url ''", &["--url"]),
            ("record new --card x.json --url nowhere", &["--url"]),
        ],
    );

    for (line, output) in [
        ("fleet list --fleet red -o name", "red\n"),
        ("--timeout 1h fleet --fleet red list --fleet red -o name --timeout 9m", "red\n"),
        ("config get dht.k --color always --timeout 0", "20\n"),
    ] {
        assert_eq!(ok(&home, line).stdout, output, "{line}");
    }
    ok(&home, "fleet show red --fleet red");
    assert!(ok(&home, "schema errors -o name").stdout.lines().any(|line| line == "usage"));
    for line in ["schema -o jsonl", "schema --openapi -o jsonl", "key show --json -o jsonl"] {
        assert_eq!(ok(&home, line).stdout.lines().count(), 1, "{line}");
    }
}

#[test]
fn the_timeout_holds_when_the_daemon_or_the_input_hangs() {
    let home = Home::new();
    let _silent = UnixListener::bind(home.path("homing.sock")).unwrap();
    assert_time_out(
        &home,
        &[
            "info",
            "status",
            "doctor",
            "down",
            "wait online",
            "approve b",
            "ping b",
            "connect b 80",
            "listen 80",
            "fleet list",
            "card lint -",
            "send b -",
        ],
    );
}

#[test]
fn options_of_a_running_agent_are_honoured_or_refused() {
    let (home, other) = (lone_agent(), Home::new());
    File::options().create(true).append(true).open(home.path("daemon.log")).unwrap();
    assert_time_out(
        &home,
        &["listen 80", "expose 81 --foreground", "audit log -f", "daemon logs -f"],
    );
    assert_refused(
        &home,
        &[
            ("expose 80 --tcp --keep-host", &["--keep-host", "--tcp"]),
            ("expose --keep-host -- cat", &["--keep-host", "command"]),
        ],
    );
    assert_eq!(ok(&home, "daemon status -o name").stdout.trim(), home.node_id());
    ok(&home, "audit prove 0 --to proof.json");
    let unanchored = run(&home, &format!("verify proof.json --contract 0x{}", "1".repeat(40)));
    assert!(unanchored.code == 3 && unanchored.stderr.contains("--contract"), "{unanchored:?}");

    // A variable that selects another agent must not make a command act on this one.
    ok(&other, "key init");
    let with = |line: &str, name, value| {
        finished(command(&other, line).env(name, value).output().unwrap())
    };
    let (here, socket) = (home.dir().display(), home.path("homing.sock"));
    let down = with(&format!("down --home {}", other.dir().display()), "HOMING_SOCKET", &socket);
    assert!(down.code == 2 && down.stderr.contains("HOMING_SOCKET"), "{down:?}");
    let link = other.path("link.sock");
    std::os::unix::fs::symlink(&socket, &link).unwrap();
    assert_eq!(with(&format!("info --home {here}"), "HOMING_SOCKET", &link).code, 0);
    let key = other.path("identity.json");
    assert_eq!(with(&format!("info --home {here}"), "HOMING_IDENTITY", &key).code, 8);
    ok(&other, "card init");
    let signed = with("card publish agent-card.json", "HOMING_SOCKET", &socket);
    assert!(signed.code == 2 && signed.stderr.contains("another agent's key"), "{signed:?}");

    for (target, is_web) in [("22", false), ("5432", false), ("8080", true), ("25 --http", true)] {
        let advice = ok(&home, &format!("expose {target}")).stdout;
        assert_eq!(advice.contains("http://"), is_web, "{advice}");
        assert_eq!(advice.contains("as a port"), !is_web, "{advice}");
    }
}

#[test]
fn a_token_is_not_left_in_a_file_that_everyone_can_read() {
    let home = Home::new();
    ok(&home, "fleet create red --no-join");
    for (content, mode, said) in [("", 0o600, "0600"), ("a log\n", 0o644, "chmod 600")] {
        let path = home.path("my token");
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let file = File::options().append(true).open(&path).unwrap();
        let done = finished(command(&home, "fleet invite").stdout(file).output().unwrap());
        assert!(done.code == 0 && done.stderr.contains(said), "{done:?}");
        if cfg!(target_os = "linux") && !content.is_empty() {
            assert!(done.stderr.contains("/my token'\n"), "{done:?}");
        }
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
    }
}

/// Serves `card` on loopback until the tests end, and returns the port.
fn serve_card(card: &Value) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, body) = (listener.local_addr().unwrap().port(), card.to_string());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
            _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    port
}

#[test]
fn a_card_does_not_silently_advertise_what_is_not_served() {
    let home = lone_agent();
    assert!(ok(&home, "card init").stderr.contains("no service named a2a is exposed"));
    assert!(ok(&home, "card publish agent-card.json").stderr.contains("example skill"));
    let text = std::fs::read_to_string(home.path("agent-card.json")).unwrap();
    let mut card: Value = serde_json::from_str(&text).unwrap();
    card["skills"][0]["description"] = json!("Plans routes");
    ok(&home, &format!("expose 127.0.0.1:{} --name a2a", serve_card(&card)));

    let (url, binding) = ("/supportedInterfaces/0/url", "/supportedInterfaces/0/protocolBinding");
    let params = "/capabilities/extensions/0/params";
    for (pointer, value, warning) in [
        (url, json!("http://other.solo.agent.internal/"), "no service named other"),
        (url, json!("http://a2a.twin.agent.internal/"), "this agent is not twin"),
        (params, json!({"mcp_url": "http://mcp.solo.agent.internal/"}), "no service named mcp"),
        (binding, json!("GRPC"), "advertises GRPC"),
        ("/capabilities/streaming", json!(true), "advertises streaming"),
        ("/version", json!("2"), ""),
    ] {
        let mut changed = card.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        std::fs::write(home.path("changed.json"), changed.to_string()).unwrap();
        let said = ok(&home, "card publish changed.json").stderr;
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{said}");
    }
    assert!(ok(&home, "expose rm a2a").stderr.contains("the card advertises"));
}

#[test]
fn an_agent_stops_when_its_home_is_gone() {
    let mut home = Home::offline();
    home.start(&[]);
    std::fs::remove_dir_all(home.dir()).unwrap();
    home.wait_exit().unwrap();
}

#[test]
fn an_agent_whose_home_is_gone_leaves_the_next_one_alone() {
    let mut home = Home::offline();
    home.start(&[]);
    std::fs::remove_dir_all(home.dir()).unwrap();
    std::fs::create_dir(home.dir()).unwrap();
    ok(&home, "up --hostname next");
    home.wait_exit().unwrap();
    let is_marked = home.path("daemon.running").exists();
    let info = home.run(&["info"]);
    ok(&home, "down");
    assert!(is_marked && info.stdout.contains("next"), "{info:?}");
}

#[test]
fn a_dead_port_gets_a_warning_and_one_spelling_works_everywhere() {
    let mut home = Home::offline();
    home.start(&["--hostname", "box"]);
    let dead = ok(&home, "expose 1 --name dead");
    assert!(
        !dead.stdout.contains('✓') && dead.stderr.contains("dead is saved, but down"),
        "{dead:?}"
    );
    assert!(ok(&home, "expose 0.0.0.0:1 --name any").stderr.contains("any is saved, but down"));
    ok(&home, "expose --name hello -- echo hello");
    assert_eq!(ok(&home, "connect box/hello").stdout, "hello\n");
    assert_eq!(ok(&home, "url box/dead").stdout, ok(&home, "url box dead").stdout);
    assert_eq!(ok(&home, "explain box/hello").stdout, ok(&home, "explain self box hello").stdout);
}
