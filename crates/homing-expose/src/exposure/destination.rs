//! Judges WebDAV's COPY and MOVE, which read one tree of paths and replace another.

use homing_types::permit::{Ask, Backend, Clause, Filter, Permit, plain_path};
use hyper::{HeaderMap, Request};

use super::overrides;

const DESTINATION: &str = "destination";

/// Returns the clause that forbids a request with a `Destination`, or cannot be applied to it.
pub(super) fn forbidding<'a, B>(request: &Request<B>, permit: &'a Permit) -> Option<&'a Clause> {
    let headers = request.headers();
    if !headers.contains_key(DESTINATION) {
        return None;
    }
    // An exact path says nothing of the files below it, which a copy would include.
    let is_in_the_way = |it: &&Clause| !it.filter.tools.is_empty() || it.filter.has_exact_path();
    if let Some(clause) = permit.clauses().iter().find(is_in_the_way) {
        return Some(clause);
    }
    let first = permit.clauses().iter().find(|it| !it.filter.paths.is_empty())?;
    let method = request.method().as_str();
    let may_override =
        request.uri().query().is_some() || !overrides::named_methods(headers).is_empty();
    let at_source: &[&str] = match method {
        "COPY" if !may_override => &["GET"],
        "COPY" | "MOVE" => &["GET", "DELETE"],
        _ => return Some(first),
    };
    // The header reaches the server unchanged, so it includes the path of an exposed URL.
    let (base, _) = mounts(permit);
    let target = server_path(headers).and_then(|path| path.strip_prefix(base));
    let Some(target) = target.filter(|path| path.starts_with('/')) else { return Some(first) };
    against_tree(permit, request.uri().path(), at_source, first)
        .or_else(|| against_tree(permit, target, &[method, "PUT", "DELETE"], first))
}

/// Returns the server's path of the service, and those of the services whose rules it inherits.
fn mounts(permit: &Permit) -> (&str, &[String]) {
    match permit.backend() {
        Some(Backend::Web { base, inherited }) => (base.as_str(), inherited.as_slice()),
        _ => ("", &[]),
    }
}

/// Returns the path in the header, unless servers could find different ones there.
fn server_path(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(DESTINATION).iter();
    let mut path = values.next()?.to_str().ok()?;
    if let Some(rest) = path.strip_prefix("http://").or(path.strip_prefix("https://")) {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !".-_:[]".contains(c));
        path = &rest[end.filter(|at| *at > 0)?..];
    }
    // A server may or may not take a gateway's prefix off.
    let plain = plain_path(path)?.to_lowercase();
    let has_prefix = plain.starts_with("/@")
        || headers.get_all("x-forwarded-prefix").iter().any(|prefix| {
            let prefix = prefix.to_str().ok().and_then(plain_path);
            prefix.is_none_or(|it| plain.starts_with(it.to_lowercase().trim_end_matches('/')))
        });
    (values.next().is_none() && !has_prefix && !path.contains(' ')).then_some(path)
}

/// Returns a clause that denies one of the methods at `path`, or anything below it. Only the server
/// knows whether it is a collection. `fallback` answers for a path with several readings.
fn against_tree<'a>(
    permit: &'a Permit,
    path: &str,
    methods: &[&str],
    fallback: &'a Clause,
) -> Option<&'a Clause> {
    for method in methods {
        let clause = permit.decide(&Ask { http: Some((*method, path)), mcp: None });
        if !clause.allows {
            return Some(clause);
        }
    }
    let (base, inherited) = mounts(permit);
    let Some(root) = plain_path(&format!("{base}{path}")) else { return Some(fallback) };
    // A denial of the tree matches every spelling of a path in it.
    let mut denial = Clause::new(false, "inside");
    denial.filter = Filter::new(Vec::new(), Vec::new(), vec![root]);
    let tree = Permit::new(vec![denial, Clause::new(true, "outside")], "outside");
    let is_inside = |denied: &String| {
        inherited.iter().map(String::as_str).chain([base, ""]).any(|mount| {
            let denied = format!("{mount}{denied}");
            !tree.decide(&Ask { http: Some(("GET", denied.as_str())), mcp: None }).allows
        })
    };
    permit.clauses().iter().find(|it| !it.allows && it.filter.paths.iter().any(is_inside))
}
