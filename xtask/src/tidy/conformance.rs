//! The rule that every operation of the local API is documented and has a conformance case.

use serde_json::Value;

use super::Tree;

pub const OPERATIONS: &str = "crates/homing-api/src/operations/table.rs";
pub const DOCUMENT: &str = "spec/openapi/local.json";
pub const CASES: &str = "sdk/conformance/cases.json";

pub fn coverage(tree: &Tree) -> Vec<String> {
    let text = |path| tree.files.iter().find(|file| file.path == path).map_or("", |f| &f.text);
    let json = |path| serde_json::from_str::<Value>(text(path)).unwrap_or_default();
    let (document, suite) = (json(DOCUMENT), json(CASES));
    let steps: Vec<_> = items(&suite["cases"]).flat_map(|case| items(&case["steps"])).collect();
    let operations: Vec<_> = text(OPERATIONS).lines().filter_map(method_and_path).collect();
    if operations.is_empty() {
        return vec![format!("{OPERATIONS}: no operations found")];
    }
    let finding = |(method, path): (&str, &str)| match document["paths"][path]
        [method.to_lowercase()]["operationId"]
        .as_str()
    {
        None => Some(format!("{DOCUMENT}: {method} {path} is missing; see sdk/README.md")),
        Some(id) if steps.iter().any(|step| step["call"] == id) => None,
        Some(id) => Some(format!("{CASES}: no step calls {id}")),
    };
    operations.into_iter().filter_map(finding).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Parses a row such as `INFO = GET "/v1/info" …`.
fn method_and_path(row: &str) -> Option<(&str, &str)> {
    let (name, route) = row.split_once(" = ")?;
    let (method, rest) = route.split_once(" \"").filter(|_| !name.contains("//"))?;
    Some((method, rest.split('"').next()?))
}
