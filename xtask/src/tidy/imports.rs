//! Rules for the file-level import graphs of the shell's crates and `homing-core`.
//!
//! An edge is a `use` or a qualified path in product code that names another file of the crate.
//! A `mod` declaration is not an edge.

use std::collections::{BTreeMap, BTreeSet};

use super::{File, Tree, crates};

const CORE: &str = "crates/homing-core/src/";
/// The core's contract with the shell, and the formats below it.
const CONTRACT: [&str; 5] = ["audit", "ids", "io", "limits", "message"];
/// The one protocol whose folder is among those formats.
const WITNESS: &str = "audit::witness";
/// The list of protocols, from which `message` takes its variants' names and numbers.
const PROTOCOL_LIST: (&str, &str) = ("message", "agent::protocols");
/// The largest group of files that may import each other.
const CYCLE_FILES_MAX: usize = 3;

/// The modules that each module imports, by path from the crate root.
type Graph = BTreeMap<String, BTreeSet<String>>;

pub fn cycles(tree: &Tree) -> Vec<String> {
    crates::shell_sources(&[]).iter().flat_map(|src| cycles_in(tree, src)).collect()
}

fn cycles_in(tree: &Tree, src: &str) -> Vec<String> {
    let graph = graph(tree, src);
    let reach: BTreeMap<_, _> = graph.keys().map(|m| (m.as_str(), reachable(&graph, m))).collect();
    let component = |module: &&str| -> Vec<&str> {
        reach[module].iter().copied().filter(|other| reach[other].contains(module)).collect()
    };
    let components: BTreeSet<_> = reach.keys().map(component).collect();
    let large = components.into_iter().filter(|files| files.len() > CYCLE_FILES_MAX);
    large.map(|files| format!("{src}: these import each other: {}", files.join(", "))).collect()
}

pub fn contract(tree: &Tree) -> Vec<String> {
    let is_within = |module: &str, parent: &str| {
        module.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    let is_contract = |module: &str| {
        CONTRACT.iter().any(|parent| is_within(module, parent)) && !is_within(module, WITNESS)
    };
    let mut findings = Vec::new();
    for (module, imports) in graph(tree, CORE).iter().filter(|(module, _)| is_contract(module)) {
        let protocols = imports
            .iter()
            .filter(|i| !is_contract(i) && (module.as_str(), i.as_str()) != PROTOCOL_LIST);
        findings.extend(protocols.map(|import| format!("{CORE}: {module} imports {import}")));
    }
    findings
}

fn graph(tree: &Tree, src: &str) -> Graph {
    let module = |file: &File| {
        file.path[src.len()..].trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::")
    };
    let product = tree.rust(src).filter(|file| !file.is_test() && !file.path.ends_with("/lib.rs"));
    let files: BTreeMap<String, &File> = product.map(|file| (module(file), file)).collect();
    let imports = |from: &str, file: &File| {
        let code: Vec<&str> = file.code().map(|(_, line)| line).collect();
        paths(&code.join("\n")).iter().filter_map(|path| resolve(from, path, &files)).collect()
    };
    files.iter().map(|(name, file)| (name.clone(), imports(name, file))).collect()
}

/// Extracts every `a::b` path from source text, expanding `a::{b, c}`.
fn paths(code: &str) -> Vec<String> {
    let (mut found, mut prefixes) = (Vec::new(), Vec::new());
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_' && c != ':';
    for token in code.split_inclusive(is_separator) {
        let word = token.trim_end_matches(is_separator);
        if token.ends_with("::{") {
            prefixes.push(word);
        } else if word.contains("::") || (!word.is_empty() && !prefixes.is_empty()) {
            found.push(prefixes.concat() + word);
        }
        if token.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

/// Returns the deepest module that `path`, written in module `from`, refers to.
fn resolve(from: &str, path: &str, files: &BTreeMap<String, &File>) -> Option<String> {
    let mut module: Vec<&str> = from.split("::").collect();
    for segment in path.split("::") {
        match segment {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            child if files.contains_key(&[&module[..], &[child]].concat().join("::")) => {
                module.push(child);
            }
            _ => break,
        }
    }
    Some(module.join("::")).filter(|module| module != from && files.contains_key(module))
}

fn reachable<'a>(graph: &'a Graph, from: &'a str) -> BTreeSet<&'a str> {
    let (mut seen, mut queue) = (BTreeSet::from([from]), vec![from]);
    while let Some(module) = queue.pop() {
        let next = graph[module].iter().map(String::as_str).filter(|m| graph.contains_key(*m));
        queue.extend(next.filter(|module| seen.insert(module)));
    }
    seen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(src: &str, files: &[(&str, &str)]) -> Tree {
        let file = |(path, text): &(&str, &str)| File {
            path: format!("{src}{path}"),
            text: (*text).to_owned(),
        };
        Tree { files: files.iter().map(file).collect(), workspace: Default::default() }
    }

    #[test]
    fn a_cycle_of_four_files_is_reported_and_one_of_three_is_not() {
        let ring = |last| {
            tree(
                "crates/homing-expose/src/",
                &[
                    ("a/mod.rs", "mod b;\nuse b::B;"),
                    ("a/b.rs", "use crate::{c::{C, D}, VERSION};"),
                    ("c.rs", "fn f() { super::d::g() }"),
                    ("d.rs", last),
                ],
            )
        };
        assert!(cycles(&ring("use crate::a::A;"))[0].ends_with("a, a::b, c, d"));
        assert_eq!(cycles(&ring("use crate::a::b::B;")), [""; 0]);
        assert_eq!(cycles(&ring("// see crate::a::A")), [""; 0]);
    }

    #[test]
    fn the_contract_may_import_formats_but_no_protocol() {
        let files = [
            ("audit/mod.rs", ""),
            ("audit/witness.rs", "use crate::io::Write;"),
            ("io.rs", "use crate::audit::{Fact, witness::Fork};\npub use messages::Draft;"),
            ("io/messages.rs", "//! See [`crate::messages`].\nuse crate::message::Message;"),
            ("message.rs", "const MAX: usize = crate::messages::MAX;"),
            ("messages/mod.rs", "use crate::io::Draft;"),
        ];
        let expected = ["io imports audit::witness", "message imports messages"];
        assert_eq!(contract(&tree(CORE, &files)), expected.map(|edge| format!("{CORE}: {edge}")));
    }
}
