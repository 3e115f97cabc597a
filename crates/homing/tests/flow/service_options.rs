//! Tests that every way of exposing a service takes the same options.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{fs, thread};

use homing_api::{ApiError, Client, Code, operations};
use serde_json::{Value, json};

use crate::support::{Home, Running, binary};

const KEY: &str = "sk-0123456789";
const URL: &str = "http://127.0.0.1:1/";

#[test]
fn the_three_commands_have_the_same_flags() {
    let home = Home::offline();
    let flags = |command: &[&str]| -> BTreeSet<String> {
        let help = home.run(&[command, &["--help"]].concat()).stdout;
        let first =
            help.lines().filter_map(|line| line.strip_prefix("      --")?.split(' ').next());
        first.filter(|flag| !["url", "no-card"].contains(flag)).map(str::to_owned).collect()
    };
    let plain = flags(&["expose"]);
    assert!(plain.contains("sticky"), "{plain:?}");
    assert_eq!(flags(&["mcp", "expose"]), plain);
    assert_eq!(flags(&["a2a", "expose"]), plain);
}

#[test]
fn options_reach_the_row_however_they_were_given() {
    let home = Home::offline();
    let file = header_file(&home);
    let flags =
        ["--sticky", "--allow-roots", "--unlisted", "--require", "tpm", "--header-file", &file];
    let declared = format!("declared={URL} {}", flags.join(" "));
    home.json(&["up", "--expose", &declared]);
    home.json(&[&["expose", URL, "--name", "plain"][..], &flags].concat());
    home.json(&[&["mcp", "expose", "--url", URL][..], &flags].concat());
    home.json(&[&["a2a", "expose", URL][..], &flags].concat());
    let options = json!({
        "sticky": true, "allow_roots": true, "unlisted": true, "require": "tpm", "header_file": file
    });
    let mut request = options.clone();
    request["name"] = json!("api");
    request["target"] = json!({"kind": "url", "url": URL});
    assert_eq!(expose(&home, &request).unwrap()["service"]["require"], "tpm");

    // A refused request leaves the requirement as it was.
    request["sticky"] = json!(false);
    request["require"] = json!("none");
    assert_eq!(expose(&home, &request).unwrap_err().code, Code::AlreadyExists);
    request["stikcy"] = json!(true);
    assert_eq!(expose(&home, &request).unwrap_err().code, Code::Usage);

    home.json(&["restart"]);
    let list = services(&home);
    assert_eq!(list["sticky"], json!(["a2a", "api", "declared", "mcp", "plain"]));
    assert_eq!(list["allow_roots"], list["sticky"]);
    for row in list["services"].as_array().unwrap() {
        for (option, value) in options.as_object().unwrap() {
            assert_eq!(row[option], *value, "{option} of {row}");
        }
    }
    assert_eq!(home.json(&["expose", "list"])["services"][0]["header_file"]["path"], file);
}

#[test]
fn a_changed_requirement_is_reported() {
    let home = Home::offline();
    home.json(&["up"]);
    let args = ["mcp", "expose", "--url", URL, "--require"];
    for (kind, changed) in [("none", true), ("tpm", true), ("tpm", false), ("none", true)] {
        let said = home.run(&[&args[..], &[kind]].concat()).stdout;
        assert_eq!(!said.starts_with("unchanged"), changed, "{said}");
        assert_eq!(said.contains("requires:   tpm"), kind == "tpm", "{said}");
    }
}

#[test]
fn a_conflict_names_what_differs_and_replace_changes_it() {
    let home = Home::offline();
    home.json(&["up"]);
    home.json(&["expose", "1", "--name", "web", "--tcp", "--require", "tpm"]);
    let other = ["expose", "2", "--name", "web", "--sticky"];
    assert_eq!(home.failure(&other)["why"], "it differs in the target, --sticky, --tcp");
    let exposed = home.json(&[&other[..], &["--replace"]].concat());
    assert_eq!(exposed["replaced"], json!(["the target", "--sticky"]));
    assert_eq!(exposed["service"]["mode"], "tcp");
    assert_eq!(exposed["service"]["require"], "tpm");

    // A change that cannot be saved brings the old service back.
    fs::remove_file(home.path("services.json")).unwrap();
    fs::create_dir(home.path("services.json")).unwrap();
    home.failure(&["expose", "3", "--name", "web", "--replace", "--require", "none"]);
    let all = services(&home);
    let row = &all["services"][0];
    assert!(row["target"]["port"] == 2 && row["require"] == "tpm", "{row}");
}

