//! Serves a directory read-only, with `index.html`, listings, ranges and conditional requests.
//!
//! Paths must stay inside the directory after resolving symbolic links. Dotfiles, excluded paths and
//! secrets are hidden. A request for several ranges gets the whole file, as RFC 9110 §14 allows. A
//! caller's rules must allow both the path that it asked for and the one that links lead to.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::stream::{self, Stream};
use homing_home::outgoing::{Secrets, at_place};
use homing_types::permit::{Ask, Clause, Permit};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::{
    ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    HeaderValue, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, LAST_MODIFIED, LOCATION, RANGE,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Response, StatusCode};
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;

use super::guard::Refusal;
use super::limits::{DISK_THREADS_MAX, FILE_CHUNK_BYTES_MAX};
use super::listing;
use super::problem::problem;
use super::withheld::Folder;

type Chunks = Pin<Box<dyn Stream<Item = io::Result<Frame<Bytes>>> + Send>>;
/// An in-memory body or a streamed file.
pub(super) type FileBody = Either<Full<Bytes>, StreamBody<Chunks>>;

/// The result of a path lookup.
enum PathMatch {
    File {
        file: File,
        facts: Metadata,
        path: PathBuf,
    },
    Listing(String),
    /// A directory requested without its trailing slash.
    Below(String),
    Denied(Refusal),
    Nothing,
}

/// The directory as one request may see it.
pub(super) struct View<'a> {
    /// The directory, without symbolic links.
    root: &'a Path,
    folder: &'a Folder,
    pub(super) secrets: Secrets,
    permit: &'a Permit,
    method: &'a str,
}

impl View<'_> {
    /// Resolves a path in the directory, unless it is hidden, or leads outside or into a home.
    pub(super) fn resolve(&self, relative: &Path) -> Option<PathBuf> {
        let real = fs::canonicalize(self.root.join(relative)).ok()?;
        let below = real.strip_prefix(self.root).ok()?;
        let is_hidden = self.folder.hides(relative)
            || self.folder.hides(below)
            || below.ancestors().any(|part| at_place(&self.root.join(part)).is_some());
        (!is_hidden).then_some(real)
    }

    /// Returns whether a resolved path is hidden by its name.
    pub(super) fn hides(&self, real: &Path) -> bool {
        real.strip_prefix(self.root).ok().is_none_or(|below| self.folder.hides(below))
    }

    /// Returns the clause that forbids a resolved path below the root, if one does.
    pub(super) fn denial(&self, real: &Path) -> Option<&Clause> {
        if self.permit.is_open() {
            return None;
        }
        let path = format!("/{}", real.strip_prefix(self.root).unwrap_or(real).display());
        let path = path.replace('%', "%25");
        let ask = Ask { http: Some((self.method, path.as_str())), mcp: None };
        Some(self.permit.decide(&ask)).filter(|clause| !clause.allows)
    }
}

/// Answers a request from the files of a folder.
pub(super) async fn answer(
    folder: Arc<Folder>,
    request: &Parts,
    permit: Arc<Permit>,
) -> Response<FileBody> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let text = "files are read-only";
        let mut refusal = problem(StatusCode::METHOD_NOT_ALLOWED, "usage", text);
        refusal.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refusal.map(Either::Left);
    }
    let Some(relative) = relative(request.uri.path()) else { return missing() };
    let slash = request.uri.path().ends_with('/');
    let method = request.method.clone();
    let found = on_disk(move || find(&folder, &relative, slash, &permit, method.as_str())).await;
    match found.ok().and_then(Result::ok) {
        Some(PathMatch::File { file, facts, path }) => of_file(request, file, &facts, &path),
        Some(PathMatch::Listing(html)) => text(StatusCode::OK, html),
        Some(PathMatch::Below(place)) => {
            let query = request.uri.query().map_or_default(|query| format!("?{query}"));
            let place = HeaderValue::from_bytes((place + &query).as_bytes());
            let Ok(place) = place else { return missing() };
            let mut response = text(StatusCode::MOVED_PERMANENTLY, String::new());
            response.headers_mut().insert(LOCATION, place);
            response
        }
        Some(PathMatch::Denied(refusal)) => refusal.into_response().map(Either::Left),
        Some(PathMatch::Nothing) | None => missing(),
    }
}

