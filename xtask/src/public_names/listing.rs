//! States what each public item offers, as lines of the form `PATH: FACT`.
//!
//! A compatible change only adds lines. If a program can rely on knowing all fields, variants or
//! required methods, one line names them together, so that a further one changes that line.

use std::collections::BTreeSet;

use syn::{Attribute, Fields, ImplItem, Item, TraitItem};

use super::attributes::{self, is_compiled, is_hidden, is_public};
use super::exports::{Export, Exports};
use super::resolver::Target;
use super::signature::{Printer, field_names};
use super::source::Source;

#[derive(Default)]
pub struct Listing {
    pub visible: BTreeSet<String>,
    pub hidden: BTreeSet<String>,
}

impl Listing {
    pub fn of(source: &Source, exports: &Exports) -> Self {
        let mut listing = Self::default();
        for (target, paths) in exports {
            let main = &paths[0];
            for export in paths {
                match target {
                    Target::Module(_) => listing.add(export, "mod"),
                    Target::Foreign(path) => listing.add(export, &format!("use {path}")),
                    Target::Definition(index) if export.path == main.path => {
                        let definition = &source.definitions[*index];
                        let printer = &mut Printer::new(source, &definition.module);
                        listing.add_item(main, &definition.item, printer);
                    }
                    Target::Definition(_) => listing.add(export, &format!("use {}", main.path)),
                }
            }
        }
        for (module, block) in &source.impls {
            let mut printer = Printer::new(source, module);
            printer.self_type = Some(&block.self_ty);
            listing.add_impl(block, exports, &mut printer);
        }
        listing
    }

    pub fn contains(&self, line: &str) -> bool {
        self.visible.contains(line) || self.hidden.contains(line)
    }

    fn add(&mut self, at: &Export, fact: &str) {
        let lines = if at.is_hidden { &mut self.hidden } else { &mut self.visible };
        lines.insert(format!("{}: {fact}", at.path));
    }

    fn add_item(&mut self, at: &Export, item: &Item, printer: &mut Printer) {
        for name in attributes::derives(attributes::of(item)) {
            self.add(at, &format!("impl {name}"));
        }
        let fact = match item {
            Item::Const(item) => format!("const {}", printer.type_name(&item.ty)),
            Item::Static(item) => format!("static {}", printer.type_name(&item.ty)),
            Item::Fn(item) => printer.function(&item.sig),
            Item::Type(item) => {
                let generics = printer.generics(&item.generics);
                format!("type{generics} = {}", printer.type_name(&item.ty))
            }
            Item::Struct(item) => {
                let is_known = |f: &syn::Field| is_public(&f.vis) && !is_hidden(&f.attrs);
                let names = item.fields.iter().all(is_known).then(|| field_names(&item.fields));
                self.add_exhaustiveness(at, &item.attrs, names);
                self.add_fields(at, &item.fields, is_public, printer);
                format!("struct{}", printer.generics(&item.generics))
            }
            Item::Enum(item) => {
                self.add_variants(at, item, printer);
                format!("enum{}", printer.generics(&item.generics))
            }
            Item::Trait(item) => {
                self.add_trait_members(at, item, printer);
                let bounds = item.supertraits.iter().map(|b| format!(" + {}", printer.bound(b)));
                let bounds: String = bounds.collect();
                format!("trait{}{bounds}", printer.generics(&item.generics))
            }
            _ => "macro".into(),
        };
        self.add(at, &fact);
    }

    /// Takes the names of the fields or variants, unless a program cannot see all of them.
    fn add_exhaustiveness(&mut self, at: &Export, attrs: &[Attribute], names: Option<Vec<String>>) {
        if attributes::has(attrs, "non_exhaustive") {
            self.add(at, "non_exhaustive");
        } else if let Some(names) = names {
            self.add(at, &format!("exactly {}", set(names)));
        }
    }

    fn add_fields(
        &mut self,
        at: &Export,
        fields: &Fields,
        is_accessible: fn(&syn::Visibility) -> bool,
        printer: &mut Printer,
    ) {
        for (name, field) in field_names(fields).iter().zip(fields) {
            if is_accessible(&field.vis) && is_compiled(&field.attrs) {
                let fact = format!("field {}", printer.type_name(&field.ty));
                self.add(&member(at, name, &field.attrs), &fact);
            }
        }
    }

