//! Serves a web server's A2A card so that it leads back to that server.
//!
//! A framework writes its own address into its card, such as `http://localhost:9000/`. A client on
//! another machine would then call its own machine, where another agent may answer. Google ADK also
//! refuses a card that names another origin than the one it came from. So such URLs become the base
//! by which the caller has fetched the card.
//!
//! The host does this, and not the gateway, because it knows the server's addresses and is on every
//! route, including `forward` and the SDKs. The card of the agent's record is served elsewhere, and
//! keeps its digest.

use futures_util::{StreamExt, stream};
use homing_api::cards::CARD_BYTES_MAX;
use homing_gateway::{Target, hop};
use homing_types::Service;
use http_body_util::{BodyExt, BodyStream, Either, Full, StreamBody};
use hyper::body::{Body, Frame};
use hyper::header::{ACCEPT_ENCODING, CONTENT_LENGTH, ETAG, HeaderValue, RANGE};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode};

use super::announced::set_path;
use super::file::Entry;
use super::headers::ends_segment;
use super::inspection::{RequestBody, Signs};
use super::origin;
use super::proxy::{Answer, Proxy, broken};

/// Where clients look for a card (A2A 1.0 §8.2), and where they did before 0.3.
const WELL_KNOWN: [&str; 2] = ["/.well-known/agent-card.json", "/.well-known/agent.json"];
/// How the paths of cards end. The last two are extended cards in the REST binding.
const ENDINGS: [&str; 4] = ["/agent-card.json", "/agent.json", "/extendedAgentCard", "/v1/card"];
/// A longer message is not read to see whether it asks for the extended card.
const REQUEST_BYTES_MAX: u64 = 512;

/// A request that may be answered with a card.
pub(super) struct CardRequest {
    /// The URL by which the caller knows the service, without a trailing slash.
    base: String,
    service: Service,
}

impl CardRequest {
    /// Recognises such a request, and directs it to where the server has its card.
    pub(super) async fn prepare(
        request: &mut Request<RequestBody>,
        signs: &Signs,
        entry: &Entry,
    ) -> Option<Box<Self>> {
        let own = entry.options.card_path.as_deref();
        let is_for_card = if request.method() == Method::GET {
            let path = request.uri().path();
            own.is_some_and(|own| own.split('?').next() == Some(path))
                || ENDINGS.iter().any(|ending| path.ends_with(ending))
        } else {
            let body = &mut request.body_mut().held;
            signs.is_json
                && body.size_hint().upper().is_some_and(|bytes| bytes <= REQUEST_BYTES_MAX)
                && body.whole().await.is_ok_and(|text| homing_mcp::card::is_asked_for(&text))
        };
        if !is_for_card {
            return None;
        }
        let base = match request.headers().get(hop::BASE) {
            Some(base) => base.to_str().ok()?.trim_end_matches('/').to_owned(),
            None => format!("http://{}", str::from_utf8(origin::host_of(request)?).ok()?),
        };
        if let Some(own) = own
            && WELL_KNOWN.contains(&request.uri().path())
        {
            set_path(request, own);
        }
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        request.headers_mut().remove(RANGE);
        Some(Box::new(Self { base, service: entry.name.clone() }))
    }

    /// Replaces the URLs in the server's answer, if that is an unsigned card.
    pub(super) async fn relocate(self: Box<Self>, answer: Answer, proxy: &Proxy) -> Answer {
        let (mut head, body) = answer.into_parts();
        let mut body = BodyStream::new(match (head.status, body) {
            (StatusCode::OK, Either::Left(Either::Left(plain))) => plain.boxed(),
            (StatusCode::OK, Either::Left(Either::Right(masked))) => masked,
            (_, other) => return Response::from_parts(head, other),
        });
        let mut text = Vec::new();
        while let Some(frame) = body.next().await {
            match frame {
                Ok(frame) => text.extend(frame.into_data().unwrap_or_default()),
                Err(error) => return broken(&error),
            }
            if text.len() > CARD_BYTES_MAX {
                let whole = stream::iter([Ok(Frame::data(text.into()))]).chain(body);
                let whole = BodyExt::boxed(StreamBody::new(whole));
                return Response::from_parts(head, Either::Left(Either::Right(whole)));
            }
        }
        let replace = |url: &str| self.url(url, proxy);
        let new =
            str::from_utf8(&text).ok().and_then(|it| homing_mcp::card::with_urls(it, replace));
        if let Some(new) = new {
            text = new.into_bytes();
            hop::drop_named(&mut head.headers, |name| {
                *name == ETAG || name.as_str().ends_with("digest")
            });
        }
        head.headers.insert(CONTENT_LENGTH, text.len().into());
        let body = Full::from(text).map_err(|never| match never {}).boxed();
        Response::from_parts(head, Either::Left(Either::Right(body)))
    }

