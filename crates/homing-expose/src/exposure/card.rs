//! Serves a web server's A2A card so that it leads back to that server.
//!
//! A framework writes its own address into its card, such as `http://localhost:9000/`. A client on
//! another machine would then call its own machine, where another agent may answer. Google ADK also
//! refuses a card that names another origin than the one it came from. So such URLs become the base
//! by which the caller has fetched the card. An interface of another local server is left out.
//!
//! The host does this, and not the gateway, because it knows the server's addresses and is on every
//! route, including `forward` and the SDKs. The card of the agent's record is served elsewhere, and
//! keeps its digest.

use futures_util::{StreamExt, stream};
use homing_api::cards::CARD_BYTES_MAX;
use homing_gateway::{Target, hop};
use homing_mcp::card::{CardText, Interface, REQUEST_BYTES_MAX, may_be_asked_for};
use homing_types::Service;
use http_body_util::{BodyExt, BodyStream, Either, Full, StreamBody};
use hyper::body::{Body, Frame};
use hyper::header::{ACCEPT_ENCODING, CONTENT_LENGTH, ETAG, HeaderValue, RANGE};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode};

use super::announced::set_path;
use super::file::Entry;
use super::inspection::{RequestBody, Signs};
use super::own_urls::{CallerBase, OwnUrls, Reach, Written};
use super::proxy::{Answer, Proxy, broken};

/// Where clients look for a card (A2A 1.0 §8.2), and where they did before 0.3.
pub(super) const WELL_KNOWN: [&str; 2] =
    ["/.well-known/agent-card.json", "/.well-known/agent.json"];
