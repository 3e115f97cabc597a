//! Reads the attributes that decide what an item promises.

use syn::{Attribute, Item, Visibility};

pub fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

pub fn is_hidden(attributes: &[Attribute]) -> bool {
    arguments(attributes, "doc").any(|text| text == "hidden")
}

/// Returns whether a library with all features has the item on some platform.
pub fn is_compiled(attributes: &[Attribute]) -> bool {
    let absent = ["test", "doc", "all(test,", "not(feature="];
    !arguments(attributes, "cfg").any(|text| absent.iter().any(|start| text.starts_with(start)))
}

/// Returns the names of the derived traits.
pub fn derives(attributes: &[Attribute]) -> Vec<String> {
    let paths = arguments(attributes, "derive").collect::<Vec<_>>().join(",");
    let names = paths.split(',').filter_map(|path| path.rsplit(':').next());
    names.filter(|name| !name.is_empty()).map(Into::into).collect()
}

pub fn of(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// Returns what stands in each `#[name(…)]`, without spaces.
fn arguments(attributes: &[Attribute], name: &str) -> impl Iterator<Item = String> {
    attributes.iter().filter_map(move |attribute| match &attribute.meta {
        syn::Meta::List(list) if list.path.is_ident(name) => {
            Some(list.tokens.to_string().replace(' ', ""))
        }
        _ => None,
    })
}
