//! Refuses a header file wherever its content could reach anyone but the target.

use std::net::IpAddr;
use std::path::Path;

use homing_api::documents::{ExposeRequest, ServiceOptions};
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use url::Url;

use super::file;
use super::syntax::SecretHeaders;

/// Checks the file, and the service that is to use it. Returns the headers.
pub(crate) fn check(service: &ExposeRequest, path: &Path) -> Result<SecretHeaders, ApiError> {
    check_target(&service.target, &service.options)?;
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

pub(crate) fn check_target(target: &Target, options: &ServiceOptions) -> Result<(), ApiError> {
    let host = plain_host(target).unwrap_or_default();
    const ONLY_WEB: &str = "headers are only added to requests for a web server";
    let (other, why, hint) = match target {
        Target::Command { .. } => {
            ("a command", ONLY_WEB, "give it its key with --env or --env-file")
        }
        Target::Directory { .. } => ("a directory", ONLY_WEB, "omit --header-file"),
        _ if options.mode == Mode::Tcp => ("--tcp", ONLY_WEB, "omit --tcp"),
        _ if options.keep_host => (
            "--keep-host",
            "a caller could send the headers to another site at the same address",
            "omit --keep-host",
        ),
        _ if is_confidential(&host) || (options.allow_plain_http && is_on_local_network(&host)) => {
            return Ok(());
        }
        _ => (
            "plain HTTP to another host",
            "the headers would cross the network unencrypted",
            "use an https:// URL; or on a local network that you trust, add --allow-plain-http",
        ),
    };
    let message = format!("--header-file cannot be used with {other}");
    Err(ApiError::new(Code::Usage, message).why(why).hint(hint))
}

/// Returns the host that a target reaches over TCP without TLS.
fn plain_host(target: &Target) -> Option<String> {
    let host = match target {
        Target::Tcp { host, .. } => host.clone(),
        Target::Url { url } => match Url::parse(url) {
            Ok(url) if url.scheme() == "https" => return None,
            Ok(url) => url.host_str().unwrap_or(url.as_str()).to_owned(),
            Err(_) => url.clone(),
        },
        _ => return None,
    };
    Some(host.trim_matches(['[', ']']).to_owned())
}

/// No name but `localhost` counts, because the resolver decides where it leads.
fn is_confidential(host: &str) -> bool {
    host.is_empty()
        || host == "localhost"
        || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

fn is_on_local_network(host: &str) -> bool {
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_private() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_unique_local() || ip.is_unicast_link_local(),
        Err(_) => {
            let endings = [".local", ".lan", ".home.arpa", ".internal"];
            !host.contains('.') || endings.iter().any(|ending| host.ends_with(ending))
        }
    }
}
