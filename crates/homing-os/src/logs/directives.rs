//! Turns the setting `log.level` into the directives of a filter.

const NODE: &str = "homing_node";

/// The crates that the node consists of.
const NODE_CRATES: &[&str] = &[
    "homing_call_log",
    "homing_congestion",
    "homing_control",
    "homing_discovery",
    "homing_fleet",
    "homing_home",
    "homing_mcp",
    "homing_monitoring",
    "homing_audit",
    "homing_expose",
    "homing_relay",
    "homing_streams",
    "homing_os",
    "homing_content",
    "homing_transport",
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

    // Of two directives for one target the later counts, so those that the user wrote come last.
    let mut directives = String::new();
    for (target, rest) in level.split(',').map(split_target) {
        if target == NODE {
            directives.extend(NODE_CRATES.iter().map(|name| format!("{name}{rest},")));
        }
    }
    directives + level
}

fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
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
        assert!(shows_debug("debug", "homing_expose::exposure") && !shows_debug("debug", "iroh"));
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
        assert!(shows_debug("homing_node=debug", "homing_expose::exposure"));
        assert!(!shows_debug("homing_node=debug", "homing_core::agent"));
        assert!(!shows_debug("homing_expose=warn,homing_node=debug", "homing_expose::exposure"));
    }
}
