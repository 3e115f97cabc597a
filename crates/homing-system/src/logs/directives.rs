//! Turns the setting `log.level` into the directives of a filter.

const NODE: &str = "homing_node";

/// The paths below [`NODE`] that a filter may name, and the modules that they stand for.
const ALIASES: &[(&str, &str)] = &[
    ("composers", "homing_node"),
    ("front_ends", "homing_node"),
    ("handles", "homing_streams"),
    ("handles::agent", "homing_control::agent"),
    ("primitives", "homing_system"),
    ("primitives::mcp", "homing_mcp"),
    ("resources", "homing_home"),
    ("resources::calls", "homing_calls"),
    ("resources::events", "homing_control::events"),
    ("resources::systemd", "homing_system::systemd"),
    ("resources::transport", "homing_transport"),
    ("resources::transport::congestion", "homing_congestion"),
    ("roles", "homing_node"),
    ("roles::anchoring", "homing_proof::anchoring"),
    ("roles::attestation", "homing_proof::attestation"),
    ("roles::audit", "homing_proof::audit"),
    ("roles::content", "homing_transfer::content"),
    ("roles::descriptors", "homing_home::descriptors"),
    ("roles::dht", "homing_discovery::dht"),
    ("roles::drain", "homing_streams::drain"),
    ("roles::exposure", "homing_proxy::exposure"),
    ("roles::files", "homing_transfer::files"),
    ("roles::fleet", "homing_fleet"),
    ("roles::gateway", "homing_proxy::gateway"),
    ("roles::gossip_restore", "homing_discovery::gossip_restore"),
    ("roles::missing", "homing_proxy::missing"),
    ("roles::monitoring", "homing_monitoring"),
    ("roles::registry", "homing_discovery::registry"),
    ("roles::relay", "homing_relay"),
    ("roles::tun", "homing_proxy::tun"),
];

/// Applies a bare level to our crates only, so that library output does not bury ours, and a
/// directive for `homing_node` to the crates that the node consists of.
pub(super) fn of(level: &str) -> String {
    if level == "error" {
        return level.to_owned();
    }
    if !level.contains(['=', ',']) {
        // A target is a prefix, so this selects every `homing_*` crate.
        return format!("error,homing={level}");
    }
    // Of two directives for one target the later counts, so the more specific must come later.
    let mut given: Vec<_> = level.split(',').map(split_target).collect();
    given.sort_by_key(|(target, _)| target.len());
    let mut directives = String::new();
    for (target, rest) in given {
        for module in modules_of(target) {
            directives.push_str(&format!("{module}{rest},"));
        }
    }
    directives + level
}

fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

fn modules_of(target: &str) -> Vec<String> {
    let Some(path) = target.strip_prefix(NODE) else { return Vec::new() };
    let path = path.trim_start_matches(':');
    let resolve = |&(alias, module): &(&str, &str)| {
        if path.is_empty() {
            module.split("::").next().map(str::to_owned)
        } else if alias.starts_with(path) {
            Some(module.to_owned())
        } else {
            path.strip_prefix(alias).map(|below| format!("{module}{below}"))
        }
    };
    ALIASES.iter().filter_map(resolve).collect()
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::filter::Targets;

    use super::*;

    fn shows_debug(level: &str, target: &str) -> bool {
        of(level).parse::<Targets>().unwrap().would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn a_bare_level_applies_only_to_our_crates() {
        assert!(shows_debug("debug", "homing_proxy::exposure") && !shows_debug("debug", "iroh"));
        assert_eq!(of("info,iroh=debug"), "info,iroh=debug");
        assert!(EnvFilter::try_new(of("trace")).is_ok());
    }

    #[test]
    fn the_level_warn_leaves_out_the_warnings_of_libraries() {
        let filter: Targets = of("warn").parse().unwrap();
        assert!(filter.would_enable("homing_node::driver", &Level::WARN));
        assert!(!filter.would_enable("noq_proto::connection", &Level::WARN));
    }

    #[test]
    fn a_directive_for_the_node_covers_its_crates() {
        assert!(shows_debug("homing_node=debug", "homing_proxy::exposure"));
        assert!(!shows_debug("homing_node=debug", "homing_core::agent"));
        assert!(!shows_debug("homing_proxy=warn,homing_node=debug", "homing_proxy::exposure"));
        let narrow = "homing_node::resources::transport=debug,homing_node=info";
        assert!(shows_debug(narrow, "homing_transport::lanes"));
        assert!(!shows_debug(narrow, "homing_streams"));
        assert!(shows_debug("homing_node::handles::dialer=debug", "homing_streams::dialer"));
    }
}
