//! Canonical XML 1.1 without comments, for one element and its descendants.
//!
//! Processing instructions are refused, and the parser refuses DTDs. RIMs contain neither.

use roxmltree::{Node, NodeType};

use crate::limits::XML_DEPTH_MAX;

/// Serialises `element` without the subtree `omitted`. Returns `None` for unsupported input.
pub(super) fn canonicalize(element: Node<'_, '_>, omitted: Option<Node<'_, '_>>) -> Option<String> {
    let mut output = String::new();
    write_element(element, omitted.map(|node| node.id()), 0, &mut output)?;
    Some(output)
}

fn write_element(
    element: Node<'_, '_>,
    omitted: Option<roxmltree::NodeId>,
    depth: usize,
    output: &mut String,
) -> Option<()> {
    if depth > XML_DEPTH_MAX || element.namespaces().len() > XML_DEPTH_MAX {
        return None;
    }
    // Prefixes are significant, and only the source text retains them.
    let source = element.document().input_text();
    let name_at =
        |start: usize| source.get(start..)?.split([' ', '\t', '\r', '\n', '/', '>', '=']).next();
    let name = name_at(element.range().start + 1)?;
    output.extend(["<", name]);

    let parent = element.parent_element().filter(|_| depth > 0);
    let mut namespaces: Vec<_> =
        element.namespaces().map(|space| (space.name(), space.uri())).collect();
    namespaces.sort_unstable();
    for (prefix, uri) in namespaces {
        if parent.and_then(|parent| parent.lookup_namespace_uri(prefix)).unwrap_or("") != uri {
            let name = prefix.map_or_else(|| "xmlns".into(), |prefix| format!("xmlns:{prefix}"));
            write_attribute(&name, uri, output);
        }
    }
    let mut attributes: Vec<_> = element.attributes().collect();
    attributes.sort_by_key(|attribute| (attribute.namespace(), attribute.name()));
    for attribute in attributes {
        write_attribute(name_at(attribute.range().start)?, attribute.value(), output);
    }
    output.push('>');

    for child in element.children().filter(|child| Some(child.id()) != omitted) {
        match child.node_type() {
            NodeType::Element => write_element(child, omitted, depth + 1, output)?,
            NodeType::Text => output.push_str(&escape(child.text()?).replace('>', "&gt;")),
            NodeType::Comment => {}
            NodeType::PI | NodeType::Root => return None,
        }
    }
    output.extend(["</", name, ">"]);
    Some(())
}

fn write_attribute(name: &str, value: &str, output: &mut String) {
    let value = escape(value).replace('"', "&quot;").replace('\t', "&#x9;").replace('\n', "&#xA;");
    output.extend([" ", name, "=\"", &value, "\""]);
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\r', "&#xD;")
}