/// Runs a disk operation on one of a few threads, however many requests are waiting.
async fn on_disk<T: Send + 'static>(
    operation: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    static THREADS: Semaphore = Semaphore::const_new(DISK_THREADS_MAX);
    let _thread = THREADS.acquire().await;
    tokio::task::spawn_blocking(operation).await
}

fn missing() -> Response<FileBody> {
    problem(StatusCode::NOT_FOUND, "not_found", "file not found").map(Either::Left)
}

fn text(status: StatusCode, html: String) -> Response<FileBody> {
    let mut response = Response::new(Either::Left(Full::new(Bytes::from(html))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// Converts a request path to a relative file path, if it is valid.
fn relative(path: &str) -> Option<PathBuf> {
    let plain = percent_decode_str(path).decode_utf8().ok()?;
    let segments = plain.split('/').filter(|segment| !segment.is_empty());
    segments
        .map(|segment| (!segment.starts_with('.') && !segment.contains('\0')).then_some(segment))
        .collect()
}

fn find(
    folder: &Folder,
    relative: &Path,
    slash: bool,
    permit: &Permit,
    method: &str,
) -> io::Result<PathMatch> {
    let root = fs::canonicalize(&folder.path)?;
    let view = View { root: &root, folder, secrets: folder.secret_files.read(), permit, method };
    let Some(path) = view.resolve(relative) else { return Ok(PathMatch::Nothing) };
    let denied = |real: &Path| view.denial(real).map(Refusal::by).map(PathMatch::Denied);
    if let Some(denied) = denied(&path) {
        return Ok(denied);
    }
    if fs::metadata(&path)?.is_file() {
        return if slash { Ok(PathMatch::Nothing) } else { open(path, &view.secrets) };
    }
    if !slash {
        let last = relative.file_name().unwrap_or_default().to_string_lossy();
        return Ok(PathMatch::Below(format!("{}/", homing_api::client::percent_encode(&last))));
    }
    match view.resolve(&relative.join("index.html")) {
        Some(index) if index.is_file() => {
            denied(&index).map_or_else(|| open(index, &view.secrets), Ok)
        }
        _ if path.is_dir() => Ok(PathMatch::Listing(listing::html(&view, &path, relative)?)),
        _ => Ok(PathMatch::Nothing),
    }
}

/// Opens a resolved path. Fails if the file has since been replaced by a symbolic link.
fn open(path: PathBuf, secrets: &Secrets) -> io::Result<PathMatch> {
    // Do not block if the file has been replaced by a FIFO.
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags).open(&path)?;
    let facts = file.metadata()?;
    let is_served = facts.is_file() && secrets.in_file(&path, &file)?.is_none();
    Ok(if is_served { PathMatch::File { file, facts, path } } else { PathMatch::Nothing })
}

fn of_file(request: &Parts, file: File, facts: &Metadata, path: &Path) -> Response<FileBody> {
    let (etag, modified) = (etag(facts), facts.modified().ok());
    let asked = &request.headers;
    let mut response = Response::new(Either::Left(Full::default()));
    let headers = response.headers_mut();

    // These come before the condition is checked, because a 304 has to carry the validators too.
    if let Ok(value) = HeaderValue::from_str(&etag) {
        headers.insert(ETAG, value);
    }
    if let Some(Ok(value)) = modified.map(|time| httpdate::fmt_http_date(time).parse()) {
        headers.insert(LAST_MODIFIED, value);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

    if is_known(asked, &etag, modified) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return response;
    }

    if let Ok(kind) = content_type(path).parse() {
        headers.insert(CONTENT_TYPE, kind);
    }
    let length = facts.len();
    let (begin, end) = match range(asked, &etag, modified, length) {
        ByteRange::Whole => (0, length),
        ByteRange::Part(begin, end) => {
            let part = format!("bytes {begin}-{}/{length}", end - 1);
            headers.insert(CONTENT_RANGE, part.parse().expect("numbers are visible ASCII"));
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            (begin, end)
        }
        ByteRange::Beyond => {
            let whole = format!("bytes */{length}").parse().expect("numbers are visible ASCII");
            headers.insert(CONTENT_RANGE, whole);
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
            return response;
        }
    };

    // A response to HEAD has the length of the body that it leaves out.
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(end - begin));
    if request.method == Method::GET {
        *response.body_mut() = Either::Right(StreamBody::new(chunks(file, begin, end - begin)));
    }
    response
}

/// Derives an entity tag from the file's metadata.
fn etag(facts: &Metadata) -> String {
    let (seconds, nanos) = (facts.mtime(), facts.mtime_nsec());
    format!("\"{seconds:x}.{nanos:x}-{:x}-{:x}\"", facts.len(), facts.ino())
}

fn content_type(path: &Path) -> String {
    let kind = mime_guess::from_path(path).first_or_octet_stream();
    let is_text = kind.type_() == "text" && kind.get_param("charset").is_none();
    if is_text { format!("{kind}; charset=utf-8") } else { kind.to_string() }
}

/// Returns whether the client's copy is current; `If-None-Match` wins (RFC 9110 §13.2.2).
fn is_known(asked: &HeaderMap, etag: &str, modified: Option<SystemTime>) -> bool {
    if let Some(known) = asked.get(IF_NONE_MATCH) {
        let mut known = known.to_str().unwrap_or_default().split(',').map(str::trim);
        return known.any(|known| known == "*" || known.trim_start_matches("W/") == etag);
    }
    let since = asked.get(IF_MODIFIED_SINCE).and_then(|since| since.to_str().ok());
    let since = since.and_then(|since| httpdate::parse_http_date(since).ok());
    // HTTP dates have whole seconds.
    let modified = modified.map(|time| httpdate::HttpDate::from(time).into());
    since.zip(modified).is_some_and(|(since, modified): (SystemTime, SystemTime)| modified <= since)
}

/// The requested byte range.
#[derive(Debug, PartialEq)]
enum ByteRange {
    Whole,
    /// A non-empty, half-open range.
    Part(u64, u64),
    Beyond,
}

fn range(asked: &HeaderMap, etag: &str, modified: Option<SystemTime>, length: u64) -> ByteRange {
    let Some(wanted) = asked.get(RANGE).and_then(|range| range.to_str().ok()) else {
        return ByteRange::Whole;
    };
    if let Some(condition) = asked.get(IF_RANGE) {
        let date = modified.map(httpdate::fmt_http_date);
        if condition != etag && date.is_none_or(|date| *condition != date.as_str()) {
            return ByteRange::Whole;
        }
    }
    part(wanted, length)
}

fn part(wanted: &str, length: u64) -> ByteRange {
    let Some((begin, end)) = wanted.strip_prefix("bytes=").and_then(|set| set.split_once('-'))
    else {
        return ByteRange::Whole;
    };
    match (begin.trim().parse::<u64>(), end.trim().parse::<u64>()) {
        (Ok(begin), Ok(end)) if begin > end => ByteRange::Whole,
        (Ok(begin), _)
            if begin >= length && (end.trim().is_empty() || end.trim().parse::<u64>().is_ok()) =>
        {
            ByteRange::Beyond
        }
        (Ok(begin), Ok(end)) => ByteRange::Part(begin, end.saturating_add(1).min(length)),
        (Ok(begin), Err(_)) if end.trim().is_empty() => ByteRange::Part(begin, length),
        (Err(_), Ok(last)) if begin.trim().is_empty() => match last.min(length) {
            0 => ByteRange::Beyond,
            last => ByteRange::Part(length - last, length),
        },
        _ => ByteRange::Whole,
    }
}

/// Streams `length` bytes starting at `begin`.
fn chunks(file: File, begin: u64, length: u64) -> Chunks {
    let state = Some((file, Some(begin), length));
    Box::pin(stream::unfold(state, |state| async move {
        let (file, seek, left) = state.filter(|(_, _, left)| *left > 0)?;
        let read = on_disk(move || read(file, seek, left)).await;
        match read.map_err(io::Error::other).and_then(|read| read) {
            Ok((file, chunk)) => {
                let left = left - chunk.len() as u64;
                Some((Ok(Frame::data(chunk)), Some((file, None, left))))
            }
            Err(error) => Some((Err(error), None)),
        }
    }))
}

fn read(mut file: File, seek: Option<u64>, left: u64) -> io::Result<(File, Bytes)> {
    if let Some(begin) = seek {
        file.seek(SeekFrom::Start(begin))?;
    }
    let most = usize::try_from(left).unwrap_or(usize::MAX).min(FILE_CHUNK_BYTES_MAX);
    let mut chunk = vec![0; most];
    let read = file.read(&mut chunk)?;
    if read == 0 {
        // The file was truncated after its length was sent.
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    chunk.truncate(read);
    Ok((file, Bytes::from(chunk)))
}

#[cfg(test)]
mod tests;
