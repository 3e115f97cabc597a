//! Applies a caller's rules for methods, paths and rates to an HTTP request.
//!
//! A caller whose permit has a filter is also refused whatever could make the target see a request
//! that the permit denies. Not here: the readings of a path ([`homing_types::permit`]), tools
//! ([`super::tools`]), and links in a directory ([`super::directory`]).

use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_gateway::hop::UNPROCESSED;
use homing_streams::calls::{CallSource, Denial};
use homing_types::permit::{Ask, Clause, McpAsk, Permit, plain_path};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, RETRY_AFTER, UPGRADE};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::destination;
use super::method_field::FieldScanner;
use super::overrides;
use super::problem::problem;

/// Names the rule behind a refusal. A target's own responses never carry it.
pub(super) const RULE: HeaderName = HeaderName::from_static(homing_streams::calls::RULE_HEADER);

const FORBIDDEN: &str = "does not allow this request";
const AMBIGUOUS: &str = "does not allow this request, or one that a server could take it for";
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

    fn wait_seconds(&self) -> Option<u64> {
        self.denial.retry_after.map(|wait| wait.as_secs() + u64::from(wait.subsec_nanos() > 0))
    }

    fn detail(&self) -> String {
        let rule = &self.denial.rule;
        match self.wait_seconds() {
            None => format!("{rule} {}; ask the owner of the service", self.why),
            Some(seconds) => format!("{rule} limits your rate; try again in {seconds} s"),
        }
    }

    /// Builds the response for a gRPC client, which shows nothing of an HTTP error but its status.
    pub(super) fn into_grpc_response(self, kind: HeaderValue) -> Response<Full<Bytes>> {
        const PERMISSION_DENIED: u16 = 7;
        const RESOURCE_EXHAUSTED: u16 = 8;
        let status = self.wait_seconds().map_or(PERMISSION_DENIED, |_| RESOURCE_EXHAUSTED);
        let message = utf8_percent_encode(&self.detail(), CONTROLS).to_string();
        let mut response = self.into_response().map(|_| Full::default());
        *response.status_mut() = StatusCode::OK;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, kind);
        headers.insert("grpc-status", status.into());
        headers.insert("grpc-message", message.parse().expect("it is printable ASCII"));
        response
    }

    /// Builds the response to a request of which the program has seen nothing.
    pub(super) fn into_unprocessed(self) -> Response<Full<Bytes>> {
        unprocessed(self.into_response())
    }

    /// Builds the 403 or 429, which carries this refusal as an extension for the call's record.
    pub(super) fn into_response(self) -> Response<Full<Bytes>> {
        let (status, code) = match self.denial.retry_after {
            None => (StatusCode::FORBIDDEN, Code::PolicyDenied),
            Some(_) => (StatusCode::TOO_MANY_REQUESTS, Code::RateLimited),
        };
        let mut response = problem(status, code.as_str(), &self.detail());
        if let Some(seconds) = self.wait_seconds() {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        let rule = &self.denial.rule;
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

/// What is needed to check a form as it passes.
pub(super) struct FormCheck {
    pub(super) scanner: FieldScanner,
    /// The answer if the scanner finds a forbidden method.
    pub(super) refusal: Refusal,
}

/// What a connection carries after a request has upgraded it.
pub(super) enum Upgrade {
    /// A WebSocket, which stays with the handler of this path.
    WebSocket(String),
    /// Another protocol, which may carry requests of its own.
    Other,
}

impl Upgrade {
    pub(super) fn of<B>(request: &Request<B>) -> Option<Self> {
        let offers = request.headers().get_all(UPGRADE);
        let is_only =
            |name: &[u8]| offers.iter().all(|to| to.as_bytes().eq_ignore_ascii_case(name));
        // The proxy drops an offer of h2c, which some clients make with every request.
        if is_only(b"h2c") {
            None
        } else if is_only(b"websocket") && request.method() == Method::GET {
            Some(Self::WebSocket(request.uri().path().to_owned()))
        } else {
            Some(Self::Other)
        }
    }

    /// Resolves once the caller's rules forbid it.
    pub(super) async fn forbidden(self, calls: Arc<CallSource>) -> ApiError {
        match self {
            Self::WebSocket(path) => calls.websocket_forbidden(&path).await,
            Self::Other => calls.filtered().await,
        }
    }
}

/// Marks a refusal as one after which the caller may send its request to another replica.
pub(super) fn unprocessed<B>(mut response: Response<B>) -> Response<B> {
    response.headers_mut().insert(UNPROCESSED, HeaderValue::from_static("1"));
    response
}

/// Returns the content type of a gRPC request.
pub(super) fn grpc_type(headers: &HeaderMap) -> Option<HeaderValue> {
    headers
        .get(CONTENT_TYPE)
        .filter(|kind| kind.as_bytes().starts_with(b"application/grpc"))
        .cloned()
}

/// Judges a request. Returns the rule that allows it, or `None` if its MCP messages decide.
pub(super) fn admit<B>(
    request: &Request<B>,
    permit: &Permit,
    calls: &CallSource,
    is_by_message: bool,
) -> Result<Option<String>, Refusal> {
    inspect(request, permit)?;
    if is_by_message {
        return Ok(None);
    }
    let path = request.uri().path();
    match calls.admit(&Ask { http: Some((request.method().as_str(), path)), mcp: None }) {
        Ok(rule) => Ok(Some(rule)),
        Err(denial) if plain_path(path).is_some() => Err(denial.into()),
        Err(denial) => Err(Refusal { denial, why: AMBIGUOUS }),
    }
}

/// Prepares the check of a body that could override its request's method with a forbidden one.
pub(super) fn form_check<B>(request: &Request<B>, permit: &Permit) -> Option<Box<FormCheck>> {
    if permit.is_open()
        || request.method() != Method::POST
        || !overrides::is_form(request.headers())
    {
        return None;
    }
    let (clause, methods) = forbidden_methods(permit, "POST", request.uri().path())?;
    let scanner = FieldScanner::of_form(request.headers(), methods);
    Some(Box::new(FormCheck { scanner, refusal: Refusal::because(clause, OVERRIDDEN) }))
}

/// Returns the clause of a changed permit that forbids a running request, whatever tool it calls.
pub(super) fn revoking<'a>(permit: &'a Permit, method: &str, path: &str) -> Option<&'a Clause> {
    let ask = Ask { http: Some((method, path)), mcp: Some(McpAsk::Session) };
    Some(permit.decide(&ask)).filter(|clause| !clause.allows)
}

