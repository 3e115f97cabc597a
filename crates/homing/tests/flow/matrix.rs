//! Runs real MCP, A2A and gRPC clients through a rolling restart, and through the entry for all
//! peers. The tests themselves are in `tests/matrix`.

use std::path::{Path, PathBuf};
use std::process::Command;

use homing_testing::skip;

use crate::support::{Home, binary, finished};

/// A network with only loopback, whose processes end with the test.
const OFFLINE: &[&str] = &["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

#[test]
fn real_clients_lose_no_call_in_a_rolling_restart() {
    run("run.py", &["--folder"]);
}

#[test]
fn one_import_offers_ten_real_servers_to_a_fleet() {
    run_with_servers("imported.py");
}

#[test]
fn the_reference_server_gives_the_same_through_the_entry_as_directly() {
    run_with_servers("entry_everything.py");
}

fn run_with_servers(script: &str) {
    let tools = std::env::var_os("HOMING_SERVER_TOOLS").map_or_default(PathBuf::from);
    if !["bin/mcp-server-git", "node_modules/.bin/tavily-mcp"]
        .iter()
        .all(|it| tools.join(it).is_file())
    {
        return skip("real servers", "HOMING_SERVER_TOOLS names no folder with the servers");
    }
    run(script, &[]);
}

/// Runs a script, whose last argument is the folder for its homes.
fn run(script: &str, args: &[&str]) {
    let is_whole = |tools: &PathBuf| {
        ["bin/fastmcp", "node_modules/.bin/mcp-inspector"].iter().all(|f| tools.join(f).is_file())
    };
    let tools = std::env::var_os("HOMING_MATRIX_TOOLS").map(PathBuf::from);
    let Some(tools) = tools.filter(is_whole) else {
        return skip("client matrix", "HOMING_MATRIX_TOOLS names no folder with the clients");
    };
    // A home keeps the logs in it if the test fails.
    let folder = Home::new();
    let mut python = Command::new(tools.join("bin/python"));
    python.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/matrix").join(script));
    python.args(args).arg(folder.dir()).env("HOMING_BIN", binary());
    let done = finished(python.output().unwrap());
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
}

mod assistants {
    use std::path::PathBuf;

    use homing_testing::namespace::in_namespace;
    use homing_testing::skip;
    use homing_testing::swtpm::program;

    use super::OFFLINE;

    #[test]
    fn each_calls_a_fleets_tool_by_its_name_and_codex_only_reads_unasked() {
        story("files");
    }

    #[test]
    fn two_use_one_playwright_server_each_on_its_own_page() {
        if program("chromium").is_none() {
            return skip("two assistants with a browser", "`chromium` is missing");
        }
        story("browser");
    }

    #[test]
    fn an_import_grants_no_more_than_the_owner_had_and_first_turns_have_its_tools() {
        story("imported");
    }

    fn story(name: &str) {
        // A skip inside the namespace would count as a pass.
        for (variable, program) in [
            ("HOMING_ASSISTANT_TOOLS", "codex"),
            ("HOMING_MATRIX_TOOLS", "mcp-inspector"),
            ("HOMING_SERVER_TOOLS", "mcp-server-filesystem"),
        ] {
            let tools = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
            if !tools.join("node_modules/.bin").join(program).is_file() {
                return skip(
                    "real assistants",
                    &format!("{variable} names no folder with {program}"),
                );
            }
        }
        if in_namespace(OFFLINE) {
            super::run("assistant_stories.py", &[name]);
        }
    }
}

mod conformance {
    use std::path::PathBuf;

    use homing_testing::namespace::in_namespace;
    use homing_testing::skip;

    use super::OFFLINE;

    #[test]
    fn a_server_with_sessions_passes_by_url_and_through_the_entry() {
        compare("2025-11-25");
    }

    /// The suite allows a new client's first call 600 ms.
    mod timed {
        #[test]
        fn a_stateless_server_passes_by_url_and_through_the_entry() {
            super::compare("2026-07-28");
        }
    }

    fn compare(revision: &str) {
        // A skip inside the namespace would count as a pass.
        for (variable, file) in [
            ("HOMING_CONFORMANCE_TOOLS", "bin/everything-server"),
            ("HOMING_CONFORMANCE_TOOLS", "node_modules/.bin/conformance"),
            ("HOMING_MATRIX_TOOLS", "node_modules/.bin/mcp-inspector"),
        ] {
            let tools = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
            if !tools.join(file).is_file() {
                return skip("MCP conformance", &format!("{variable} names no folder with {file}"));
            }
        }
        if in_namespace(OFFLINE) {
            super::run("conformance.py", &[revision]);
        }
    }
}

mod timed {
    #[test]
    fn official_clients_use_thirty_servers_through_one_entry() {
        super::run("entry.py", &[]);
    }
}