    fn add_variants(&mut self, at: &Export, item: &syn::ItemEnum, printer: &mut Printer) {
        let mut names = Vec::new();
        for variant in item.variants.iter().filter(|variant| is_compiled(&variant.attrs)) {
            names.push(variant.ident.to_string());
            let at = &member(at, &variant.ident, &variant.attrs);
            let fact = match &variant.fields {
                _ if attributes::has(&variant.attrs, "non_exhaustive") => "variant {..}".into(),
                Fields::Unit => "variant".into(),
                fields => format!("variant {}", set(field_names(fields))),
            };
            self.add(at, &fact);
            self.add_fields(at, &variant.fields, |_| true, printer);
        }
        self.add_exhaustiveness(at, &item.attrs, Some(names));
    }

    fn add_trait_members(&mut self, at: &Export, item: &syn::ItemTrait, printer: &mut Printer) {
        let mut required = Vec::new();
        for entry in &item.items {
            let (name, attrs, has_default, fact) = match entry {
                TraitItem::Fn(f) => {
                    (&f.sig.ident, &f.attrs, f.default.is_some(), printer.function(&f.sig))
                }
                TraitItem::Const(c) => {
                    let fact = format!("const {}", printer.type_name(&c.ty));
                    (&c.ident, &c.attrs, c.default.is_some(), fact)
                }
                TraitItem::Type(t) => (&t.ident, &t.attrs, false, "type".into()),
                _ => continue,
            };
            self.add(&member(at, name, attrs), &fact);
            if !has_default {
                required.push(name.to_string());
            }
        }
        self.add(at, &format!("requires {}", set(required)));
    }

    fn add_impl(&mut self, block: &syn::ItemImpl, exports: &Exports, printer: &mut Printer) {
        let self_type = printer.type_name(&block.self_ty);
        let trait_name = block.trait_.as_ref().map(|(path, _)| printer.path(path));
        let Some(mut at) = owner(&printer.mentioned, exports) else { return };
        at.is_hidden |= is_hidden(&block.attrs);
        let mut header = format!("impl{}", printer.generics(&block.generics));
        if let Some(name) = &trait_name {
            header += &format!(" {name}");
        }
        // The plain case reads like a derive, so that one can replace the other.
        if !at.path.ends_with(&format!("::{self_type}")) {
            header += &format!(" for {self_type}");
        }
        if trait_name.is_some() {
            self.add(&at, &header);
        }
        let context = if header == "impl" { String::new() } else { format!(" in {header}") };
        for entry in &block.items {
            let (name, attrs, fact) = match entry {
                ImplItem::Fn(f) if is_public(&f.vis) => {
                    (&f.sig.ident, &f.attrs, printer.function(&f.sig))
                }
                ImplItem::Const(c) if is_public(&c.vis) => {
                    (&c.ident, &c.attrs, format!("const {}", printer.type_name(&c.ty)))
                }
                ImplItem::Type(t) => {
                    (&t.ident, &t.attrs, format!("type = {}", printer.type_name(&t.ty)))
                }
                _ => continue,
            };
            if is_compiled(attrs) {
                self.add(&member(&at, name, attrs), &(fact + &context));
            }
        }
    }
}

/// Chooses the item under which an `impl` is listed: the first that it names in the highest crate.
/// An `impl` that names something internal is not listed.
fn owner(mentioned: &[Target], exports: &Exports) -> Option<Export> {
    let mut named = Vec::new();
    for target in mentioned {
        match target {
            Target::Definition(_) => named.push(exports.get(target)?.first()?),
            Target::Foreign(path) if path.starts_with("homing_") => return None,
            _ => {}
        }
    }
    let owner = *named.iter().rev().max_by_key(|export| export.layer)?;
    Some(Export { is_hidden: named.iter().any(|export| export.is_hidden), ..owner.clone() })
}

fn member(parent: &Export, name: &impl std::fmt::Display, attrs: &[Attribute]) -> Export {
    Export {
        path: format!("{}::{name}", parent.path),
        is_hidden: parent.is_hidden || is_hidden(attrs),
        layer: parent.layer,
    }
}

fn set(mut names: Vec<String>) -> String {
    names.sort();
    format!("{{{}}}", names.join(", "))
}
