//! Refuses a header file wherever its content could reach anyone but the target.

use std::net::IpAddr;
use std::path::Path;

use homing_api::documents::ExposeRequest;
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use url::Url;

use super::file;
use super::syntax::SecretHeaders;

/// Checks the file, and the service that is to use it. Returns the headers.
pub(crate) fn check(service: &ExposeRequest, path: &Path) -> Result<SecretHeaders, ApiError> {
    check_target(&service.target, service.options.mode, service.options.keep_host)?;
    if !path.is_absolute() {
        let message = format!("{} is not an absolute path", path.display());
        return Err(ApiError::new(Code::Usage, message));
    }
    file::read(path)
}

/// Checks the content of a header file that is yet to be written, and describes its fault.
pub fn check_headers(text: &str) -> Result<(), String> {
    super::syntax::parse(text.as_bytes()).map(drop).map_err(|error| error.to_string())
}

pub(crate) fn check_target(target: &Target, mode: Mode, keep_host: bool) -> Result<(), ApiError> {
    const ONLY_WEB: &str = "headers are only added to requests for a web server";
    let (other, why, hint) = match target {
        Target::Command { .. } => {
            ("a command", ONLY_WEB, "give it its key with --env or --env-file")
        }
        Target::Directory { .. } => ("a directory", ONLY_WEB, "omit --header-file"),
        _ if mode == Mode::Tcp => ("--tcp", ONLY_WEB, "omit --tcp"),
        _ if keep_host => (
            "--keep-host",
            "a caller could send the headers to another site at the same address",
            "omit --keep-host",
        ),
        _ if !is_confidential(target) => (
            "plain HTTP to another host",
            "the headers would cross the network unencrypted",
            "expose an https:// URL",
        ),
        _ => return Ok(()),
    };
    let message = format!("--header-file cannot be used with {other}");
    Err(ApiError::new(Code::Usage, message).why(why).hint(hint))
}

fn is_confidential(target: &Target) -> bool {
    // No other name counts, because the resolver decides where it leads.
    let is_loopback = |host: &str| {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|it| it.is_loopback())
    };
    match target {
        Target::Tcp { host, .. } => is_loopback(host),
        Target::Url { url } => Url::parse(url)
            .is_ok_and(|url| url.scheme() == "https" || url.host_str().is_some_and(is_loopback)),
        _ => true,
    }
}
