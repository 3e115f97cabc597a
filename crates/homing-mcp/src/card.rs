//! Reads and replaces the interfaces in an A2A card (1.0 §4.4.6, 0.3 §5.5.5).
//!
//! All other bytes stay as they are, except for signatures, which cover the URLs (1.0 §8.4).

use hyper::body::Body;
use hyper::{HeaderMap, Method};
use serde_json::Value;

use crate::headers::{SESSION_ID, VERSION};
use crate::rules::joined;
use crate::tasks::json::{edited, items, members, scalar};

/// A longer message is not read to see whether it asks for the extended card.
pub const REQUEST_BYTES_MAX: u64 = 512;

/// Returns whether the head of a request leaves open that its answer is a card.
///
/// Any GET may be for one, because a service's owner can choose the card's path.
pub fn may_be_asked_for(method: &Method, headers: &HeaderMap, body: &impl Body) -> bool {
    method == Method::GET
        || (method == Method::POST
            && body.size_hint().lower() <= REQUEST_BYTES_MAX
            && !headers.contains_key(VERSION)
            && !headers.contains_key(SESSION_ID))
}

/// Returns whether a message of JSON-RPC asks for the extended card (1.0 §3.1.11, 0.3 §7.10).
pub fn is_asked_for(message: &[u8]) -> bool {
    let methods = ["GetExtendedAgentCard", "agent/getAuthenticatedExtendedCard"];
    let text = str::from_utf8(message).unwrap_or_default();
    // Nearly every message is spared the parser.
    text.contains("Extended")
        && serde_json::from_str::<Value>(text)
            .is_ok_and(|message| methods.iter().any(|method| message["method"] == *method))
}

/// The text of a card, and where it has its interfaces.
pub struct CardText<'t> {
    text: &'t str,
    /// The interfaces in the order of preference. In A2A 0.3, the first is the card's own `url`.
    pub interfaces: Vec<Interface<'t>>,
    /// The arrays that hold them.
    lists: Vec<&'t str>,
    signatures: Option<&'t str>,
}

/// An address at which an agent is served.
pub struct Interface<'t> {
    /// A URL, or for gRPC a host and port.
    pub url: String,
    /// The protocol binding in upper case, such as `JSONRPC`, `GRPC` or `HTTP+JSON`.
    pub binding: String,
    url_text: &'t str,
    binding_text: Option<&'t str>,
    /// Its item in a list, unless it is the card's own `url`.
    item: Option<&'t str>,
}

impl<'t> Interface<'t> {
    fn read(object: &'t str, is_item: bool) -> Option<Self> {
        let fields = members(object).ok()?;
        let get = |keys: &[&str]| fields.iter().find(|(key, _)| keys.contains(&key.as_str()));
        let url_text = get(&["url"])?.1;
        let binding_text =
            get(&["protocolbinding", "transport", "preferredtransport"]).map(|it| it.1);
        let binding = binding_text.and_then(|text| scalar(text).ok());
        Some(Self {
            url: scalar(url_text).ok()?,
            binding: binding.map_or_else(|| "JSONRPC".to_owned(), |name| name.to_uppercase()),
            url_text,
            binding_text,
            item: is_item.then_some(object),
        })
    }
}

impl<'t> CardText<'t> {
    /// Returns `None` if the text is not a card.
    pub fn parse(text: &'t str) -> Option<Self> {
        // In JSON-RPC, an extended card is the result of a method.
        let result = members(text.trim()).ok()?.into_iter().find(|(key, _)| key == "result");
        let card = result.map_or(text.trim(), |(_, card)| card);
        let fields = members(card).ok()?;
        let get = |wanted: &str| fields.iter().find(|(key, _)| key == wanted).map(|it| it.1);
        get("name")?;
        ["skills", "capabilities", "supportedinterfaces"].into_iter().find_map(get)?;

        let lists = ["supportedinterfaces", "additionalinterfaces"].into_iter().filter_map(get);
        let lists: Vec<_> = lists.collect();
        let listed = lists.iter().flat_map(|list| items(list).unwrap_or_default());
        let listed = listed.filter_map(|item| Interface::read(item, true));
        let interfaces = Interface::read(card, false).into_iter().chain(listed).collect();
        let signatures = get("signatures").filter(|it| items(it).is_ok_and(|all| !all.is_empty()));
        Some(Self { text, interfaces, lists, signatures })
    }

