//! Tests that each rule reports violations and accepts valid input.

use super::tree::{Dependency, Package, Workspace};
use super::*;
use crate::texts::{self, HELP_DIR};

fn tree(files: &[(&str, &str)]) -> Tree {
    let file = |(path, text): &(&str, &str)| File { path: (*path).into(), text: (*text).into() };
    Tree { files: files.iter().map(file).collect(), workspace: Workspace::default() }
}

fn with_dependency(name: &str, dependency: &str, kind: Option<&str>) -> Tree {
    let kind = kind.map(Into::into);
    let dependencies = vec![Dependency { name: dependency.into(), kind }];
    let package = Package { name: name.into(), dependencies };
    Tree { files: vec![], workspace: Workspace::of(vec![package]) }
}

#[test]
fn a_role_may_use_what_is_below_it_but_no_role_beside_it() {
    let findings = |used| crates::one_direction(&with_dependency("homing-expose", used, None));
    assert_eq!(findings("homing-transport"), [""; 0]);
    assert_eq!(findings("homing-fleet"), ["homing-expose depends on homing-fleet"]);
}

#[test]
fn a_crate_of_the_shell_has_at_most_20_000_lines() {
    for (lines, findings) in [(20_000, 0), (20_001, 1)] {
        let file = File {
            path: "crates/homing-expose/src/lib.rs".into(),
            text: "step();\n\n// Why.\n".repeat(lines),
        };
        let tree = Tree { files: vec![file], workspace: Default::default() };
        assert_eq!(crates::size(&tree).len(), findings);
    }
}

#[test]
fn a_dependency_upwards_is_found() {
    assert_eq!(
        crates::one_direction(&with_dependency("homing-core", "homing-node", None)).len(),
        1
    );
    assert_eq!(crates::one_direction(&with_dependency("homing-api", "homing-core", None)).len(), 1);
    assert!(crates::one_direction(&with_dependency("homing-node", "homing-core", None)).is_empty());
}

#[test]
fn an_unlisted_dependency_of_the_core_is_found() {
    assert_eq!(crates::allow_list(&with_dependency("homing-core", "tokio", None)).len(), 1);
    assert!(
        crates::allow_list(&with_dependency("homing-core", "proptest", Some("dev"))).is_empty()
    );
}

#[test]
fn a_sibling_that_knows_a_sibling_is_found() {
    let trust =
        ("crates/homing-core/src/trust/mod.rs", "use crate::io::Event;\nuse crate::names::Pins;\n");
    let names =
        ("crates/homing-core/src/names.rs", "// see crate::trust\nuse crate::message::Ask;\n");
    let agent = ("crates/homing-core/src/agent.rs", "use crate::trust::Trust;\n");
    assert!(crates::siblings_apart(&tree(&[names, agent])).is_empty());
    assert_eq!(
        crates::siblings_apart(&tree(&[trust, names, agent])),
        ["crates/homing-core/src/trust/mod.rs:2: crate::names"]
    );
}

#[test]
fn a_second_shell_and_a_second_clock_are_found() {
    let shell = ("crates/homing-node/src/shell.rs", "Output::Persist(batch) => {}\n");
    let other =
        ("crates/homing-node/src/other.rs", "Output::Persist(batch) => {}\nInstant::now();\n");
    let clock = ("crates/homing-os/src/clock.rs", "Instant::now();\n");
    assert!(crates::one_shell(&tree(&[shell, clock])).is_empty());
    assert_eq!(crates::one_shell(&tree(&[shell, other])).len(), 2);
    assert!(crates::one_clock(&tree(&[shell, clock])).is_empty());
    assert_eq!(crates::one_clock(&tree(&[clock, other])).len(), 1);
}

#[test]
fn printing_below_the_faces_is_found() {
    let node =
        ("crates/homing-node/src/lib.rs", "println!();\n#[cfg(test)]\nmod tests {\nprintln!();\n");
    let face = ("crates/homing/src/main.rs", "println!();\n");
    assert_eq!(code::silent_libraries(&tree(&[node, face])).len(), 1);
}

#[test]
fn a_long_file_must_say_why() {
    let body = "let x = 1;\n".repeat(601);
    let silent = ("a/src/long.rs", body.as_str());
    let said = format!("//! All of it is one thing.\n{body}");
    assert_eq!(code::file_length(&tree(&[silent])).len(), 1);
    assert!(code::file_length(&tree(&[("a/src/long.rs", said.as_str())])).is_empty());
}

#[test]
fn a_decision_from_the_text_of_an_error_is_found() {
    let code = "if error.to_string().contains(BUSY) {}\nif error.code == Code::Timeout {}\n";
    let files = [("crates/a/src/b.rs", code), ("crates/a/tests/b.rs", code)];
    assert_eq!(code::typed_errors(&tree(&files)).len(), 1);
}