/// Refuses a request that the target could take for one that the permit denies.
fn inspect<B>(request: &Request<B>, permit: &Permit) -> Result<(), Refusal> {
    // A permit without a filter treats all requests alike, so a disguise gains nothing.
    let Some(filter) = permit.against_bytes() else { return Ok(()) };
    let uri = request.uri();
    let headers = request.headers();

    let upgrade = Upgrade::of(request);
    if request.method() == Method::CONNECT || matches!(upgrade, Some(Upgrade::Other)) {
        let why = "does not allow a tunnel, whose contents cannot be checked";
        return Err(Refusal::because(filter, why));
    }
    if !uri.path().starts_with('/') {
        return Err(Refusal::because(filter, "does not allow a request without a path"));
    }
    if let Some(clause) = upgrade.and_then(|_| permit.against_websocket(uri.path())) {
        return Err(Refusal::because(clause, "does not allow a WebSocket at this path"));
    }

    // Some servers build a URL from the host and the path, and then parse it.
    let has_path = |host: &HeaderValue| host.as_bytes().iter().any(|b| b"/\\?#".contains(b));
    let depends_on_path = |c: &&Clause| !c.filter.paths.is_empty() || !c.filter.tools.is_empty();
    if (overrides::names_path(headers) || headers.get(HOST).is_some_and(has_path))
        && let Some(clause) = permit.clauses().iter().find(depends_on_path)
    {
        return Err(Refusal::because(clause, OVERRIDDEN));
    }

    if let Some(clause) = destination::forbidding(request, permit) {
        return Err(Refusal::because(
            clause,
            "does not allow all that this copy or move may touch",
        ));
    }

    inspect_method(request, permit)
}

fn inspect_method<B>(request: &Request<B>, permit: &Permit) -> Result<(), Refusal> {
    let method = request.method();
    let query = request.uri().query().unwrap_or_default().as_bytes();
    let by_header = overrides::named_methods(request.headers());
    let is_unreadable = method == Method::POST && overrides::is_compressed_form(request.headers());
    if by_header.is_empty() && !is_unreadable && !FieldScanner::new().finds(query) {
        return Ok(());
    }
    let Some((clause, methods)) = forbidden_methods(permit, method.as_str(), request.uri().path())
    else {
        return Ok(());
    };
    if is_unreadable {
        let why = "does not allow a compressed form, so give a file its own Content-Type";
        return Err(Refusal::because(clause, why));
    }
    let is_named =
        !by_header.is_ascii() || methods.iter().any(|it| by_header.contains(it.as_str()));
    if is_named || FieldScanner::of_query(methods).finds(query) {
        return Err(Refusal::because(clause, OVERRIDDEN));
    }
    Ok(())
}

