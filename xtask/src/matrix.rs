//! Lints the matrix of real clients, which `flow::matrix` runs.

use std::path::Path;

use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, run};

pub const FOLDER: &str = "crates/homing/tests/matrix";

/// Checks the types of its Python code against the SDKs that it uses.
pub fn mypy(root: &Path, report: &mut Report) {
    let tools = root.join(foreign::install_matrix_python(root));
    let program = tools.join("bin/mypy");
    if !program.is_file() {
        return report.skip("mypy for the matrix", "it could not be installed");
    }
    let check = run::program(&root.join(FOLDER), &program.to_string_lossy(), &["--strict", "."])
        .env("MYPY_CACHE_DIR", tools.join("mypy-cache"));
    report.part("mypy for the matrix", || Ok(Tally::one(check.stream()?.success)));
}