    /// Returns what the caller must use for a URL, or `None` if that leads somewhere else.
    fn url(&self, url: &str, proxy: &Proxy) -> Option<String> {
        // A gRPC target has no scheme, and a path has no authority either.
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let origin = &url[..url.len() - path.len()];
        let is_server = (origin.is_empty() && path.starts_with('/'))
            || origin::is_local(authority)
            || proxy.origins.iter().any(|own| own.eq_ignore_ascii_case(origin));
        let path = if is_server {
            let below = path.strip_prefix(proxy.base.trim_end_matches('/'));
            below.filter(|rest| ends_segment(rest.as_bytes())).unwrap_or(path)
        } else if self.is_own_name(authority) {
            path
        } else {
            return None;
        };
        let (_, place) = self.base.split_once("://")?;
        Some(match scheme.to_ascii_lowercase().as_str() {
            "" if !authority.is_empty() => place.split('/').next()?.to_owned(),
            "" | "http" | "https" => format!("{}{path}", self.base),
            other => format!("{other}://{place}{path}"),
        })
    }

    /// Returns whether an authority names this service in the mesh. Its peer is not compared,
    /// because replicas and replacements serve one card under several names.
    fn is_own_name(&self, authority: &str) -> bool {
        let Ok(authority) = authority.parse::<Authority>() else { return false };
        let target =
            Target::of_host(authority.host(), authority.port_u16().unwrap_or(80), |_| false);
        matches!(target, Ok(Some(target)) if target.service == self.service)
    }
}

#[cfg(test)]
mod tests {
    use homing_api::exposures;

    use super::*;

    const BASE: &str = "http://127.0.0.1:7420/@worker/a2a";

    fn relocated(target: &str, url: &str) -> Option<String> {
        let target = exposures::Target::Url { url: target.into() };
        let proxy = Proxy::new(&target, false, None).unwrap().unwrap();
        CardRequest { base: BASE.into(), service: "a2a".parse().unwrap() }.url(url, &proxy)
    }

    #[test]
    fn every_name_of_the_server_becomes_the_callers_base() {
        for (url, path) in [
            ("http://localhost:8001", ""),
            ("http://0.0.0.0:9000/", "/"),
            ("HTTPS://[::]:9000/a?b=c", "/a?b=c"),
            ("http://app.localhost/a", "/a"),
            ("http://agent:9000/rpc", "/rpc"),
            ("http://foreign.invalid/rpc", "/rpc"),
            ("/api/a2a/weather", "/api/a2a/weather"),
            ("http://a2a.worker.agent.internal/agent/", "/agent/"),
            ("http://a2a.gpu.tag.agent.internal:80", ""),
        ] {
            assert_eq!(relocated("http://agent:9000", url), Some(format!("{BASE}{path}")), "{url}");
        }
        assert_eq!(relocated("http://agent", "[::1]:50051").unwrap(), "127.0.0.1:7420");
        assert_eq!(
            relocated("http://agent", "ws://localhost/a").unwrap(),
            format!("ws{}/a", &BASE[4..])
        );
    }

    #[test]
    fn urls_that_lead_elsewhere_stay() {
        for url in [
            "https://agent.example/a2a",
            "http://agent:9001/",
            "http://grpc.worker.agent.internal/",
            "http://localhost.example/",
            "http://localhost@agent.example/",
            "",
        ] {
            assert_eq!(relocated("http://agent:9000", url), None, "{url}");
        }
    }

    #[test]
    fn the_path_of_an_exposed_url_is_the_root_of_its_service() {
        let below = |url| relocated("http://localhost:1/a2a/billing", url).unwrap();
        assert_eq!(below("http://localhost:1/a2a/billing"), BASE);
        assert_eq!(below("http://localhost:1/a2a/billing/v1"), format!("{BASE}/v1"));
        assert_eq!(below("http://a2a.b.agent.internal/a2a/billing"), format!("{BASE}/a2a/billing"));
    }
}
