//! Replaces the URLs of the interfaces in an A2A card (1.0 §4.4.6, 0.3 §5.5.5).
//!
//! All other bytes stay as they are. A signed card is never changed, because its signatures cover
//! the URLs (1.0 §8.4).

use serde_json::Value;

use crate::tasks::json::{edited, items, members, scalar};

/// Returns whether a message of JSON-RPC asks for the extended card (1.0 §3.1.11, 0.3 §7.10).
pub fn is_asked_for(message: &[u8]) -> bool {
    let methods = ["GetExtendedAgentCard", "agent/getAuthenticatedExtendedCard"];
    let text = str::from_utf8(message).unwrap_or_default();
    // Nearly every message is spared the parser.
    text.contains("Extended")
        && serde_json::from_str::<Value>(text)
            .is_ok_and(|message| methods.iter().any(|method| message["method"] == *method))
}

/// Returns the card with each URL that `replace` has another for. Returns `None` if nothing changes,
/// or if the text is not an unsigned card.
pub fn with_urls(text: &str, replace: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut fields = members(text.trim()).ok()?;
    // In JSON-RPC, an extended card is the result of a method.
    if let Some(&(_, card)) = fields.iter().find(|(key, _)| key == "result") {
        fields = members(card).ok()?;
    }
    let has = |wanted: &str| fields.iter().any(|(key, _)| key == wanted);
    if !has("name") || !["skills", "capabilities", "supportedinterfaces"].into_iter().any(has) {
        return None;
    }
    let mut urls = Vec::new();
    for (key, value) in &fields {
        match key.as_str() {
            "signatures" if items(value).is_ok_and(|all| !all.is_empty()) => return None,
            "url" => urls.push(*value),
            "supportedinterfaces" | "additionalinterfaces" => {
                let interfaces = items(value).unwrap_or_default();
                let all = interfaces.into_iter().flat_map(|it| members(it).unwrap_or_default());
                urls.extend(all.filter(|(key, _)| key == "url").map(|(_, url)| url));
            }
            _ => {}
        }
    }
    let edit = |url| Some((url, Value::from(replace(&scalar(url).ok()?)?).to_string()));
    let edits: Vec<_> = urls.into_iter().filter_map(edit).collect();
    Some(edited(text, &edits)).filter(|new| new != text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn moved(text: &str) -> Option<String> {
        with_urls(text, |url| Some(format!("new{}", url.strip_prefix("old")?)))
    }

    #[test]
    fn only_the_urls_of_interfaces_change() {
        let card = |url: &str| {
            format!(
                r#" {{"name":"old", "n":1.10, "url":"{url}/a", "skills":[{{"url":"old"}}],
                "additional_interfaces":[{{"url":"{url}"}},7,{{"url":"other"}}], "signatures":[],
                "supportedInterfaces":[{{"url":"{url}/b"}}], "provider":{{"url":"old"}}}} "#
            )
        };
        assert_eq!(moved(&card("old")), Some(card("new")));
        assert_eq!(moved(&card("new")), None);
        let result = |url| format!(r#"{{"jsonrpc":"2.0","id":1,"result":{}}}"#, card(url));
        assert_eq!(moved(&result("old")), Some(result("new")));
    }

    #[test]
    fn signed_cards_and_other_documents_stay() {
        for text in [
            r#"{"name":"a","skills":[],"url":"old","signatures":[{"signature":"x"}]}"#,
            r#"{"name":"a","url":"old"}"#,
            r#"{"name":"a","skills":[],"url":"old""#,
            r#"["old"]"#,
        ] {
            assert_eq!(moved(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_url_stays_one_string(old in ".*", new in ".*") {
            let card = |url: &str| serde_json::json!({"name": "a", "skills": [], "url": url});
            let text = card(&old).to_string();
            let text = with_urls(&text, |_| Some(new.clone())).unwrap_or(text);
            prop_assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), card(&new));
        }
    }
}
