//! Tests of the table of areas and of what the options select from it.

use super::areas::Stage;
use super::selection::Tests;
use super::*;

const TABLE: &str = "\
[one]
gate    a/tests  x::
all     a/tests  x::slow  +release  # the longer prefix wins
[two]
gate    a/tests  y::      +python
all     stage
";
const NAMES: [&str; 4] = ["x::quick", "x::slow", "x::timed::back", "y::other"];

#[test]
fn the_gate_defers_slow_and_timed_tests() {
    for args in ["", "--quick"] {
        let tests = assign(args, &NAMES).unwrap();
        assert_eq!(tests.on_debug, ["x::quick", "y::other"]);
        assert_eq!(tests.deferred, 2);
        assert!(tests.timed.is_empty() && tests.on_release.is_empty());
        assert!(!select(args).unwrap().has(Stage::Sweep));
    }
}

#[test]
fn all_defers_nothing() {
    let tests = assign("--all", &NAMES).unwrap();
    assert_eq!(tests.on_debug, ["x::quick", "y::other"]);
    assert_eq!(tests.on_release, ["x::slow"]);
    assert_eq!(tests.timed, ["x::timed::back"]);
    assert_eq!(tests.deferred, 0);
    assert!(select("--all").unwrap().has(Stage::Sweep));
}

#[test]
fn an_area_runs_builds_and_installs_only_its_own() {
    assert_eq!(assign("--area one", &NAMES).unwrap().on_debug, ["x::quick"]);
    let selection = select("--area=one --all").unwrap();
    assert_eq!(selection.needs(), [Need::Release].into());
    assert_eq!(selection.suites(), Some(["a/tests"].into()));
}

#[test]
fn a_wrong_or_missing_area_is_refused_with_the_names() {
    for args in ["--area three", "--area"] {
        assert!(select(args).err().unwrap().to_string().ends_with("one of: one, two"));
    }
}

#[test]
fn a_test_without_a_row_and_a_row_without_a_test_are_errors() {
    let renamed = [&NAMES[..3], &["z::other"]].concat();
    let error = assign("", &renamed).unwrap_err().to_string();
    assert!(error.contains("add `a/tests z::other` to an area"), "{error}");
    assert!(error.contains(":5: no test is left for `a/tests y::`"), "{error}");
}

#[test]
fn a_bad_row_is_refused_with_its_line() {
    for row in ["gate a/tests +system", "fast a/tests", "all a/tests x y", "all"] {
        let error = areas::parse(&format!("[one]\n{row}")).err().unwrap();
        assert_eq!(error.to_string(), "xtask/areas.txt:2");
    }
}

fn select(args: &str) -> Result<Selection> {
    let args: Vec<_> = args.split_whitespace().map(str::to_owned).collect();
    Selection::new(areas::parse(TABLE)?, &Options::parse(&args)?)
}

fn assign(args: &str, names: &[&str]) -> Result<Tests> {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    Ok(select(args)?.assign(&[("a/tests", names)])?.remove(0))
}
