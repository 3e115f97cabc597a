//! Overwrites the secrets that a target repeats in a response, as in `invalid key: sk-…`.
//!
//! The length stays the same. An unfinished word is held back, so events and lines are not delayed.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use data_encoding::BASE64;
use homing_api::shown::is_credential;
use homing_mcp::observe::is_encoded;
use http_body_util::{BodyExt, Either};
use hyper::body::{Body, Bytes, Frame};
use hyper::ext::ReasonPhrase;
use hyper::header::{HeaderValue, SET_COOKIE};
use hyper::{HeaderMap, Response};
use memchr::memmem;

use super::limits::CREDENTIAL_BYTES_MIN;
use super::syntax::SecretHeaders;
use crate::exposure::announced::UpstreamBody;
use crate::exposure::guard::grpc_type;

/// Masks a response. Returns `None` if it is compressed, and so cannot be searched.
pub(crate) fn response(
    mut mask: Mask,
    response: Response<UpstreamBody>,
) -> Option<Response<UpstreamBody>> {
    let (mut head, body) = response.into_parts();
    head.extensions.remove::<ReasonPhrase>();
    // A session that the secret has opened would work without Homing, and outlast a removal.
    head.headers.remove(SET_COOKIE);
    mask.headers(&mut head.headers);
    if body.is_end_stream() {
        return Some(Response::from_parts(head, body));
    }
    if is_encoded(&head.headers) {
        return None;
    }
    if grpc_type(&head.headers).is_some() {
        // A message can end in a word, and the server may wait for the answer to it.
        mask.held_bytes_max = 0;
    }
    let body = match body {
        Either::Left(plain) => MaskedBody::new(plain, mask).boxed(),
        Either::Right(watched) => MaskedBody::new(watched, mask).boxed(),
    };
    Some(Response::from_parts(head, Either::Right(body)))
}

/// Searches bytes that arrive in pieces.
pub(crate) struct Mask {
    pub(super) secrets: Vec<String>,
    /// The bytes that are held back, as they came.
    held: Vec<u8>,
    /// The same bytes as they will leave. Both are needed because secrets can overlap.
    masked: Vec<u8>,
    held_bytes_max: usize,
}

impl Mask {
    pub(crate) fn new(headers: &SecretHeaders) -> Self {
        let found = headers.0.iter().flat_map(|(name, value)| {
            secrets_in(name.as_str(), value.to_str().unwrap_or_default())
        });
        let mut secrets: Vec<_> = found.flat_map(spellings).collect();
        secrets.sort();
        secrets.dedup();
        let held_bytes_max = secrets.iter().map(String::len).max().unwrap_or(0);
        Self { secrets, held: Vec::new(), masked: Vec::new(), held_bytes_max }
    }

    /// Also masks these secrets.
    pub(crate) fn and(mut self, others: &[String]) -> Self {
        self.secrets.extend_from_slice(others);
        self.held_bytes_max = others.iter().map(String::len).fold(self.held_bytes_max, usize::max);
        self
    }

    /// Takes the next piece, and returns what can be passed on.
    pub(super) fn push(&mut self, piece: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(piece);
        let mut masked = self.finish();
        masked.extend_from_slice(piece);
        self.overwrite(&self.held, &mut masked);
        let safe = self.held.len() - self.unfinished();
        self.held = self.held.split_off(safe);
        self.masked = masked.split_off(safe);
        masked
    }

    /// Returns the length of the last word, up to that of a secret. It must not depend on whether the
    /// word begins a secret, or a caller whose text is echoed could guess one a byte at a time.
    fn unfinished(&self) -> usize {
        let is_in_word = |byte: &&u8| {
            byte.is_ascii_alphanumeric()
                || b"-_./+=%~\\".contains(byte)
                || self.secrets.iter().any(|it| it.as_bytes().contains(byte))
        };
        self.held.iter().rev().take(self.held_bytes_max).take_while(is_in_word).count()
    }

    /// Returns what has been held back.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.masked)
    }

    fn overwrite(&self, original: &[u8], copy: &mut [u8]) {
        for secret in &self.secrets {
            let mut from = 0;
            while let Some(offset) = memmem::find(&original[from..], secret.as_bytes()) {
                copy[from + offset..][..secret.len()].fill(b'*');
                from += offset + 1;
            }
        }
    }

    fn headers(&self, headers: &mut HeaderMap) {
        for value in headers.values_mut() {
            let mut copy = value.as_bytes().to_vec();
            self.overwrite(value.as_bytes(), &mut copy);
            *value = HeaderValue::from_bytes(&copy).expect("asterisks keep a value valid");
        }
    }
}

/// Returns the parts of a header that a server may quote: a key, a password or a cookie's value.
fn secrets_in(name: &str, value: &str) -> Vec<String> {
    if !is_credential(name, value) {
        return Vec::new();
    }
    let has_scheme = |(first, _): &(&str, &str)| !first.contains('=');
    let (scheme, key) = value.split_once(' ').filter(has_scheme).unwrap_or(("", value));
    let key = key.trim();
    let pairs = key.split([';', ',']).filter_map(|pair| Some(pair.split_once('=')?.1));
    // With its scheme, a secret would have a space, and whole sentences would be held back.
    let is_key_enough = name.ends_with("authorization") && key.len() >= CREDENTIAL_BYTES_MIN;
    let parts = [if is_key_enough { key } else { value }, key].into_iter().chain(pairs);
    let mut found: Vec<_> = parts.map(|it| it.trim_matches('"').to_owned()).collect();
    if scheme.eq_ignore_ascii_case("basic")
        && let Ok(login) = BASE64.decode(key.as_bytes())
        && let Some((user, password)) = String::from_utf8_lossy(&login).trim().split_once(':')
    {
        // Some APIs take their key as the user name.
        found.push(if password.is_empty() { user } else { password }.to_owned());
    }
    found.retain(|it| it.len() >= CREDENTIAL_BYTES_MIN);
    found
}

/// Returns a secret as it is, and as it appears in JSON and in URLs.
fn spellings(secret: String) -> [String; 5] {
    let json = secret.replace('\\', "\\\\").replace('"', "\\\"");
    let query: String = url::form_urlencoded::byte_serialize(secret.as_bytes()).collect();
    [json.replace('/', "\\/"), json, query.replace("%2F", "/"), query, secret]
}

/// A body without secrets in its data and trailers.
pub(super) struct MaskedBody<B> {
    /// `None` once it has ended.
    body: Option<B>,
    mask: Mask,
    trailers: Option<HeaderMap>,
}

impl<B> MaskedBody<B> {
    pub(super) fn new(body: B, mask: Mask) -> Self {
        Self { body: Some(body), mask, trailers: None }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for MaskedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        while let Some(body) = &mut this.body {
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose()?;
            let data = frame.as_ref().and_then(Frame::data_ref);
            let mut passed = data.map_or_default(|data| this.mask.push(data));
            if data.is_none() || body.is_end_stream() {
                passed.extend(this.mask.finish());
                this.trailers = frame.and_then(|frame| frame.into_trailers().ok());
                this.body = None;
            }
            if !passed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(passed.into()))));
            }
        }
        Poll::Ready(this.trailers.take().map(|mut trailers| {
            this.mask.headers(&mut trailers);
            Ok(Frame::trailers(trailers))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_none() && self.trailers.is_none()
    }
}
