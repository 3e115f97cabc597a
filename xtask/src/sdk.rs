//! Generates, tests, lints and measures the SDKs; `typescript` has that SDK's stages.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::ci::Lints;
use crate::foreign::{self, Tools};
use crate::report::Report;
use crate::run::{self, Run};
use crate::tally::Tally;
use crate::{console, typescript};

const GO_DIR: &str = "sdk/go";
const PYTHON_DIR: &str = "sdk/python";
const REQUIREMENTS: &str = "sdk/python/requirements-dev.txt";
const STATICCHECK_VERSION: &str = "v0.8.2";
const NO_GO: &str = "Go is not installed";
const NO_PYTHON: &str = "the packages in sdk/python/requirements-dev.txt could not be installed";

/// Which of an SDK's tests run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cases {
    /// The cases that all SDKs share, and the comparison with `public-names.txt`.
    Conformance,
    All,
}

/// Rewrites the OpenAPI documents, then the SDKs' models.
pub fn generate(root: &Path) -> Result<bool> {
    let tests =
        ["test", "--quiet", "-p", "homing-api", "-p", "homing-registry", "--lib", "openapi"];
    Ok(run::cargo(root, &tests).env("HOMING_BLESS", "1").stream()?.success
        && run::program(root, "python3", &["sdk/generate"]).stream()?.success)
}

/// Tests and lints only the SDKs.
pub fn all(root: &Path) -> Result<bool> {
    let mut report = Report::default();
    let binary = run::binary(root, "debug")?;
    let tools = foreign::install_api_tools(root);
    test_go(root, &binary, &tools, Cases::All, &mut report);
    test_python(root, &binary, &tools, Cases::All, &mut report);
    typescript::test(root, &binary, &tools, Cases::All, &mut report);
    console::biome(root, &mut report);
    check_formatting(root, &mut report);
    lint(root, Lints::All, &mut report);
    Ok(report.finish())
}

/// Runs the Go SDK's tests against daemons of `binary`.
pub fn test_go(root: &Path, binary: &Path, tools: &Tools, cases: Cases, report: &mut Report) {
    if !run::is_installed("go") {
        return report.skip("Go SDK", NO_GO);
    }
    let selected: &[&str] = match cases {
        // Validating the traffic needs the OpenAPI tools, and takes as long as all the cases.
        Cases::Conformance => {
            &["-run=^Test(Conformance|PublicNamesAreKept)$", "-skip=/OpenAPI_document", "."]
        }
        Cases::All => &["./..."],
    };
    // `go vet` is a stage of its own.
    let tests =
        go(root, &[&["test", "-v", "-vet=off", "-count=1", "-parallel=4"], selected].concat())
            .envs(tools)
            .env("HOMING_BIN", binary)
            .env("HOMING_SDK_TOOLS", install_python(root).unwrap_or_default());
    report.part("Go SDK", || Tally::of_go(&tests.stream()?).not_empty());
}

/// Runs the Python SDK's tests against daemons of `binary`.
pub fn test_python(root: &Path, binary: &Path, tools: &Tools, cases: Cases, report: &mut Report) {
    let Some(environment) = install_python(root) else {
        return report.skip("Python SDK", NO_PYTHON);
    };
    let selected: &[&str] = match cases {
        Cases::Conformance => &["tests/test_conformance.py", "tests/test_public_names.py"],
        Cases::All => &[],
    };
    let pytest = ["-m", "pytest", "-q", "-ra", "--color=no", "--durations=0"];
    let tests = python(root, &environment, &[&pytest, selected].concat())
        .envs(tools)
        .env("HOMING_BIN", binary);
    report.part("Python SDK", || Ok(Tally::of_pytest(&tests.stream()?)));
}

/// Runs the tests of streams under the program that applies the socket `rules` of macOS.
pub fn test_streams(root: &Path, rules: &Path, tools: &Tools, report: &mut Report) {
    const GO: &str = "Go SDK, macOS rules";
    const PYTHON: &str = "Python SDK, macOS rules";
    let run = |tests: Run| tests.envs(tools).under(rules).stream();
    typescript::test_streams(root, rules, tools, report);
    if run::is_installed("go") {
        let tests = go(root, &["test", "-v", "-vet=off", "-count=1", "-run=^TestConn$", "."]);
        report.part(GO, || Tally::of_go(&run(tests)?).not_empty());
    } else {
        report.skip(GO, NO_GO);
    }
    let Some(environment) = install_python(root) else {
        return report.skip(PYTHON, NO_PYTHON);
    };
    let pytest = ["-m", "pytest", "-q", "-ra", "--color=no", "tests/test_streams.py"];
    report.part(PYTHON, || Ok(Tally::of_pytest(&run(python(root, &environment, &pytest))?)));
}

