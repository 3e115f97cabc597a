//! Gives every request the query of an exposed URL, which its caller cannot override.
//!
//! Hosted servers take their limits there, as in `?project_ref=shop&read_only=true`.

use homing_api::exposures::Target;
use homing_api::shown::Secrets;
use hyper::Uri;
use percent_encoding::percent_decode_str;
use url::Url;

use super::secret::limits::{CREDENTIAL_BYTES_MIN, DECODINGS_MAX};

/// The owner's query.
pub(super) struct FixedQuery {
    text: String,
    names: Vec<String>,
}

impl FixedQuery {
    pub(super) fn of(target: &Target) -> Option<Self> {
        let Target::Url { url } = target else { return None };
        let text = Url::parse(url).ok()?.query().filter(|it| !it.is_empty())?.to_owned();
        Some(Self { names: text.split(['&', ';']).flat_map(readings).collect(), text })
    }

    /// Puts the owner's parameters first, and drops those that a server could take for one of them.
    pub(super) fn apply(&self, uri: &Uri) -> Result<Uri, &'static str> {
        let is_free = |pair: &&str| {
            // Some servers also separate parameters with a semicolon.
            !pair.is_empty()
                && !pair.split(';').flat_map(readings).any(|it| self.names.contains(&it))
        };
        let added = uri.query().unwrap_or_default().split('&').filter(is_free);
        let query: Vec<_> = std::iter::once(self.text.as_str()).chain(added).collect();
        let target = format!("{}?{}", uri.path(), query.join("&"));
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(target.parse().map_err(|_| "the query is invalid")?);
        Uri::from_parts(parts).map_err(|_| "the query is invalid")
    }
}

/// Returns the credentials in an exposed URL. Hosted MCP servers also put one in their path, where
/// other servers have IDs that belong in their answers.
pub(super) fn keys(target: &Target) -> Vec<String> {
    let Target::Url { url } = target else { return Vec::new() };
    let may_have_key =
        url.contains('?') || url.split(['/', '.']).any(|it| ["mcp", "sse"].contains(&it));
    let mut keys = Secrets::of(target, []).values().to_vec();
    keys.retain(|key| may_have_key && key.len() >= CREDENTIAL_BYTES_MIN);
    keys
}

/// Returns the names that servers may find in a parameter. Some ignore case or punctuation, and
/// some read `a[b]` or `a.b` as a part of `a`.
fn readings(pair: &str) -> Vec<String> {
    let decode = |text: String, _| percent_decode_str(&text).decode_utf8_lossy().into_owned();
    let decoded = (0..DECODINGS_MAX).fold(pair.to_owned(), decode).to_uppercase();
    let name = decoded.split(['=', '\0']).next().unwrap_or_default();
    let bare = |text: &str| text.chars().filter(|c| c.is_alphanumeric()).collect::<String>();
    let root = |marks: &[char]| name.split(marks).map(bare).find(|part| !part.is_empty());
    [Some(bare(name)), root(&['[']), root(&['[', '.'])].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sent(query: &str) -> String {
        let fixed =
            FixedQuery::of(&Target::Url { url: "http://a/?read_only=true".into() }).unwrap();
        fixed.apply(&format!("/x?{query}").parse().unwrap()).unwrap().query().unwrap().to_owned()
    }

    #[test]
    fn a_caller_adds_parameters_and_replaces_none() {
        assert_eq!(sent("page=2&read_only=false&q=read_only"), "read_only=true&page=2&q=read_only");
        for name in
            ["READ_ONLY", "readOnly", "read%5Fonly", "read.only", "read_only[0]", "a=1;read_only"]
        {
            assert_eq!(sent(&format!("{name}=false")), "read_only=true", "{name}");
        }
    }

    #[test]
    fn a_key_is_found_in_a_query_or_in_the_path_of_an_mcp_server() {
        let key = "0123456789abcdef";
        for (form, is_key) in
            [("?apiKey=%", true), ("s/%/mcp", true), ("?project_ref=%", false), ("page/%", false)]
        {
            let url = format!("https://a/{}", form.replace('%', key));
            assert_eq!(keys(&Target::Url { url }) == [key], is_key, "{form}");
        }
    }

    proptest! {
        #[test]
        fn a_server_finds_only_the_owners_value(query in "(read_only|read%5fonly|[a=&;+]|%26){0,12}") {
            let once = sent(&query);
            let pairs = url::form_urlencoded::parse(once.as_bytes());
            prop_assert_eq!(pairs.filter(|(name, _)| name == "read_only").count(), 1);
            prop_assert_eq!(sent(&once), once);
        }
    }
}
