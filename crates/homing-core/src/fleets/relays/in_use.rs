//! Chooses the relays to stay connected to.

use homing_types::RelayRef;

use crate::fleets::limits::FLEET_RELAYS_USED;

/// Returns all configured relays, and each fleet's first [`FLEET_RELAYS_USED`] that are not down.
///
/// Those that are down and come earlier are included, so that their return is noticed.
pub fn relays_in_use(
    configured: &[RelayRef],
    fleets: &[Vec<RelayRef>],
    is_down: impl Fn(&RelayRef) -> bool,
) -> Vec<RelayRef> {
    let mut chosen = configured.to_vec();
    for candidates in fleets {
        let mut working = 0;
        for candidate in candidates {
            let same = chosen.iter().position(|relay| relay.is_same_relay(candidate));
            let index = same.unwrap_or_else(|| {
                chosen.push(candidate.clone());
                chosen.len() - 1
            });
            working += usize::from(!is_down(&chosen[index]));
            if working == FLEET_RELAYS_USED {
                break;
            }
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn relays(ports: &[u16]) -> Vec<RelayRef> {
        ports.iter().map(|port| format!("https://127.0.0.1:{port}/").parse().unwrap()).collect()
    }

    #[test]
    fn a_relay_that_is_down_is_watched_and_the_next_takes_its_place() {
        let fleet = [relays(&[1, 2, 3, 4])];
        assert_eq!(relays_in_use(&[], &fleet, |_| false), relays(&[1, 2]));
        assert_eq!(relays_in_use(&[], &fleet, |r| *r == fleet[0][0]), relays(&[1, 2, 3]));
        assert_eq!(relays_in_use(&[], &fleet, |_| true), fleet[0]);
    }

    #[test]
    fn a_relay_is_used_once_and_as_configured() {
        let configured = vec![RelayRef { pin: Some([1; 32]), ..relays(&[2]).remove(0) }];
        let chosen = relays_in_use(&configured, &[relays(&[1, 2, 3]), relays(&[1, 4])], |_| false);
        assert_eq!(chosen, [configured, relays(&[1, 4])].concat());
    }
}
