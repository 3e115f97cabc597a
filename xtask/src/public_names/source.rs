//! Parses the promised crates, and those that they re-export from, into modules and items.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{ImplItem, Item, ItemImpl, UseTree};

use super::attributes::{self, is_compiled, is_hidden, is_public};
use super::macros;
use crate::tidy::File;

/// The name under which a glob import is bound.
pub const GLOB: &str = "*";

/// The parsed crates. A module is identified by its full path, such as `homing_api::client::rows`.
#[derive(Default)]
pub struct Source {
    pub modules: BTreeMap<String, Vec<Binding>>,
    pub definitions: Vec<Definition>,
    /// Each `impl` block with its module.
    pub impls: Vec<(String, ItemImpl)>,
    /// The macro calls that have yet to be expanded, each with its module.
    calls: Vec<(String, syn::Macro)>,
}

/// An item that has a name.
pub struct Definition {
    pub module: String,
    pub name: String,
    pub item: Item,
}

/// A name in a module.
pub struct Binding {
    pub name: String,
    pub is_public: bool,
    pub is_hidden: bool,
    pub origin: Origin,
}

pub enum Origin {
    /// An index into [`Source::definitions`].
    Definition(usize),
    /// The segments of a `use` path.
    Import(Vec<String>),
}

impl Source {
    pub fn read(files: &[File], crates: &[String]) -> Result<Self> {
        let mut source = Self::default();
        for name in crates {
            source.add_crate(files, name)?;
        }
        // A macro may be defined in a file that is read after its calls.
        while let Some((module, call)) = source.calls.pop() {
            let items = parse(source.expand(&module, &call)?)
                .with_context(|| format!("parsing the output of a macro in {module}"))?;
            source.add_items(files, &module, items)?;
        }
        for (module, mut block) in std::mem::take(&mut source.impls) {
            block.items = source.expand_members(&module, block.items)?;
            source.impls.push((module, block));
        }
        Ok(source)
    }

    /// Reads a crate, unless it is known already or not in the workspace.
    fn add_crate(&mut self, files: &[File], name: &str) -> Result<()> {
        if self.modules.contains_key(name) || file_of(files, name).is_none() {
            return Ok(());
        }
        self.add_file(files, name)
    }

    fn add_file(&mut self, files: &[File], module: &str) -> Result<()> {
        let file = file_of(files, module).with_context(|| format!("{module} has no file"))?;
        let items = file.text.parse().map_err(syn::Error::from).and_then(parse);
        self.add_items(files, module, items.with_context(|| format!("parsing {}", file.path))?)
    }

    fn add_items(&mut self, files: &[File], module: &str, items: Vec<Item>) -> Result<()> {
        self.modules.entry(module.into()).or_default();
        for item in items.into_iter().filter(|item| is_compiled(attributes::of(item))) {
            match item {
                Item::Impl(block) => self.impls.push((module.into(), block)),
                Item::Macro(call) if call.ident.is_none() => {
                    self.calls.push((module.into(), call.mac));
                }
                Item::Use(import) => {
                    let is_public = is_public(&import.vis);
                    let is_hidden = is_hidden(&import.attrs);
                    for (name, path) in imports(&import.tree, &[]) {
                        if is_public {
                            self.add_crate(files, &path[0])?;
                        }
                        let origin = Origin::Import(path);
                        self.bind(module, Binding { name, is_public, is_hidden, origin });
                    }
                }
                Item::Mod(mut child) => {
                    let path = format!("{module}::{}", child.ident);
                    match child.content.take() {
                        Some((_, items)) => self.add_items(files, &path, items)?,
                        None => self.add_file(files, &path)?,
                    }
                    self.define(module, Item::Mod(child));
                }
                other => self.define(module, other),
            }
        }
        Ok(())
    }

    fn define(&mut self, module: &str, item: Item) {
        let (name, is_public) = match &item {
            Item::Const(item) => (&item.ident, is_public(&item.vis)),
            Item::Enum(item) => (&item.ident, is_public(&item.vis)),
            Item::Fn(item) => (&item.sig.ident, is_public(&item.vis)),
            Item::Macro(syn::ItemMacro { ident: Some(name), attrs, .. }) => {
                (name, attributes::has(attrs, "macro_export"))
            }
            Item::Mod(item) => (&item.ident, is_public(&item.vis)),
            Item::Static(item) => (&item.ident, is_public(&item.vis)),
            Item::Struct(item) => (&item.ident, is_public(&item.vis)),
            Item::Trait(item) => (&item.ident, is_public(&item.vis)),
            Item::Type(item) => (&item.ident, is_public(&item.vis)),
            _ => return,
        };
        let name = name.to_string();
        let is_exported_macro = is_public && matches!(item, Item::Macro(_));
        let scope = if is_exported_macro { crate_of(module) } else { module };
        let is_hidden = is_hidden(attributes::of(&item));
        let origin = Origin::Definition(self.definitions.len());
        self.bind(scope, Binding { name: name.clone(), is_public, is_hidden, origin });
        self.definitions.push(Definition { module: module.into(), name, item });
    }

