//! Tells the user why no member with a tag has taken a call.

use homing_api::{ApiError, Code, HOMING};
use homing_core::io::ReplicaHealth::{Draining, Offline, Ready, TargetDown};
use homing_core::replicas::Chooser;
use homing_types::fleet::TagRef;
use homing_types::{Name, NodeId, Service};

/// Says what was found when no member could be chosen.
pub(super) fn shortage(tag: &TagRef, service: Option<&Service>, chooser: &Chooser) -> ApiError {
    if chooser.replicas().next().is_none() {
        return ApiError::new(Code::NotFound, format!("no other member has {tag}"))
            .hint(format!("see the members and their tags: {HOMING} fleet members"));
    }
    let offering = || chooser.replicas().filter(|replica| chooser.may_offer(replica));
    let count = |health| offering().filter(|replica| replica.health == health).count();
    let found = [
        (count(Offline), "offline"),
        (count(Draining), "draining"),
        (count(TargetDown), "whose target is down"),
        (count(Ready), "already tried"),
        (chooser.replicas().count() - offering().count(), "without that service"),
    ];
    let found = found.iter().filter(|(count, _)| *count > 0);
    let found: Vec<_> = found.map(|(count, state)| format!("{count} {state}")).collect();
    let code = if count(TargetDown) > 0 { Code::TargetDown } else { Code::PeerOffline };
    let to = service.map_or_default(|service| format!(" to {service}"));
    ApiError::new(code, format!("no member with {tag} can take a call{to}"))
        .why(format!("found {}", found.join(", ")))
        .hint(see_services())
}

/// Sums up the failures of the members that were dialled.
pub(super) fn refusals(
    tag: &TagRef,
    service: &Service,
    failures: Vec<(NodeId, Option<Name>, ApiError)>,
) -> ApiError {
    let reasons = failures.iter().map(|(peer, name, error)| {
        let name = name.as_ref().map_or_else(|| peer.fmt_short().to_string(), Name::to_string);
        error.message.replace(&peer.to_string(), &name)
    });
    let why = reasons.collect::<Vec<_>>().join("; ");
    let mut errors = failures.into_iter().map(|(_, _, error)| error);
    match errors.rfind(|error| error.code != Code::NoSuchService) {
        None => ApiError::new(
            Code::NoSuchService,
            format!("no running member with {tag} offers {service}"),
        )
        .hint(see_services()),
        Some(mut error) => {
            error.message = format!("no member with {tag} accepted a call to {service}");
            // A denial says what to do about it.
            if error.code.retryable() {
                error.why(why).hint(see_services())
            } else {
                error.why(why)
            }
        }
    }
}

/// Says that the member which a stream or session was with is gone.
pub(super) fn lost(tag: &TagRef, member: NodeId) -> ApiError {
    let message = format!("member {} of {tag} has gone offline", member.fmt_short());
    ApiError::new(Code::PeerOffline, message).hint("call again to reach another member")
}

fn see_services() -> String {
    format!("see the replicas and their health: {HOMING} services")
}

#[cfg(test)]
mod tests {
    use homing_core::io::Replica;

    use super::*;

    #[test]
    fn a_shortage_says_what_was_found() {
        let (tag, web) = ("tag:worker".parse().unwrap(), "web".parse().unwrap());
        let mut chooser = Chooser::new(NodeId([9; 32]));
        assert_eq!(shortage(&tag, Some(&web), &chooser).code, Code::NotFound);

        let members = [(Offline, true), (Offline, true), (Draining, true), (Ready, false)];
        let replicas = (0_u8..).zip(members).map(|(number, (health, lists_service))| Replica {
            peer: NodeId([number; 32]),
            name: None,
            health,
            lists_service,
            link: None,
        });
        chooser.set_replicas(replicas.collect());
        let error = shortage(&tag, Some(&web), &chooser);
        assert_eq!(error.code, Code::PeerOffline);
        assert_eq!(error.why.unwrap(), "found 2 offline, 1 draining, 1 without that service");
    }
}