/// Lists, in lower case, the methods that a request must not turn into because they are denied or
/// have another rate, with a clause that says so.
fn forbidden_methods<'a>(
    permit: &'a Permit,
    own: &str,
    path: &str,
) -> Option<(&'a Clause, Vec<String>)> {
    let own_meter = permit.meter(&Ask { http: Some((own, path)), mcp: None });
    let named = permit.clauses().iter().flat_map(|clause| &clause.filter.methods);
    let mut cause = None;
    let mut methods = Vec::new();
    for method in named.map(String::as_str).chain(overrides::METHODS.split(' ')) {
        let ask = Ask { http: Some((method, path)), mcp: None };
        // The meter of a denied request is the clause that denies it.
        let is_stricter = |c: &&Clause| !c.allows || (c.rate.is_some() && *c != own_meter);
        let by_tool = || permit.against_some_tool(&ask).filter(|_| permit.names_http());
        if !method.eq_ignore_ascii_case(own)
            && let Some(clause) = Some(permit.meter(&ask)).filter(is_stricter).or_else(by_tool)
        {
            cause.get_or_insert(clause);
            methods.push(method.to_ascii_lowercase());
        }
    }
    Some((cause?, methods))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use homing_types::permit::{Backend, Filter};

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

    fn passes(permit: &Permit, line: &str, headers: &[(&str, &str)]) -> bool {
        let request = request(line, headers);
        inspect(&request, permit).is_ok()
            && revoking(permit, request.method().as_str(), request.uri().path()).is_none()
    }

    #[test]
    fn a_request_that_the_target_could_read_differently_is_refused() {
        let permit = denying(&["DELETE"], &["/admin"]);
        for line in
            ["OPTIONS *", "CONNECT a:1", "GET a", "DELETE /a/../b", "POST /admin?a&_method=DELETE"]
        {
            assert!(!passes(&permit, line, &[]), "{line}");
        }
        for headers in [
            &[("upgrade", "websocket")][..],
            &[("x-original-url", "/admin")],
            &[("x-http-method-override", "Delete")],
            &[("host", "a/admin?")],
            &[("content-encoding", "gzip"), ("content-type", "application/x-www-form-urlencoded")],
        ] {
            assert!(!passes(&permit, "POST /admin", headers), "{headers:?}");
        }
        assert!(!passes(&permit, "GET /", &[("upgrade", "websocket, TLS/1.0")]));
    }

    #[test]
    fn a_request_passes_if_none_of_its_readings_is_denied() {
        let permit = denying(&["DELETE"], &["/admin"]);
        for (line, header) in [
            ("GET http://a/%62?next=/../", ("upgrade", "h2c")),
            ("GET /live", ("upgrade", "WebSocket")),
            ("POST /admin?_method=PUT", ("x-http-method-override", "PATCH")),
            ("POST /notes?_method=DELETE", ("x-http-method-override", "DELETE")),
            ("POST /admin", ("content-encoding", "gzip")),
        ] {
            assert!(passes(&permit, line, &[header]), "{line}");
        }
    }

    #[test]
    fn a_copy_or_move_passes_only_if_it_touches_nothing_denied() {
        let permit = denying(&["GET", "PUT"], &["/site/admin"]);
        for (line, to, expected) in [
            ("MOVE /docs/a", "/docs/b", true),
            ("COPY /site/a/", "http://localhost:8000/site/a%20b/", true),
            ("MOVE /docs/a", "/site/%61dmin/a", false),
            ("COPY /site/admin/a", "/docs/a", false),
            ("MOVE /SITE/", "/docs", false),
            ("COPY /docs", "/site", false),
            ("COPY /docs", "http://a/", false),
            ("MOVE /docs/a", "/docs/../site/admin", false),
            ("MOVE /docs/a", "//a/site/admin", false),
            ("MOVE /docs/a", "http://a?/docs/b", false),
            ("MOVE /docs/a", "/@a/web/site/admin", false),
            ("MOVE /site/a", "admin", false),
            ("POST /docs/a", "/docs/b", false),
        ] {
            assert_eq!(passes(&permit, line, &[("destination", to)]), expected, "{line} {to}");
        }
        for second in [("destination", "/c"), ("x-forwarded-prefix", "/b")] {
            assert!(!passes(&permit, "MOVE /a", &[("destination", "/b/site"), second]));
        }
    }

    #[test]
    fn a_destination_is_a_path_of_the_server_and_stays_within_the_service() {
        let backend = Backend::Web { base: "/app".into(), inherited: Vec::new() };
        let permit = denying(&[], &["/a/admin", "/app/b/admin"]).at(Some(backend));
        assert!(passes(&permit, "MOVE /c", &[("destination", "/app/d")]));
        for to in ["/d", "/apple", "/app/a", "/app/b", "/app/a/admin/c"] {
            assert!(!passes(&permit, "MOVE /c", &[("destination", to)]), "{to}");
        }
    }

    #[test]
    fn any_path_passes_if_no_rule_names_paths() {
        assert!(passes(&denying(&["DELETE"], &[]), "GET /projects/../a%2Fb", &[]));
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
