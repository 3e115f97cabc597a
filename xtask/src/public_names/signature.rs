//! Writes types and signatures in a form that stays the same when code moves or is reformatted.
//!
//! A type is written as the name that it was defined with, and parameters have no names.

use quote::{ToTokens, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Fields, FnArg, Generics, Type};

use super::resolver::{Resolver, Target};
use super::source::Source;

/// Turns printed tokens, which have spaces between them, into the usual spelling.
const SPACING: [(&str, &str); 16] = [
    (" ,", ","),
    (" ;", ";"),
    (" :", ":"),
    (":: ", "::"),
    (" <", "<"),
    ("< ", "<"),
    (" >", ">"),
    (",>", ">"),
    ("& ", "&"),
    ("? ", "?"),
    ("fn (", "fn("),
    ("Fn (", "Fn("),
    ("FnMut (", "FnMut("),
    ("FnOnce (", "FnOnce("),
    ("> (", ">("),
    ("->(", "-> ("),
];

/// Writes the syntax of one module.
pub struct Printer<'a> {
    source: &'a Source,
    module: &'a str,
    /// What `Self` stands for.
    pub self_type: Option<&'a Type>,
    /// Everything that the syntax has named so far.
    pub mentioned: Vec<Target>,
}

impl<'a> Printer<'a> {
    pub fn new(source: &'a Source, module: &'a str) -> Self {
        Self { source, module, self_type: None, mentioned: Vec::new() }
    }

    pub fn type_name(&mut self, written: &Type) -> String {
        let mut written = written.clone();
        self.visit_type_mut(&mut written);
        text(written)
    }

    pub fn path(&mut self, path: &syn::Path) -> String {
        let mut path = path.clone();
        self.visit_path_mut(&mut path);
        text(path)
    }

    pub fn bound(&mut self, bound: &syn::TypeParamBound) -> String {
        let mut bound = bound.clone();
        self.visit_type_param_bound_mut(&mut bound);
        text(bound)
    }

    pub fn generics(&mut self, generics: &Generics) -> String {
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        let clause = &generics.where_clause;
        text(quote!(#generics #clause))
    }

    pub fn function(&mut self, signature: &syn::Signature) -> String {
        let mut signature = signature.clone();
        self.visit_signature_mut(&mut signature);
        let syn::Signature { constness, asyncness, generics, inputs, output, .. } = signature;
        let inputs = inputs.into_iter().map(|input| match input {
            FnArg::Typed(parameter) => parameter.ty.into_token_stream(),
            FnArg::Receiver(mut receiver) => {
                // `mut self` makes no difference to the caller.
                receiver.mutability = None;
                receiver.into_token_stream()
            }
        });
        let clause = &generics.where_clause;
        text(quote!(#constness #asyncness fn #generics (#(#inputs),*) #output #clause))
    }
}

impl VisitMut for Printer<'_> {
    fn visit_type_mut(&mut self, written: &mut Type) {
        if let Some(actual) = self.self_type
            && matches!(written, Type::Path(name) if name.path.is_ident("Self"))
        {
            *written = actual.clone();
        }
        visit_mut::visit_type_mut(self, written);
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        let names: Vec<_> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        // A capital in an earlier segment marks an associated type, such as `T::Error`.
        let is_associated = names.iter().rev().skip(1).any(|n| n.starts_with(char::is_uppercase));
        if !is_associated && let Some(mut last) = path.segments.last().cloned() {
            let target = Resolver::new(self.source).path(self.module, &names).pop();
            let name = match &target {
                Some(Target::Definition(index)) => Some(&*self.source.definitions[*index].name),
                Some(Target::Foreign(path)) => path.rsplit(':').next(),
                _ => None,
            };
            if let Some(name) = name {
                last.ident = format_ident!("{name}");
            }
            // A document has the name of its released view, and must not pass for it.
            let is_document = matches!(target, Some(Target::Definition(index))
                if self.source.definitions[index].module.contains("::documents::"));
            self.mentioned.extend(target);
            *path = if is_document { syn::parse_quote!(documents::#last) } else { last.into() };
        }
        visit_mut::visit_path_mut(self, path);
    }
}

/// Returns the fields' names, or their positions in a tuple.
pub fn field_names(fields: &Fields) -> Vec<String> {
    fields.members().map(text).collect()
}

fn text(syntax: impl ToTokens) -> String {
    let spaced = syntax.into_token_stream().to_string();
    let text = SPACING.iter().fold(spaced, |text, (from, to)| text.replace(from, to));
    text.trim_end_matches(',').into()
}