    fn bind(&mut self, module: &str, binding: Binding) {
        self.modules.entry(module.into()).or_default().push(binding);
    }

    /// Expands a call with the nearest macro of its name. A third party's macro yields nothing.
    fn expand(&self, module: &str, call: &syn::Macro) -> Result<TokenStream> {
        let name = call.path.segments.last().context("a macro has no name")?.ident.to_string();
        let candidates = self.definitions.iter().filter_map(|definition| match &definition.item {
            Item::Macro(item) if definition.name == name => Some((&definition.module, &item.mac)),
            _ => None,
        });
        let nearest = candidates.max_by_key(|(other, _)| {
            other.split("::").zip(module.split("::")).take_while(|(a, b)| a == b).count()
        });
        let Some((_, rules)) = nearest else { return Ok(TokenStream::new()) };
        macros::expand(&rules.tokens, &call.tokens)
            .with_context(|| format!("no rule of `{name}!` matches its call in {module}"))
    }

    fn expand_members(&self, module: &str, mut pending: Vec<ImplItem>) -> Result<Vec<ImplItem>> {
        let mut members = Vec::new();
        while let Some(member) = pending.pop() {
            if let ImplItem::Macro(call) = member {
                let tokens = self.expand(module, &call.mac)?;
                pending.extend(syn::parse2::<ItemImpl>(quote::quote!(impl T { #tokens }))?.items);
            } else {
                members.push(member);
            }
        }
        Ok(members)
    }
}

pub fn crate_of(path: &str) -> &str {
    path.split_once("::").map_or(path, |(name, _)| name)
}

fn file_of<'a>(files: &'a [File], module: &str) -> Option<&'a File> {
    let name = crate_of(module);
    let inner = module[name.len()..].replace("::", "/");
    let stem = format!("crates/{}/src{inner}", name.replace('_', "-"));
    files.iter().find(|f| matches!(f.path.strip_prefix(&stem), Some(".rs" | "/mod.rs" | "/lib.rs")))
}

fn parse(tokens: TokenStream) -> syn::Result<Vec<Item>> {
    Ok(syn::parse2::<syn::File>(without_bodies(tokens))?.items)
}

/// Empties the bodies of functions, which would take most of the time to parse.
fn without_bodies(tokens: TokenStream) -> TokenStream {
    let mut keyword = None;
    let shorten = |token| {
        match &token {
            TokenTree::Ident(word) if keyword.is_none() => {
                keyword = ["fn", "impl", "mod", "struct", "enum"].into_iter().find(|k| word == k);
            }
            TokenTree::Punct(sign) if sign.as_char() == ';' => keyword = None,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                let inner = match keyword.take() {
                    Some("fn") => TokenStream::new(),
                    Some("impl" | "mod") => without_bodies(group.stream()),
                    _ => return token,
                };
                return Group::new(Delimiter::Brace, inner).into();
            }
            _ => {}
        }
        token
    };
    tokens.into_iter().map(shorten).collect()
}

/// Flattens a `use` tree into names and their paths.
fn imports(tree: &UseTree, prefix: &[String]) -> Vec<(String, Vec<String>)> {
    let path_to = |name: &syn::Ident| {
        let mut path = prefix.to_vec();
        if name != "self" || path.is_empty() {
            path.push(name.to_string());
        }
        path
    };
    match tree {
        UseTree::Path(step) => imports(&step.tree, &path_to(&step.ident)),
        UseTree::Name(leaf) => {
            let path = path_to(&leaf.ident);
            vec![(path[path.len() - 1].clone(), path)]
        }
        UseTree::Rename(leaf) => vec![(leaf.rename.to_string(), path_to(&leaf.ident))],
        UseTree::Glob(_) => vec![(GLOB.into(), prefix.to_vec())],
        UseTree::Group(group) => group.items.iter().flat_map(|t| imports(t, prefix)).collect(),
    }
}