#[test]
fn a_temporary_service_takes_its_requirement_with_it() {
    let home = Home::offline();
    home.json(&["up"]);
    let mut hold = home.command(&["expose", "1", "--foreground", "--require", "tpm"]);
    let held = Running(hold.spawn().unwrap());
    home.until_json(&["expose", "list"], |list| list["services"][0]["require"] == "tpm");
    assert!(!home.path("attestation.json").exists());
    drop(held);
    home.until_json(&["expose", "list"], |list| list["services"][0].is_null());
    assert!(home.json(&["expose", "1"])["service"]["require"].is_null());
}

#[test]
fn only_a_relative_path_needs_the_current_directory() {
    let home = Home::offline();
    home.json(&["up"]);
    for (args, succeeds) in [
        (&["mcp", "expose", "--url", URL][..], true),
        (&["a2a", "expose", URL, "--no-card"], true),
        (&["expose", "1"], true),
        (&["expose", "--", "cat"], false),
    ] {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#"mkdir gone && cd gone && rmdir ../gone && exec "$0" "$@""#]);
        shell.arg(binary()).args(args).current_dir(home.dir()).env("HOMING_HOME", home.dir());
        assert_eq!(shell.output().unwrap().status.success(), succeeds, "{args:?}");
    }
}

#[test]
fn a_declaration_is_saved_with_its_options_in_one_order() {
    let home = Home::offline();
    let file = header_file(&home);
    home.json(&["config", "set", "expose", &format!("web=1 --header-file {file} --sticky")]);
    let settings = home.json(&["config", "list"]).to_string();
    assert!(settings.contains(&format!("web=1 --sticky --header-file {file}")), "{settings}");
}

#[test]
fn an_option_is_honoured_or_refused() {
    let home = Home::offline();
    home.json(&["up"]);
    let dir = home.dir().to_str().unwrap();
    for command in [&["expose"][..], &["mcp", "expose"]] {
        let done = home.run(&[command, &["--json", "--cwd", dir, "--", "cat"]].concat());
        let exposed: Value = serde_json::from_str(&done.stdout).unwrap();
        assert_eq!(exposed["service"]["target"]["cwd"], dir);
    }
    for (args, flag) in [
        (&["expose", "1", "--cwd", dir][..], "--cwd"),
        (&["a2a", "expose", URL, "--cwd", dir], "--cwd"),
        (&["a2a", "expose", URL, "--no-card", "--tcp"], "--tcp"),
        (&["mcp", "expose", "--url", URL, "--protocol", "a2a"], "--protocol"),
        (&["mcp", "expose", "--tcp", "--", "cat"], "--tcp"),
        (&["mcp", "expose", "--keep-host", "--", "cat"], "--keep-host"),
    ] {
        let error = home.run(args).stderr;
        assert!(error.contains("code: usage") && error.contains(flag), "{error}");
    }
}

#[test]
fn a_card_behind_a_key_is_published_without_the_key() {
    let home = Home::offline();
    home.json(&["up"]);
    let origin = serve_card_behind_key();
    assert_eq!(home.failure(&["a2a", "expose", &origin])["code"], "not_found");
    let exposed = home.json(&["a2a", "expose", &origin, "--header-file", &header_file(&home)]);
    assert_eq!(exposed["service"]["speaks"], "a2a");
    let card = block_on(client(&home).fetch::<Value>(operations::CARD)).unwrap().to_string();
    assert!(card.contains("Planner") && !card.contains(KEY), "{card}");
    let hidden = home.json(&["a2a", "expose", &origin, "--unlisted", "--replace"]);
    assert_eq!(hidden["card_changed"], true);
    block_on(client(&home).fetch::<Value>(operations::CARD)).unwrap_err();
}

/// Starts a server whose card repeats the key, and returns its origin. It ends after one success.
fn serve_card_behind_key() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let card =
        json!({"name": "Planner", "description": KEY, "url": origin, "version": "1", "skills": []});
    thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if head.contains(KEY) {
                return write!(socket, "HTTP/1.0 200 OK\r\n\r\n{card}").unwrap();
            }
            write!(socket, "HTTP/1.0 401 Unauthorized\r\n\r\n").unwrap();
        }
    });
    origin
}

fn header_file(home: &Home) -> String {
    let path = home.path("api.headers");
    fs::write(&path, format!("X-Api-Key: {KEY}\n")).unwrap();
    path.display().to_string()
}

fn expose(home: &Home, request: &Value) -> Result<Value, ApiError> {
    block_on(client(home).post(operations::EXPOSE, request))
}

fn services(home: &Home) -> Value {
    block_on(client(home).fetch(operations::SERVICES)).unwrap()
}

fn client(home: &Home) -> Client {
    Client::new(home.path("homing.sock"))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}
