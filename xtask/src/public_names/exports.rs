//! Finds every path by which a program can name an item of the promised crates.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::attributes;
use super::resolver::{Resolver, Target};
use super::source::{GLOB, Origin, Source};

/// The public paths of each item. Its members are listed under the first.
pub type Exports = BTreeMap<Target, Vec<Export>>;

#[derive(Clone)]
pub struct Export {
    pub path: String,
    pub is_hidden: bool,
    /// The position of the path's crate among the promised ones.
    pub layer: usize,
}

pub fn find(source: &Source, crates: &[String], listed: &BTreeSet<&str>) -> Exports {
    let mut walk = Walk { source, exports: Exports::new(), ancestors: Vec::new() };
    for (layer, name) in crates.iter().enumerate() {
        walk.module(name, &Export { path: name.clone(), is_hidden: false, layer }, &[]);
    }
    // An item keeps its main path when it gains another, so that its lines stay the same.
    let facts = listed.iter().filter_map(|line| line.split_once(": "));
    let main: BTreeMap<_, _> = facts.filter(|(_, fact)| !fact.starts_with("use ")).collect();
    for paths in walk.exports.values_mut() {
        paths.sort_by_key(|Export { path, is_hidden, layer }| {
            let depth = Reverse(path.matches("::").count());
            (!main.contains_key(path.as_str()), *layer, *is_hidden, depth, path.clone())
        });
        paths.dedup_by(|a, b| a.path == b.path);
    }
    walk.exports
}

struct Walk<'a> {
    source: &'a Source,
    exports: Exports,
    /// The modules that lead here, since a module may re-export its parent.
    ancestors: Vec<String>,
}

impl Walk<'_> {
    /// Records the public names of `module` under `parent`, except those that are shadowed.
    fn module(&mut self, module: &str, parent: &Export, shadowed: &[&str]) {
        let source = self.source;
        let Some(bindings) = source.modules.get(module) else { return };
        if self.ancestors.iter().any(|ancestor| ancestor == module) {
            return;
        }
        self.ancestors.push(module.into());
        let names = bindings.iter().map(|binding| binding.name.as_str());
        let taken: Vec<_> = names.filter(|name| *name != GLOB).chain(shadowed.to_vec()).collect();
        for binding in bindings.iter().filter(|b| b.is_public && !shadowed.contains(&&*b.name)) {
            for target in Resolver::new(source).binding(module, binding) {
                let mut export = parent.clone();
                export.is_hidden |= binding.is_hidden;
                match &target {
                    Target::Module(inner) if binding.name == GLOB => {
                        self.module(inner, &export, &taken);
                    }
                    _ => {
                        export.path = format!("{}::{}", parent.path, binding.name);
                        self.record(target, export);
                    }
                }
            }
        }
        self.ancestors.pop();
    }

    fn record(&mut self, target: Target, mut export: Export) {
        match &target {
            // `pub use` of a function leaves out a private module of the same name.
            Target::Module(inner) if is_private(self.source, inner) => return,
            Target::Module(inner) => self.module(inner, &export, &[]),
            Target::Definition(index) => {
                let item = &self.source.definitions[*index].item;
                export.is_hidden |= attributes::is_hidden(attributes::of(item));
            }
            Target::Foreign(_) => {}
        }
        self.exports.entry(target).or_default().push(export);
    }
}

fn is_private(source: &Source, module: &str) -> bool {
    let Some((parent, name)) = module.rsplit_once("::") else { return false };
    let mut named = source.modules[parent].iter().filter(|binding| binding.name == name);
    !named.any(|binding| binding.is_public && matches!(binding.origin, Origin::Definition(_)))
}