/// How the paths of cards end. The last two are extended cards in the REST binding.
const ENDINGS: [&str; 4] = ["/agent-card.json", "/agent.json", "/extendedAgentCard", "/v1/card"];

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
        if !may_be_asked_for(request.method(), request.headers(), &request.body().held) {
            return None;
        }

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
        let base = CallerBase::of(request).url()?;
        if let Some(own) = own
            && WELL_KNOWN.contains(&request.uri().path())
        {
            set_path(request, own);
        }
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        request.headers_mut().remove(RANGE);
        Some(Box::new(Self { base, service: entry.name.clone() }))
    }

    /// Replaces the URLs in the server's answer, if that is a card.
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

            // What is too large for a card goes on unchanged, beginning with what has been read.
            if text.len() > CARD_BYTES_MAX {
                let whole = stream::iter([Ok(Frame::data(text.into()))]).chain(body);
                let whole = BodyExt::boxed(StreamBody::new(whole));
                return Response::from_parts(head, Either::Left(Either::Right(whole)));
            }
        }

        // The server's tag and digests describe its own text, so they go if that changes.
        if let Some(new) = str::from_utf8(&text).ok().and_then(|it| self.card(it, &proxy.own)) {
            text = new.into_bytes();
            hop::drop_named(&mut head.headers, |name| {
                *name == ETAG || name.as_str().ends_with("digest")
            });
        }

        head.headers.insert(CONTENT_LENGTH, text.len().into());
        let body = Full::from(text).map_err(|never| match never {}).boxed();
        Response::from_parts(head, Either::Left(Either::Right(body)))
    }

    /// Returns the card that the caller gets, unless it is the server's own.
    fn card(&self, text: &str, own: &OwnUrls) -> Option<String> {
        let card = CardText::parse(text)?;
        let port = own_port(&card.interfaces, own);
        let url = |interface| self.url(interface, own, port, card.is_signed());
        card.with_urls(&card.interfaces.iter().map(url).collect::<Vec<_>>())
    }

    /// Returns what the caller must use for an interface, or `None` if it cannot reach that.
    fn url(
        &self,
        interface: &Interface<'_>,
        own: &OwnUrls,
        port: u16,
        is_signed: bool,
    ) -> Option<String> {
        let url = Written::new(&interface.url);
        let is_path = url.origin.is_empty() && url.path.starts_with('/');
        let is_private = url.reach() != Reach::Everywhere;
        let is_callers = interface.url.starts_with(&self.base);

        // A signature is given up only for a URL that would mislead.
        let path = if is_signed && (!is_private || is_callers) {
            return Some(interface.url.clone());
        } else if is_path || own.is_origin(url) || (is_private && url.port() == port) {
            own.below(url.path)
        } else if self.is_own_name(url.authority) {
            url.path
        } else {
            return (!is_private).then(|| interface.url.clone());
        };

        // gRPC has fixed paths, so it cannot be reached below the gateway's path for a service.
        let (_, place) = self.base.split_once("://")?;
        if interface.binding == "GRPC" && place.contains('/') {
            return None;
        }
        Some(match url.scheme.to_ascii_lowercase().as_str() {
            "" if !url.authority.is_empty() => {
                format!("{place}{}", if place.contains(':') { "" } else { ":80" })
            }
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

/// Returns the port that the server believes to have, which a container publishes under another.
///
/// The card has come over HTTP, so without other evidence it is that of an interface for HTTP.
fn own_port(interfaces: &[Interface<'_>], own: &OwnUrls) -> u16 {
    let urls =
        interfaces.iter().map(|interface| (Written::new(&interface.url), &interface.binding));
    let private = urls.filter(|(url, _)| url.reach() != Reach::Everywhere);
    let likeliest =
        private.min_by_key(|(url, binding)| (url.port() != own.port(), *binding == "GRPC"));
    likeliest.map_or(own.port(), |(url, _)| url.port())
}

#[cfg(test)]
mod tests {
    use homing_api::exposures;
    use serde_json::{Value, json};

    use super::*;

    const BASE: &str = "http://127.0.0.1:7420/@worker/a2a";

    fn served(base: &str, target: &str, card: &Value) -> Value {
        let target = exposures::Target::Url { url: target.into() };
        let proxy = Proxy::new(&target, false, None).unwrap().unwrap();
        let request = CardRequest { base: base.into(), service: "a2a".parse().unwrap() };
        let new = request.card(&card.to_string(), &proxy.own);
        new.map_or_else(|| card.clone(), |text| serde_json::from_str(&text).unwrap())
    }

    fn card(interfaces: &[(&str, &str)]) -> Value {
        let one = |(binding, url): &(&str, &str)| json!({"url": url, "protocolBinding": binding});
        json!({"name": "a", "supportedInterfaces": interfaces.iter().map(one).collect::<Value>()})
    }

    fn relocated(target: &str, url: &str) -> String {
        let card = served(BASE, target, &card(&[("JSONRPC", url)]));
        card["supportedInterfaces"][0]["url"].as_str().unwrap().to_owned()
    }

    #[test]
    fn every_name_of_the_server_becomes_the_callers_base() {
        for (url, path) in [
            ("http://localhost:8001", ""),
            ("http://0.0.0.0:9000/", "/"),
            ("HTTPS://[::]:9000/a?b=c", "/a?b=c"),
            ("http://app.localhost/a", "/a"),
            ("http://agent:9000/rpc", "/rpc"),
            ("http://host.docker.internal:8080/rpc", "/rpc"),
            ("http://172.17.0.2:9000/rpc", "/rpc"),
            ("http://foreign.invalid/rpc", "/rpc"),
            ("/api/a2a/weather", "/api/a2a/weather"),
            ("http://a2a.worker.agent.internal/agent/", "/agent/"),
            ("http://a2a.gpu.tag.agent.internal:80", ""),
        ] {
            assert_eq!(relocated("http://127.0.0.1:9000", url), format!("{BASE}{path}"), "{url}");
        }
        assert_eq!(relocated("http://agent", "ws://localhost/a"), format!("ws{}/a", &BASE[4..]));
    }

    #[test]
    fn urls_that_mean_the_same_everywhere_stay() {
        for url in [
            "agent://other/a2a/rpc",
            "https://agent.example/a2a",
            "http://grpc.worker.agent.internal/",
            "http://localhost.example/",
            "http://localhost@agent.example/",
            "",
        ] {
            assert_eq!(relocated("http://agent:9000", url), url);
        }
    }

    #[test]
    fn an_interface_that_the_service_does_not_reach_is_left_out() {
        let host = "http://a2a.worker.agent.internal";
        let both = card(&[("GRPC", "127.0.0.1:50051"), ("JSONRPC", "http://127.0.0.1:9999")]);
        for target in ["http://127.0.0.1:9999", "http://127.0.0.1:8080"] {
            assert_eq!(served(host, target, &both), card(&[("JSONRPC", host)]));
        }

        let (grpc, target) = (card(&[("GRPC", "[::]:50051")]), "http://127.0.0.1:50051");
        assert_eq!(served(host, target, &grpc), card(&[("GRPC", "a2a.worker.agent.internal:80")]));
        assert_eq!(served(BASE, target, &grpc), card(&[]));
    }

    #[test]
    fn a_signed_card_changes_only_if_it_would_mislead() {
        let signed = |url| json!({"name": "a", "skills": [], "url": url, "signatures": [{}]});
        for url in ["http://a2a.worker.agent.internal/", BASE] {
            assert_eq!(served(BASE, "http://agent:9000", &signed(url)), signed(url));
        }
        let unsigned = json!({"name": "a", "skills": [], "url": BASE, "signatures": []});
        assert_eq!(served(BASE, "http://agent:9000", &signed("http://localhost:9000")), unsigned);
    }

    #[test]
    fn the_path_of_an_exposed_url_is_the_root_of_its_service() {
        let below = |url| relocated("http://localhost:1/a2a/billing", url);
        assert_eq!(below("http://localhost:1/a2a/billing"), BASE);
        assert_eq!(below("http://localhost:1/a2a/billing/v1"), format!("{BASE}/v1"));
        assert_eq!(below("http://a2a.b.agent.internal/a2a/billing"), format!("{BASE}/a2a/billing"));
    }
}
