//! Applies a caller's rules for methods, paths and rates to an HTTP request.
//!
//! A caller whose permit has a filter is also refused whatever could make the target see another
//! request than the one that was judged. Not here: tools ([`super::tools`]), and links in a
//! directory ([`super::directory`]).

use homing_api::Code;
use homing_base::permit::{Ask, Clause, Filter, McpAsk, Permit, plain_path};
use homing_streams::calls::{CallSource, Denial};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_ENCODING, HOST, HeaderName, HeaderValue, RETRY_AFTER, UPGRADE};
use hyper::{Method, Request, Response, StatusCode};

use super::overrides::{self, FieldScanner};
use super::problem::problem;

/// Names the rule behind a refusal. A target's own responses never carry it.
pub(super) const RULE: HeaderName = HeaderName::from_static(homing_streams::calls::RULE_HEADER);

const FORBIDDEN: &str = "does not allow this request";
const OVERRIDDEN: &str = "does not allow a request that overrides its method or path";

/// A request that a rule does not let through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) denial: Denial,
    /// The rest of a sentence that begins with the rule.
    why: &'static str,
}

impl Refusal {
    pub(super) fn by(clause: &Clause) -> Self {
        Self::because(clause, FORBIDDEN)
    }

    fn because(clause: &Clause, why: &'static str) -> Self {
        Self { denial: Denial { rule: clause.rule.clone(), retry_after: None }, why }
    }

    /// Builds the 403 or 429, which carries this refusal as an extension for the call's record.
    pub(super) fn into_response(self) -> Response<Full<Bytes>> {
        let Denial { rule, retry_after } = &self.denial;
        let mut response = match retry_after {
            None => {
                let detail = format!("{rule} {}; ask the owner of the service", self.why);
                problem(StatusCode::FORBIDDEN, Code::PolicyDenied.as_str(), &detail)
            }
            Some(wait) => {
                let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
                let detail = format!("{rule} limits your rate; try again in {seconds} s");
                let code = Code::RateLimited.as_str();
                let mut response = problem(StatusCode::TOO_MANY_REQUESTS, code, &detail);
                response.headers_mut().insert(RETRY_AFTER, seconds.into());
                response
            }
        };
        let printable = rule.replace(|c: char| !(' '..='~').contains(&c), "?");
        let value = HeaderValue::from_str(&printable).expect("it is printable ASCII");
        response.headers_mut().insert(RULE, value);
        response.extensions_mut().insert(self);
        response
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        Self { denial, why: FORBIDDEN }
    }
}

/// Judges a request to a service whose `/` is `base` on its target. Returns the rule that allows it,
/// or `None` if that depends on the tools that it calls.
pub(super) fn admit<B>(
    request: &Request<B>,
    permit: &Permit,
    base: &str,
    calls: &CallSource,
) -> Result<Option<String>, Refusal> {
    let plain = if permit.is_open() { None } else { inspect(request, permit, base)? };
    if permit.names_tools() {
        return Ok(None);
    }
    let path = plain.as_deref().unwrap_or(request.uri().path());
    let admitted = calls.admit(&Ask { http: Some((request.method().as_str(), path)), mcp: None });
    admitted.map(Some).map_err(Refusal::from)
}

/// Returns the refusal that is due if the request's body turns out to override its method.
pub(super) fn form_refusal<B>(request: &Request<B>, permit: &Permit) -> Option<Refusal> {
    let clause = naming(permit, |filter| &filter.methods)?;
    let is_form = request.method() == Method::POST && overrides::is_form(request.headers());
    is_form.then(|| Refusal::because(clause, OVERRIDDEN))
}

/// Returns the clause of a changed permit that forbids a running request, whatever tool it calls.
pub(super) fn revoking<'a>(permit: &'a Permit, method: &str, path: &str) -> Option<&'a Clause> {
    let plain = plain_path(path);
    if let (None, Some(clause)) = (&plain, naming(permit, |filter| &filter.paths)) {
        return Some(clause);
    }
    let http = Some((method, plain.as_deref().unwrap_or(path)));
    Some(permit.decide(&Ask { http, mcp: Some(McpAsk::Session) })).filter(|clause| !clause.allows)
}

/// Refuses a request that cannot be judged. Returns its plain path if any rule depends on that.
fn inspect<B>(
    request: &Request<B>,
    permit: &Permit,
    base: &str,
) -> Result<Option<String>, Refusal> {
    if let Some(why) = evasion(request) {
        return Err(Refusal::because(&permit.clauses()[0], why));
    }
    if request.headers().contains_key(CONTENT_ENCODING)
        && let Some(refusal) = form_refusal(request, permit)
    {
        return Err(Refusal { why: "does not allow a compressed form", ..refusal });
    }
    let Some(clause) = naming(permit, |filter| &filter.paths) else { return Ok(None) };
    let Some(plain) = plain_path(request.uri().path()) else {
        let why = "does not allow a path that servers read in different ways";
        return Err(Refusal::because(clause, why));
    };
    match denial_on_target(permit, request.method().as_str(), base, &plain) {
        Some(clause) => Err(Refusal::by(clause)),
        None => Ok(Some(plain)),
    }
}