#[test]
fn a_long_line_of_code_is_found() {
    let text = format!("{}\n{}\n", "─".repeat(120), "x".repeat(121));
    let script = format!("#!/bin/sh\n{text}");
    let files = [("a/tests/b.rs", text.as_str()), ("c", script.as_str()), ("d.md", text.as_str())];
    assert_eq!(
        code::line_length(&tree(&files)),
        ["a/tests/b.rs:2: 121 columns", "c:3: 121 columns"]
    );
}

#[test]
fn a_stub_and_a_disabled_test_are_found() {
    let bad = concat!("fn f() { todo", "!() }\n#[test]\n#[igno", "re]\n");
    assert_eq!(code::unfinished(&tree(&[("a/src/b.rs", bad)])).len(), 2);
}

#[test]
fn a_file_without_header_is_found() {
    assert_eq!(code::module_headers(&tree(&[("a/src/b.rs", "use x;\n")])).len(), 1);
    assert!(code::module_headers(&tree(&[("a/tests/b.rs", "use x;\n")])).is_empty());
}

#[test]
fn the_vendors_infrastructure_is_found() {
    let text = format!("//! x\nlet b = Endpoint::bind(presets{});\n", "::N0");
    assert_eq!(code::own_infrastructure(&tree(&[("a/src/b.rs", &text)])).len(), 1);
}

#[test]
fn a_broken_link_is_found() {
    let page =
        ("docs/a.md", "[x](b.png) [y](../c.md) [z](https://example.org)\n```\n[c](no)\n```\n");
    let there = [page, ("docs/b.png", ""), ("c.md", "")];
    assert!(markdown::links(&tree(&there)).is_empty());
    assert_eq!(markdown::links(&tree(&there[..2])), ["docs/a.md:1: broken link to ../c.md"]);
}

#[test]
fn a_link_to_a_missing_heading_is_found() {
    let headings = ("b.md", "# Run `up`, then\n## Keys\n## Keys\n```\n# comment\n```\n");
    let page =
        "# Top\n[a](#top) [b](b.md#run-up-then) [c](b.md#keys-1)\n[d](b.md#comment) [e](#keys)";
    assert_eq!(
        markdown::links(&tree(&[("a.md", page), headings])),
        ["a.md:3: broken link to b.md#comment", "a.md:3: broken link to #keys"]
    );
}

#[test]
fn decisions_count_without_gap_or_repetition() {
    let one = ("docs/decisions/001-a.md", "");
    let two = ("docs/decisions/002-b.md", "");
    let again = ("docs/decisions/002-c.md", "");
    let four = ("docs/decisions/004-d.md", "");
    assert!(prose::decisions(&tree(&[one, two])).is_empty());
    assert_eq!(prose::decisions(&tree(&[one, two, again])).len(), 1);
    assert_eq!(prose::decisions(&tree(&[one, two, four])).len(), 1);
    assert_eq!(prose::decisions(&tree(&[("docs/decisions/why.md", "")])).len(), 1);
}

#[test]
fn a_release_says_what_to_do() {
    let good = "# Changelog\n\n## Unreleased\n\n### Added\n\n### What you have to do\n";
    let bad = "# Changelog\n\n## Unreleased\n\n### What you have to do\n\n### Added\n";
    assert!(prose::changelog(&tree(&[("CHANGELOG.md", good)])).is_empty());
    assert_eq!(prose::changelog(&tree(&[("CHANGELOG.md", bad)])).len(), 2);
    assert_eq!(prose::changelog(&tree(&[])).len(), 1);
}

#[test]
fn a_code_that_the_reference_lacks_is_found() {
    let health =
        ("crates/homing-home/src/health.rs", "    \"udp_blocked\" Warning after 5, None,\n");
    let errors =
        ("crates/homing-api/src/error.rs", "    Usage \"usage\" 2 400 false \"No sense.\";\n");
    let events = ("crates/homing-control/src/events/mod.rs", "(\"peer_moved\", peer)\n");
    let page = |text| ("docs/reference/events.md", text);
    let good = page("## x\n## Events\n| `peer_moved` | x |\n## Other\n`udp_blocked` `usage`\n");
    let bad = page("## x\n## Events\n| `peer_gone` | x |\n## Other\n`usage`\n");
    assert!(prose::reference(&tree(&[health, errors, events, good])).is_empty());
    assert_eq!(prose::reference(&tree(&[health, errors, events, bad])).len(), 2);
}

