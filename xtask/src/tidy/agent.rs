//! Keeps the core's `Agent` a small composer.

use super::Tree;

const CORE: &str = "crates/homing-core/src/";
const FILES_MAX: usize = 3;
const METHODS_MAX: usize = 100;
const FIELDS_MAX: usize = 10;

pub fn size(tree: &Tree) -> Vec<String> {
    let (mut files, mut methods, mut fields) = (0, 0, 0);
    for file in tree.rust(CORE).filter(|file| !file.is_test()) {
        let is_method = |line: &&str| line.trim_start().split(' ').take(3).any(|word| word == "fn");
        let found = members(&file.text, "impl Agent {").filter(is_method).count();
        files += usize::from(found > 0);
        methods += found;
        fields += members(&file.text, "pub struct Agent {").filter(|l| l.contains(':')).count();
    }
    let counts = [
        (files, FILES_MAX, "files"),
        (methods, METHODS_MAX, "methods"),
        (fields, FIELDS_MAX, "fields"),
    ];
    let excess = counts.into_iter().filter(|(count, max, _)| count > max);
    excess
        .map(|(count, max, what)| format!("`Agent` has {count} {what}; the limit is {max}"))
        .collect()
}

/// Lists the lines of code directly inside the blocks that begin with `header`.
fn members<'a>(text: &'a str, header: &'a str) -> impl Iterator<Item = &'a str> {
    let blocks = text.split(header).skip(1).filter_map(|rest| rest.split("\n}").next());
    let lines = blocks.flat_map(str::lines).filter_map(|line| line.strip_prefix("    "));
    lines.filter(|line| !line.starts_with([' ', '/']))
}

#[cfg(test)]
mod tests {
    use super::super::File;
    use super::*;

    #[test]
    fn each_limit_is_reported_once_it_is_exceeded() {
        let findings = |files: usize, methods: usize, fields: usize| {
            let methods =
                "    /// fn\n    pub fn f() {\n        fn g() {}\n    }\n".repeat(methods);
            let mut texts = vec![format!("impl Agent {{\n{methods}}}\n"); files];
            texts.push(format!("pub struct Agent {{\n{}}}\n", "    a: u8,\n".repeat(fields)));
            let files = texts.into_iter().map(|text| File { path: format!("{CORE}a.rs"), text });
            size(&Tree { files: files.collect(), workspace: Default::default() }).len()
        };
        assert_eq!([findings(3, 33, 10), findings(1, 100, 0)], [0, 0]);
        assert_eq!([findings(4, 1, 1), findings(1, 101, 1), findings(1, 1, 11)], [1, 1, 1]);
    }
}
