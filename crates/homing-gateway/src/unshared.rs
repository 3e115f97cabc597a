//! Copies the parts of a request's head that are kept until its response.
//!
//! hyper hands them out as slices of its read buffer. While one of them lives, so do those 8 KiB,
//! beside the new buffer with which hyper watches for the client's close.

use hyper::HeaderMap;
use hyper::header::HeaderValue;
use hyper::http::uri::{Authority, PathAndQuery};

pub(crate) fn authority(shared: &Authority) -> Authority {
    shared.as_str().parse().unwrap_or_else(|_| shared.clone())
}

pub(crate) fn path(shared: &PathAndQuery) -> PathAndQuery {
    shared.as_str().parse().unwrap_or_else(|_| shared.clone())
}

pub(crate) fn values(headers: &mut HeaderMap) {
    for value in headers.values_mut() {
        if let Ok(mut copy) = HeaderValue::from_bytes(value.as_bytes()) {
            copy.set_sensitive(value.is_sensitive());
            *value = copy;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn copies_let_go_of_the_read_buffer() {
        let buffer = Bytes::from(b"host/path value".to_vec());
        let host = authority(&Authority::from_maybe_shared(buffer.slice(..4)).unwrap());
        let path = path(&PathAndQuery::from_maybe_shared(buffer.slice(4..9)).unwrap());
        let mut headers = HeaderMap::new();
        headers.insert("name", HeaderValue::from_maybe_shared(buffer.slice(10..)).unwrap());
        values(&mut headers);
        assert!(buffer.is_unique());
        assert_eq!(format!("{host}{path} {}", headers["name"].to_str().unwrap()), buffer);
    }
}