/// Returns how a request could get past any filter, if it could.
fn evasion<B>(request: &Request<B>) -> Option<&'static str> {
    let (method, uri, headers) = (request.method(), request.uri(), request.headers());
    // The proxy drops an offer of h2c, which some clients make with every request.
    let is_h2c = |to: &HeaderValue| to.as_bytes().eq_ignore_ascii_case(b"h2c");
    // Some servers build a URL from the host and the path, and then parse it.
    let has_path = |host: &HeaderValue| host.as_bytes().iter().any(|b| b"/\\?#".contains(b));
    if method == Method::CONNECT || !headers.get_all(UPGRADE).iter().all(is_h2c) {
        Some("does not allow a tunnel or a WebSocket, whose contents cannot be checked")
    } else if !uri.path().starts_with('/') {
        Some("does not allow a request without a path")
    } else if overrides::has_header(headers)
        || headers.get(HOST).is_some_and(has_path)
        || uri.query().is_some_and(|query| FieldScanner::new().finds(query.as_bytes()))
    {
        Some(OVERRIDDEN)
    } else {
        None
    }
}

/// Finds a denial that names the path as the target sees it, such as `/app/admin` for `/admin`.
fn denial_on_target<'a>(
    permit: &'a Permit,
    method: &str,
    base: &str,
    path: &str,
) -> Option<&'a Clause> {
    let base = plain_path(base.trim_end_matches('/'))?;
    let is_below = |prefix: &String| prefix.strip_prefix(&base).is_some_and(|rest| rest.len() > 1);
    let whole = format!("{base}{path}");
    let clause = permit.decide(&Ask { http: Some((method, whole.as_str())), mcp: None });
    (!clause.allows && clause.filter.paths.iter().any(is_below)).then_some(clause)
}

/// Returns the first clause in which `list` is not empty.
fn naming(permit: &Permit, list: fn(&Filter) -> &Vec<String>) -> Option<&Clause> {
    permit.clauses().iter().find(|clause| !list(&clause.filter).is_empty())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn denying(methods: &[&str], paths: &[&str]) -> Permit {
        let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect();
        let mut denial = Clause::new(false, "rule 1");
        denial.filter = Filter::new(Vec::new(), list(methods), list(paths));
        Permit::new(vec![denial, Clause::new(true, "rule 2")], "default")
    }

    fn request(line: &str, headers: &[(&str, &str)]) -> Request<()> {
        let (method, uri) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap()
    }

    #[test]
    fn a_request_that_the_target_could_read_differently_is_refused() {
        let permit = denying(&["DELETE"], &["/admin"]);
        let is_refused = |line, headers| inspect(&request(line, headers), &permit, "").is_err();
        for line in ["OPTIONS *", "CONNECT a:1", "GET a", "GET /a/../b", "POST /?a&_method=PUT"] {
            assert!(is_refused(line, &[]), "{line}");
        }
        for header in &[
            [("upgrade", "websocket")],
            [("x-original-url", "/admin")],
            [("host", "a/admin?")],
            [("content-encoding", "gzip")],
        ] {
            assert!(inspect(&request("POST /", header), &permit, "").is_err(), "{header:?}");
        }
        let ordinary = request("GET http://a/%62?next=/../", &[("upgrade", "h2c")]);
        assert_eq!(inspect(&ordinary, &permit, ""), Ok(Some("/b".to_owned())));
    }

    #[test]
    fn any_path_passes_if_no_rule_names_paths() {
        let permit = denying(&["DELETE"], &[]);
        assert_eq!(inspect(&request("GET /projects/a%2Fb", &[]), &permit, ""), Ok(None));
    }

    #[test]
    fn a_denial_holds_under_the_path_that_the_target_sees() {
        let is_denied = |prefix, base, path| {
            denial_on_target(&denying(&[], &[prefix]), "GET", base, path).is_some()
        };
        assert!(is_denied("/app/admin", "/app/", "/admin/users"));
        assert!(!is_denied("/app/admin", "/app/", "/public"));
        assert!(!is_denied("/app", "/app", "/public") && !is_denied("/app/admin", "/", "/admin"));
    }

    #[test]
    fn a_wait_is_rounded_up_to_whole_seconds() {
        let denial =
            Denial { rule: "é 1".into(), retry_after: Some(Duration::from_millis(1_001)) };
        let response = Refusal { denial, why: FORBIDDEN }.into_response();
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[RETRY_AFTER], "2");
        assert_eq!(response.headers()[RULE], "? 1");
    }
}