#[test]
fn repeated_measurements_are_found_but_limits_are_not() {
    let figures = ("docs/figures.md", "| **3,421** | 109 µs | 30 s | 1,024 | 10,000 |");
    let copy = ("docs/a.md", "# A\n\nIt reaches 3,421 Mbit/s\n(109 µs).");
    let limits = ("docs/b.md", "109 peers, 30 s, 1,024 or 10,000\n```\n109 µs\n```");
    assert_eq!(
        figures::copies(&tree(&[figures, copy, limits])),
        ["docs/a.md:3: 3,421", "docs/a.md:3: 109 µs"]
    );
}

#[test]
fn the_text_sample_is_balanced_and_reproducible() {
    let page: String = (0..40).map(|n| format!("Paragraph {n}\n\n")).collect();
    let code: String =
        (0..40).map(|n| format!("// Note {n}\nf(\"cannot read file {n}\");\n")).collect();
    let tree = tree(&[(&format!("{HELP_DIR}x.txt"), &page), ("a.md", &page), ("a.rs", &code)]);
    let sample = texts::sample(&tree, 1);
    let sizes: Vec<_> = sample.chunk_by(|a, b| a.kind == b.kind).map(<[_]>::len).collect();
    assert_eq!(sizes, [15; 4]);
    assert_eq!(sample, texts::sample(&tree, 1));
    assert_ne!(sample, texts::sample(&tree, 2));
    for text in sample {
        let file = tree.files.iter().find(|file| file.path == text.path).unwrap();
        assert!(file.text.lines().nth(text.line - 1).unwrap().contains(&text.content));
    }
}

#[test]
fn a_machines_path_is_found() {
    let text = format!("see {}x", concat!("/ro", "ot/"));
    assert_eq!(
        prose::machine_traces(&tree(&[("README.md", &text), ("Cargo.lock", &text)])).len(),
        1
    );
}

#[test]
fn every_rule_has_its_own_name() {
    let names: std::collections::BTreeSet<_> = RULES.iter().map(|r| r.name).collect();
    assert_eq!(names.len(), RULES.len());
}

#[test]
fn an_operation_without_a_conformance_case_is_found() {
    use conformance::{CASES, DOCUMENT, OPERATIONS, coverage};
    let operation = (OPERATIONS, r#"INFO = GET "/v1/info" -> Info"#);
    let document = (DOCUMENT, r#"{"paths": {"/v1/info": {"get": {"operationId": "info"}}}}"#);
    let cases = (CASES, r#"{"cases": [{"steps": [{"call": "info"}]}]}"#);
    assert!(coverage(&tree(&[operation, document, cases])).is_empty());
    assert_eq!(coverage(&tree(&[operation, document])), [format!("{CASES}: no step calls info")]);
    assert!(coverage(&tree(&[operation, cases]))[0].contains("GET /v1/info is missing"));
}

#[test]
fn a_second_test_program_is_found() {
    let files = ["a/tests/main.rs", "a/tests/x/mod.rs", "a/src/tests/y.rs", "b/tests/z/main.rs"];
    let mut files = files.map(|path| (path, "")).to_vec();
    assert!(testing::one_program(&tree(&files)).is_empty());
    files.push(("b/tests/other.rs", ""));
    assert_eq!(testing::one_program(&tree(&files)), ["b/tests: z/main.rs, other.rs"]);
}

#[test]
fn a_limit_on_real_time_is_found_unless_its_test_is_timed() {
    let text = "assert!(t.elapsed() < x);\nmod timed {\nassert!(t.elapsed() < x);\n}\n";
    let found = testing::real_time(&tree(&[("crates/a/tests/b.rs", text)]));
    assert_eq!(found, ["crates/a/tests/b.rs:1: elapsed() <"]);
}

#[test]
fn a_released_port_is_found() {
    let text = "let a = bind(\"[::1]:0\").unwrap().local_addr();\nlet b = kept.local_addr();\n";
    assert_eq!(testing::released_ports(&tree(&[("crates/a/tests/b.rs", text)])).len(), 1);
}

#[test]
fn a_file_with_another_version_is_found() {
    let files = [
        ("Cargo.toml", "version = \"1.2.3\"\n"),
        ("sdk/typescript/package.json", "  \"version\": \"1.2.3\",\n"),
        ("sdk/python/pyproject.toml", "version = \"1.2.3\"\n"),
        ("sdk/python/src/homing/__init__.py", "__version__ = \"1.2.3\"\n"),
        ("CHANGELOG.md", "## Unreleased\n## 1.2.30\n"),
    ];
    assert_eq!(prose::one_version(&tree(&files)), ["CHANGELOG.md: `## 1.2.3` is missing"]);
}
