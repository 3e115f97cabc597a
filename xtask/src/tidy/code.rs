//! Rules about source text.

use super::{File, Tree};

/// Files longer than this must justify their length in the header.
const LINES_MAX: usize = 600;
/// The phrase that marks such a justification.
const ONE_THING: &str = "one thing";
/// The limit for lines that formatters leave alone, such as literals and the bodies of macros.
const COLUMNS_MAX: usize = 120;

pub fn own_infrastructure(tree: &Tree) -> Vec<String> {
    let words =
        [concat!("presets::", "N0"), concat!("RelayMode::", "Default"), concat!("n0", "_dns")];
    tree.rust("").flat_map(|f| f.mentions(&words)).collect()
}

pub fn silent_libraries(tree: &Tree) -> Vec<String> {
    let product =
        super::crates::shell_files(tree, &["api", "types", "core", "dht", "gossip"]).into_iter();
    product.flat_map(|f| f.mentions(&["println!", "print!(", "eprint!("])).collect()
}

pub fn typed_errors(tree: &Tree) -> Vec<String> {
    let words = [
        "to_string().contains(",
        ".message.contains(",
        ".message.starts_with(",
        ".message.ends_with(",
        "== problem::",
        "!= problem::",
    ];
    let product = tree.rust("crates/").filter(|f| !f.is_test());
    product.flat_map(|f| f.mentions(&words)).collect()
}

pub fn file_length(tree: &Tree) -> Vec<String> {
    let long = tree
        .rust("")
        .filter(|f| f.text.lines().count() > LINES_MAX && !header(f).contains(ONE_THING));
    long.map(|f| format!("{}: {} lines", f.path, f.text.lines().count())).collect()
}

pub fn line_length(tree: &Tree) -> Vec<String> {
    let is_code = |file: &&File| {
        [".rs", ".py", ".go", ".sh", ".js", ".mjs"].iter().any(|end| file.path.ends_with(end))
            || file.text.starts_with("#!/")
    };
    let mut findings = Vec::new();
    for file in tree.files.iter().filter(is_code) {
        let widths = (1..).zip(file.text.lines().map(|line| line.chars().count()));
        for (line, columns) in widths.filter(|(_, columns)| *columns > COLUMNS_MAX) {
            findings.push(format!("{}:{line}: {columns} columns", file.path));
        }
    }
    findings
}

pub fn unfinished(tree: &Tree) -> Vec<String> {
    let words = [concat!("todo", "!("), concat!("unimplemented", "!("), concat!("#[igno", "re")];
    tree.rust("").flat_map(|f| f.mentions(&words)).collect()
}

pub fn module_headers(tree: &Tree) -> Vec<String> {
    let sources = tree.rust("").filter(|f| f.path.contains("src/") && !f.is_test());
    let bare = sources.filter(|f| !f.text.is_empty() && !f.text.starts_with("//!"));
    bare.map(|f| format!("{}: does not begin with `//!`", f.path)).collect()
}

fn header(file: &File) -> String {
    file.text.lines().take_while(|l| l.starts_with("//!")).collect::<Vec<_>>().join(" ")
}
