//! Reads a PostgreSQL URL. Each parameter means what it does in libpq, or is refused.
//!
//! The driver would ignore the parameters that it does not know, and some of those ask for a check.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use ::url::Url;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::storage::Outcome;
use crate::storage::verified::damaged;

/// The parameters that the driver reads as libpq does.
const OF_DRIVER: [&str; 10] = [
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "password",
    "port",
    "sslcert",
    "sslkey",
    "user",
];
/// The parameters that are settled here, each with the variable that gives its default.
const CHECKED: [(&str, &str); 9] = [
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("gssencmode", "PGGSSENCMODE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
];
const SYSTEM: &str = "system";

/// Returns the driver's options, and `connect_timeout` if it is set.
pub(super) fn parse(text: &str) -> Outcome<(PgConnectOptions, Option<Duration>)> {
    let invalid =
        || damaged("invalid PostgreSQL URL; expected postgres://host/name, with one host");
    let mut url = Url::parse(text).map_err(|_| invalid())?;
    let (passed, given): (Vec<_>, Vec<_>) =
        url.query_pairs().into_owned().partition(|(key, _)| OF_DRIVER.contains(&key.as_str()));
    let hosts = passed.iter().filter(|(key, _)| key == "host").map(|(_, host)| host.as_str());
    if hosts.chain(url.host_str()).any(|host| host.contains(',')) {
        return Err(invalid());
    }

    let variable = |(key, name): (&str, &str)| Some((key.to_owned(), std::env::var(name).ok()?));
    let mut settings: BTreeMap<_, _> =
        CHECKED.into_iter().filter_map(variable).chain(given).collect();
    settings.retain(|_, value| !value.is_empty());
    let (mode, authority) = (settings.remove("sslmode"), settings.remove("sslrootcert"));
    let timeout = settings.remove("connect_timeout").map(|seconds| seconds.parse::<u32>());
    let timeout = timeout.transpose().map_err(|_| damaged("connect_timeout must be in seconds"))?;
    settings.iter().try_for_each(|(key, value)| expect_no_demand(key, value))?;

    url.query_pairs_mut().clear().extend_pairs(passed);
    let options = PgConnectOptions::from_str(url.as_str()).map_err(|_| invalid())?;
    let mode = ssl_mode(mode.as_deref(), authority.as_deref())?;
    let options = match authority.filter(|file| file != SYSTEM) {
        Some(file) => options.ssl_root_cert(file),
        None if matches!(mode, PgSslMode::VerifyFull) => {
            let pem = homing_http::Outbound::current().authorities.local_pem();
            options.ssl_root_cert_from_pem(pem.into_bytes())
        }
        None => options,
    };

    // PgBouncer rejects `extra_float_digits` by default, and no column is a float.
    let timeout = timeout.filter(|seconds| *seconds > 0).map(|it| Duration::from_secs(it.into()));
    Ok((options.ssl_mode(mode).extra_float_digits(None), timeout))
}

/// Accepts a parameter that the driver lacks only with a value that asks for nothing.
fn expect_no_demand(key: &str, value: &str) -> Outcome<()> {
    let remedy = match (key, value) {
        ("channel_binding" | "gssencmode", "disable" | "prefer")
        | ("target_session_attrs", "any") => {
            return Ok(());
        }
        ("channel_binding" | "gssencmode", _) => {
            "sslmode=verify-full authenticates the server instead"
        }
        _ => "leave it out",
    };
    Err(damaged(&format!("the PostgreSQL parameter {key:.40} is not supported; {remedy}")))
}

/// The driver trusts the public authorities beside a named one, so a certificate that is not compared
/// with the host's name would prove nothing. Every check is therefore a full one.
fn ssl_mode(mode: Option<&str>, authority: Option<&str>) -> Outcome<PgSslMode> {
    Ok(match (mode, authority) {
        (Some("verify-full"), _) | (None, Some(SYSTEM)) => PgSslMode::VerifyFull,
        (_, Some(SYSTEM)) => return Err(damaged("sslrootcert=system needs sslmode=verify-full")),
        (Some("verify-ca"), _) | (Some("require") | None, Some(_)) => PgSslMode::VerifyFull,
        (Some("require"), None) => PgSslMode::Require,
        (Some("prefer" | "allow") | None, _) => PgSslMode::Prefer,
        (Some("disable"), _) => PgSslMode::Disable,
        (Some(_), _) => {
            return Err(damaged("the PostgreSQL parameter sslmode has an unknown value"));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_asks_for_a_check_gets_it_or_is_refused() {
        let mode = |query: &str| {
            let parsed = parse(&format!("postgres://me:secret@db/name?{query}"));
            parsed
                .map(|(it, _)| format!("{:?}", it.get_ssl_mode()))
                .unwrap_or_else(|e| e.to_string())
        };
        for (query, expected) in [
            ("sslmode=require&connect_timeout=9", "Require"),
            ("sslmode=require&sslrootcert=/ca.pem", "VerifyFull"),
            ("sslmode=verify-ca", "VerifyFull"),
            ("sslrootcert=system&channel_binding=prefer", "VerifyFull"),
            ("sslrootcert=system&sslmode=require", "needs sslmode=verify-full"),
            ("sslmode=require&channel_binding=require", "channel_binding is not supported"),
            ("sslmode=verify-full&sslcrl=/revoked.pem", "sslcrl is not supported"),
            ("ssl=true", "ssl is not supported"),
            ("sslmode=verify_full", "unknown value"),
            ("host=a,b", "one host"),
        ] {
            let found = mode(query);
            assert!(found.contains(expected) && !found.contains("secret"), "{query}: {found}");
        }
    }

    #[test]
    fn the_other_parameters_reach_the_driver() {
        let (options, _) =
            parse("postgres:///r?host=/run/pg&options=-c%20a%3Db&user=a%2Bb").unwrap();
        assert_eq!((options.get_options(), options.get_username()), (Some("-c a=b"), "a+b"));
        assert_eq!(options.get_socket().unwrap().to_str(), Some("/run/pg"));
    }
}
