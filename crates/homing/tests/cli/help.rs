//! The help of every command, byte for byte. After a deliberate change:
//! `HOMING_UPDATE_GOLDEN=1 cargo test -p homing cli::help`.

use std::path::PathBuf;

use serde_json::Value;

use crate::support::Home;

fn golden(path: &[String]) -> PathBuf {
    let name = if path.is_empty() { "homing".to_owned() } else { path.join("-") };
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/help").join(name + ".txt")
}

fn tree(node: &Value, path: &[String], into: &mut Vec<Vec<String>>) {
    into.push(path.to_vec());
    for sub in node["commands"].as_array().unwrap() {
        let name = sub["name"].as_str().unwrap().to_owned();
        tree(sub, &[path, &[name]].concat(), into);
    }
}

#[test]
fn the_help_of_every_command_is_as_recorded() {
    let home = Home::new();
    let mut commands = Vec::new();
    tree(&home.json(&["schema", "commands"])["commands"], &[], &mut commands);
    assert!(commands.len() > 40, "only {} commands", commands.len());
    let update = std::env::var_os("HOMING_UPDATE_GOLDEN").is_some();
    let mut different = Vec::new();
    for path in commands {
        let mut args: Vec<_> = path.iter().map(String::as_str).collect();
        args.push("--help");
        let shown = home.run(&args);
        assert_eq!((shown.code, shown.stderr.as_str()), (0, ""), "{path:?}");
        assert!(shown.stdout.lines().all(|line| line.chars().count() <= 80), "{}", shown.stdout);
        let file = golden(&path);
        if update {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, &shown.stdout).unwrap();
        } else if std::fs::read_to_string(&file).unwrap_or_default() != shown.stdout {
            different.push(file);
        }
    }
    assert!(different.is_empty(), "these changed, or are new: {different:#?}");
}

#[test]
fn without_arguments_the_overview_is_shown() {
    let home = Home::new();
    let shown = home.run(&[]);
    assert_eq!(shown.code, 0);
    assert_eq!(shown.stdout, home.run(&["--help"]).stdout);
}

#[test]
fn the_overview_fits_one_screen_and_leads_to_every_command() {
    let home = Home::new();
    let (short, all) = (home.run(&["--help"]).stdout, home.run(&["help", "--all"]).stdout);
    assert!(short.lines().count() < 24 && short.contains("homing help --all"), "{short}");
    assert_eq!(home.run(&["help"]).stdout, short);
    for first_day in ["up", "expose", "share", "ping", "explain", "logs"] {
        assert!(short.contains(&format!("\n  {first_day} ")), "{short}");
    }
    for command in home.json(&["schema", "commands"])["commands"]["commands"].as_array().unwrap() {
        let row = format!("\n  {} ", command["name"].as_str().unwrap());
        assert!(all.contains(&row), "{row} is missing from {all}");
    }
    assert!(all.contains("--home <DIR>"), "{all}");
}

#[test]
fn a_rare_command_is_missing_only_from_the_short_help() {
    let home = Home::new();
    for (parent, rare) in [("fleet", "compact"), ("key", "owner-secret")] {
        let short = home.run(&[parent, "--help"]).stdout;
        assert!(!short.contains(rare) && short.contains("homing help --all"), "{short}");
        for args in [&["help", "--all"][..], &["help", "--all", parent], &["completions", "fish"]] {
            assert!(home.run(args).stdout.contains(rare), "{args:?} lacks {rare}");
        }
    }
}

#[test]
fn a_hint_quotes_its_path() {
    let home = Home::new();
    let file = home.path("my key.json").display().to_string();
    let error = home.failure(&["up", "--identity", &file]);
    assert!(error["hint"].as_str().unwrap().ends_with(&format!("--identity '{file}'")), "{error}");
}

#[test]
fn a_refused_option_is_reported_with_its_real_fault() {
    let home = Home::new();
    let long = format!("x=-- echo{}", " a".repeat(500));
    for (args, fault) in [
        (&["up", "--expose", &long][..], "256 arguments"),
        (&["up", "--expose", "x=--max-age 1h -- echo"], "need --require"),
    ] {
        let error = home.failure(args);
        assert!(error["message"].as_str().unwrap().contains(fault), "{error}");
    }
}

#[test]
fn a_guessed_command_leads_to_the_real_one() {
    let home = Home::new();
    for (guess, real) in
        [("join", "up --join"), ("invite", "fleet invite"), ("version", "--version")]
    {
        let refused = home.run(&[guess]);
        assert!(refused.code == 2 && refused.stderr.contains(real), "{}", refused.stderr);
    }
}

#[test]
fn help_explains_a_command_and_never_runs_it() {
    let home = Home::new();
    let shown = home.run(&["help", "fleet", "invite"]).stdout;
    assert!(shown.contains("Usage: homing fleet invite") && shown.contains("--tag"), "{shown}");
    assert_eq!(home.failure(&["help", "run", "true"])["hint"], "homing help --all");
}

#[test]
fn the_schema_lists_aliases_that_work() {
    let home = Home::new();
    let schema = home.json(&["schema"]);
    let aliases = schema["aliases"].as_array().unwrap();
    assert!(aliases.iter().any(|it| it["alias"] == "untrust" && it["command"] == "trust revoke"));
    for entry in aliases {
        let words: Vec<_> = entry["alias"].as_str().unwrap().split(' ').chain(["--help"]).collect();
        assert_eq!(home.run(&words).code, 0, "{entry}");
    }
}