/// Checks the formatting of all Go and Python code. Ruff is fast, so it also lints here.
pub fn check_formatting(root: &Path, report: &mut Report) {
    if run::is_installed("go") {
        report.part("gofmt", || {
            let changes =
                run::program(root, "gofmt", &["-d", GO_DIR, "bench/sdk", "bench/features"])
                    .stream()?;
            Ok(Tally::one(changes.success && changes.lines.is_empty()))
        });
    } else {
        report.skip("gofmt", NO_GO);
    }
    let Some(program) = foreign::install_linter(root, "ruff") else {
        return report.skip("ruff", "it could not be installed");
    };
    let ruff = |from: &Path, args: &[&str], folders: &[&str]| {
        run::program(from, &program.to_string_lossy(), &[args, &["--no-cache"], folders].concat())
    };
    // The SDK's settings also apply to the examples and the benchmarks that extend them.
    let sdk = root.join(PYTHON_DIR);
    let folders = [
        "..",
        "../../examples",
        "../../bench/sdk",
        "../../bench/burst",
        "../../bench/features",
        "../../bench/fleet",
        "../../bench/tunnels",
        "../../crates/homing/tests/frameworks",
        "../../crates/homing/tests/matrix",
        "../../crates/homing/tests/sandbox",
    ];
    report.part("ruff", || {
        each([
            ruff(&sdk, &["format", "--check"], &folders),
            ruff(&sdk, &["check"], &folders),
            ruff(root, &["check"], &["crates/homing/tests/python", "crates/homing-registry"]),
        ])
    });
}

/// Runs the slower linters and the type checker, and checks that the generated files are current.
pub fn lint(root: &Path, lints: Lints, report: &mut Report) {
    typescript::check_types(root, report);
    if run::is_installed("go") {
        lint_go(root, lints, report);
    } else {
        report.skip("go vet", NO_GO);
    }
    let Some(environment) = install_python(root) else {
        return report.skip("mypy", NO_PYTHON);
    };
    let python = |args: &[&str]| python(root, &environment, args);
    report.part("generated models", || each([python(&["../generate", "--check"])]));
    report.part("mypy", || each([python(&["-m", "mypy"])]));
}

/// Checks the types of the Python and Go SDKs for a Mac.
pub fn check_for_mac(root: &Path, report: &mut Report) {
    if run::is_installed("go") {
        let vet = |arch| go(root, &["vet", "./..."]).env("GOOS", "darwin").env("GOARCH", arch);
        report.part("go vet", || each(["arm64", "amd64"].map(vet)));
    } else {
        report.skip("go vet", NO_GO);
    }
    let Some(environment) = install_python(root) else {
        return report.skip("mypy", NO_PYTHON);
    };
    let mypy = python(root, &environment, &["-m", "mypy", "--platform", "darwin"]);
    report.part("mypy", || each([mypy]));
}

fn lint_go(root: &Path, lints: Lints, report: &mut Report) {
    report.part("go vet", || {
        each([go(root, &["vet", "./..."]), go(root, &["-C", "../../bench/sdk", "vet"])])
    });
    // Installing staticcheck means compiling it.
    if lints == Lints::Gate {
        return report.defer_stage("staticcheck");
    }
    let folder = root.join(run::target_dir(root)).join(format!("go-tools-{STATICCHECK_VERSION}"));
    let package = format!("honnef.co/go/tools/cmd/staticcheck@{STATICCHECK_VERSION}");
    let program = folder.join("staticcheck");
    if program.is_file() || go(root, &["install", &package]).env("GOBIN", &folder).succeeds() {
        let check = run::program(&root.join(GO_DIR), &program.to_string_lossy(), &["./..."]);
        report.part("staticcheck", || each([check]));
    } else {
        report.skip("staticcheck", "it could not be installed");
    }
}

/// Compares the SDKs' streams with a Unix socket and `homing connect`.
pub fn bench(root: &Path) -> Result<bool> {
    run_benchmark(root, "../../bench/sdk/run.py")
}

/// Times each feature through each interface.
pub fn bench_features(root: &Path) -> Result<bool> {
    anyhow::ensure!(
        run::is_installed("redis-server"),
        "install redis-server, which is the baseline"
    );
    anyhow::ensure!(typescript::install(root), "TypeScript could not be installed");
    typescript::tsc(root, &[])?;
    run_benchmark(root, "../../bench/features/run.py")
}

fn run_benchmark(root: &Path, script: &str) -> Result<bool> {
    let environment = install_python(root).context(NO_PYTHON)?;
    let bench = python(root, &environment, &[script])
        .env("PYTHONPATH", root.join(PYTHON_DIR).join("src"))
        .env("HOMING_BIN", run::binary(root, "release")?);
    Ok(bench.stream()?.success)
}

/// Returns `$HOMING_SDK_TOOLS`, or installs the pinned packages into a virtual environment.
pub fn install_python(root: &Path) -> Option<PathBuf> {
    if let Some(folder) = std::env::var_os("HOMING_SDK_TOOLS") {
        return std::path::absolute(folder).ok();
    }
    let folder = root.join(run::target_dir(root)).join("sdk-tools");
    let pins = fs::read_to_string(root.join(REQUIREMENTS)).ok()?;
    foreign::pip_install_once(root, &folder, &pins, &["--requirement", REQUIREMENTS])
        .then_some(folder)
}

/// Fills Go's cache with its HTTP library. A test that compiles a client would otherwise spend its
/// time limit on that.
pub fn prepare_go(root: &Path) {
    run::program(root, "go", &["build", "net/http"]).succeeds();
}

fn go(root: &Path, args: &[&str]) -> Run {
    run::program(&root.join(GO_DIR), "go", args)
}

fn python(root: &Path, environment: &Path, args: &[&str]) -> Run {
    run::program(&root.join(PYTHON_DIR), &environment.join("bin/python").to_string_lossy(), args)
}

/// Counts each command as one check.
fn each(commands: impl IntoIterator<Item = Run>) -> Result<Tally> {
    let mut tally = Tally::default();
    for command in commands {
        tally += Tally::one(command.stream()?.success);
    }
    Ok(tally)
}
