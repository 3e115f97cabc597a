//! Takes out of a URL what can hold a secret, before it is recorded.

use hyper::Uri;

/// Returns a target's path, without what can hold secrets: a query, parameters, a URL's credentials.
pub(super) fn path_of(target: &str) -> String {
    let url = if target.starts_with('/') { None } else { target.parse::<Uri>().ok() };
    let path = url.as_ref().map_or(target, Uri::path);
    let end = path.bytes().position(|byte| matches!(byte, b'?' | b'#' | b';'));
    if path.starts_with('/') { path[..end.unwrap_or(path.len())].to_owned() } else { String::new() }
}

/// Does the same for the URI of an MCP resource. A `data:` URI is its own content.
pub(super) fn resource_of(uri: &str) -> String {
    let uri = uri.split(['?', '#']).next().unwrap_or_default();
    match uri.split_once("://") {
        _ if uri.starts_with("data:") => "data:".to_owned(),
        Some((scheme, rest)) => {
            let authority = rest.split('/').next().unwrap_or_default();
            let host_at = authority.rfind('@').map_or(0, |at| at + 1);
            format!("{scheme}://{}", &rest[host_at..])
        }
        None => uri.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_recorded_path_has_no_query_parameters_or_credentials() {
        for target in
            ["/cart;jsessionid=1", "/cart?key=1", "/cart#1", "http://me:1@shop/cart?key=1"]
        {
            assert_eq!(super::path_of(target), "/cart");
        }
        assert_eq!(super::path_of("me:1@shop:443"), "");
    }

    #[test]
    fn a_recorded_resource_has_no_query_credentials_or_content() {
        assert_eq!(super::resource_of("postgres://me:1@db/a@b?key=1"), "postgres://db/a@b");
        assert_eq!(super::resource_of("data:text/plain,a://b"), "data:");
    }
}