    /// Returns whether the card has a signature, which any change removes.
    pub fn is_signed(&self) -> bool {
        self.signatures.is_some()
    }

    /// Returns the card with a URL for each interface, and without those that have none. Returns
    /// `None` if nothing changes.
    pub fn with_urls(&self, urls: &[Option<String>]) -> Option<String> {
        let pairs: Vec<_> = self.interfaces.iter().zip(urls).collect();
        if pairs.iter().all(|(old, new)| new.as_ref() == Some(&old.url)) {
            return None;
        }
        let quoted = |text: &str| Value::from(text).to_string();
        let mut edits: Vec<_> = self.signatures.iter().map(|it| (*it, "[]".to_owned())).collect();

        // The card's own `url` is required, so the first interface that remains takes its place.
        if let Some((own, _)) = pairs.first().filter(|(first, _)| first.item.is_none()) {
            let first = pairs.iter().find_map(|(old, new)| Some((*old, new.as_deref()?)));
            let (first, url) = first.unwrap_or((own, ""));
            edits.push((own.url_text, quoted(url)));
            edits.extend(own.binding_text.zip(first.binding_text.map(str::to_owned)));
        }

        for list in &self.lists {
            let mut kept = Vec::new();
            for item in items(list).unwrap_or_default() {
                match pairs
                    .iter()
                    .find(|(old, _)| old.item.is_some_and(|it| std::ptr::eq(it, item)))
                {
                    Some((old, Some(url))) => {
                        kept.push(edited(item, &[(old.url_text, quoted(url))]))
                    }
                    Some((_, None)) => {}
                    None => kept.push(item.to_owned()),
                }
            }
            if list.starts_with('[') {
                edits.push((*list, joined(&kept, true)));
            }
        }
        edits.sort_by_key(|(old, _)| old.as_ptr());
        Some(edited(self.text, &edits))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn moved(text: &str) -> Option<String> {
        let card = CardText::parse(text)?;
        let new = |it: &Interface<'_>| (it.url != "lost").then(|| it.url.replace("old", "new"));
        card.with_urls(&card.interfaces.iter().map(new).collect::<Vec<_>>())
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
    fn the_next_interface_takes_the_place_of_one_that_is_left_out() {
        let card = json!({"name": "a", "skills": [], "url": "lost", "preferredTransport": "GRPC",
            "additionalInterfaces": [{"url": "lost"}, {"url": "old", "transport": "JSONRPC"}],
            "signatures": [{"signature": "x"}]});
        let new = json!({"name": "a", "skills": [], "url": "new", "preferredTransport": "JSONRPC",
            "additionalInterfaces": [{"url": "new", "transport": "JSONRPC"}], "signatures": []});
        assert_eq!(moved(&card.to_string()), Some(new.to_string()));
    }

    #[test]
    fn other_documents_stay() {
        for text in
            [r#"{"name":"a","url":"old"}"#, r#"{"name":"a","skills":[],"url":"old""#, r#"["old"]"#]
        {
            assert_eq!(moved(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_url_stays_one_string(old in ".*", new in ".*") {
            let card = |url: &str| json!({"name": "a", "skills": [], "url": url});
            let text = card(&old).to_string();
            let changed = CardText::parse(&text).unwrap().with_urls(&[Some(new.clone())]);
            let text = changed.unwrap_or(text);
            prop_assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), card(&new));
        }
    }
}
