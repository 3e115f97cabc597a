//! Lints the tests with real clients, which `flow::matrix` and `flow::sandbox` run.

use std::path::Path;

use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, run};

pub const FOLDER: &str = "crates/homing/tests/matrix";
const SANDBOX_FOLDER: &str = "crates/homing/tests/sandbox";

/// Checks the types of their Python code against the SDKs that it uses.
pub fn mypy(root: &Path, report: &mut Report) {
    let tools = root.join(foreign::install_matrix_python(root));
    check_types("mypy for the matrix", &root.join(FOLDER), &tools, report);
    let tools = root.join(foreign::install_sandbox_python(root));
    check_types("mypy for the sandbox", &root.join(SANDBOX_FOLDER), &tools, report);
}

fn check_types(name: &str, folder: &Path, tools: &Path, report: &mut Report) {
    let program = tools.join("bin/mypy");
    if !program.is_file() {
        return report.skip(name, "it could not be installed");
    }
    let check = run::program(folder, &program.to_string_lossy(), &["--strict", "."])
        .env("MYPY_CACHE_DIR", tools.join("mypy-cache"));
    report.part(name, || Ok(Tally::one(check.stream()?.success)));
}
