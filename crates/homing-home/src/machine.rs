//! What the machine calls itself.

use homing_types::Name;

/// Returns the machine's host name, as the system has it.
#[must_use]
pub fn host_name() -> Option<String> {
    Some(nix::sys::utsname::uname().ok()?.nodename().to_str()?.trim().to_owned())
}

/// Returns the machine's name in the form of an agent's name, unless it has none of its own.
#[must_use]
pub fn name() -> Option<Name> {
    label(&host_name()?)
}

fn label(host: &str) -> Option<Name> {
    let first = host.split('.').next()?.to_ascii_lowercase();
    let words: Vec<_> = first.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    let text = format!("{:.63}", words.join("-"));
    let text = text.trim_matches('-');
    // Many machines share these, and the first part of an IP address says nothing.
    let is_generic = ["localhost", "none"].contains(&text) || text.parse::<u8>().is_ok();
    text.parse().ok().filter(|_| !is_generic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_becomes_one_label() {
        for (host, expected) in [
            ("build-7", Some("build-7")),
            ("ip-10-0-3-7.ec2.internal", Some("ip-10-0-3-7")),
            ("Annas_MacBook.local", Some("annas-macbook")),
            ("localhost.localdomain", None),
            ("(none)", None),
            ("10.0.3.7", None),
            ("", None),
        ] {
            assert_eq!(label(host).as_ref().map(Name::as_str), expected, "{host}");
        }
    }
}
