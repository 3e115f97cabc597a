//! The style sheets, scripts and icon, compiled into the binary.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

macro_rules! assets {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("../web/assets/", $name)))),+] };
}

const ASSETS: &[(&str, &str)] = assets! {
    "layout.css" "components.css" "drawings.css" "fleet.css" "icon.svg"
    "main.js" "dom.js" "live.js" "table.js" "proofs.js"
    "verify/audit.js" "verify/bytes.js" "verify/cbor.js" "verify/crypto.js" "verify/record.js"
    "verify/reference.js" "verify/report.js" "verify/tlog.js"
};

pub(crate) fn find(path: &str) -> Option<Response> {
    let wanted = path.strip_prefix("/assets/")?;
    let (name, text) = ASSETS.iter().find(|(name, _)| *name == wanted)?;
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    Some(([(CONTENT_TYPE, kind)], *text).into_response())
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_assets_fit_the_budget_even_uncompressed() {
        let bytes: usize = super::ASSETS.iter().map(|(_, text)| text.len()).sum();
        assert!(bytes < 100_000, "{bytes} bytes leave too little of 150 kB for the page");
    }
}
