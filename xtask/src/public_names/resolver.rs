//! Follows a path through modules and imports to what it names.

use syn::Item;

use super::source::{Binding, GLOB, Origin, Source, crate_of};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Module(String),
    /// An index into [`Source::definitions`].
    Definition(usize),
    /// A path into a crate that was not read, or a name from the prelude.
    Foreign(String),
}

pub struct Resolver<'a> {
    source: &'a Source,
    /// The imports that are being followed. Globs and `use name::name` lead back to themselves.
    active: Vec<&'a Binding>,
}

impl<'a> Resolver<'a> {
    pub fn new(source: &'a Source) -> Self {
        Self { source, active: Vec::new() }
    }

    /// Resolves a path in `module`. A module and a function, for example, may share a name.
    pub fn path(&mut self, module: &str, path: &[String]) -> Vec<Target> {
        let Some((name, parents)) = path.split_last() else { return Vec::new() };
        if parents.is_empty() {
            return self.name(module, name);
        }
        match self.path(module, parents).into_iter().min() {
            Some(Target::Module(scope)) => self.member(&scope, name),
            Some(Target::Foreign(scope)) => vec![Target::Foreign(format!("{scope}::{name}"))],
            _ => vec![Target::Foreign(path.join("::"))],
        }
    }

    pub fn binding(&mut self, module: &str, binding: &'a Binding) -> Vec<Target> {
        match &binding.origin {
            Origin::Definition(index) => match self.source.definitions[*index].item {
                Item::Mod(_) => vec![Target::Module(format!("{module}::{}", binding.name))],
                _ => vec![Target::Definition(*index)],
            },
            Origin::Import(path) => self.follow(binding, |this| this.path(module, path)),
        }
    }

    fn name(&mut self, module: &str, name: &str) -> Vec<Target> {
        let found = self.member(module, name);
        if !found.is_empty() {
            found
        } else if self.source.modules.contains_key(name) {
            vec![Target::Module(name.into())]
        } else {
            vec![Target::Foreign(name.into())]
        }
    }

    fn member(&mut self, module: &str, name: &str) -> Vec<Target> {
        let relative = match name {
            "crate" => Some(crate_of(module)),
            "self" => Some(module),
            "super" => module.rsplit_once("::").map(|(parent, _)| parent),
            _ => None,
        };
        if let Some(module) = relative {
            return vec![Target::Module(module.into())];
        }
        let bindings = &self.source.modules[module];
        let named = bindings.iter().filter(|binding| binding.name == name);
        let mut found: Vec<_> = named.flat_map(|binding| self.binding(module, binding)).collect();
        for glob in bindings.iter().filter(|binding| binding.name == GLOB) {
            if found.is_empty()
                && !self.source.modules.contains_key(name)
                && let Some(Target::Module(other)) = self.binding(module, glob).first()
            {
                found = self.follow(glob, |this| this.member(other, name));
            }
        }
        found
    }

    fn follow(
        &mut self,
        import: &'a Binding,
        resolve: impl FnOnce(&mut Self) -> Vec<Target>,
    ) -> Vec<Target> {
        if self.active.iter().any(|other| std::ptr::eq(*other, import)) {
            return Vec::new();
        }
        self.active.push(import);
        let found = resolve(self);
        self.active.pop();
        found
    }
}
