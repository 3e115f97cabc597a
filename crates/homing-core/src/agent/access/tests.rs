//! The whole access decision as one table.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::attestation::{Appraisal, Claims, EvidenceKind};
use homing_types::fleet::{Body, FleetId, Invitation, Ledger, Token};
use homing_types::statement::Deference;
use homing_types::{IdentityKey, Mono, StatementKind, Wall};

use super::*;
use crate::fleets::Interest;
use crate::io::{Audience, Challenge};
use crate::trust::{Terms, Trust};

const NOW: Now = Now { mono: Mono(1_000_000), wall: Wall(1_795_230_000_000) };
const POLICY: &str = r#"{"default": "deny", "rule": [
    {"from": "*", "to": "*", "services": ["web", "vault", "console", "content"]},
    {"from": "*", "to": "*", "services": ["db"], "require": "tdx,mrtd=01"}]}"#;

/// Our statement | theirs | the peer | its evidence | the call || relation | verdict | basis.
/// Our service `vault` requires the measurement 01, and so does the policy's rule for `db`.
const TABLE: &str = "
-            | -            | stranger | -  | in web      | none      | deny     | -
-            | -            | stranger | -  | in card     | none      | deny     | -
-            | request      | stranger | -  | in web      | pending   | deny     | -
request      | -            | stranger | -  | out web     | requested | deny     | -
grant        | request      | stranger | -  | in ssh      | pairwise  | allow    | grant all
grant web    | request      | stranger | -  | in web      | pairwise  | allow    | grant web
grant web    | request      | stranger | -  | in ssh      | pairwise  | deny     | grant web
grant web    | request      | stranger | -  | in card     | pairwise  | allow    | grant web
grant web    | request ssh  | stranger | -  | out ssh     | pairwise  | allow    | grant ssh
grant web    | request ssh  | stranger | -  | out web     | pairwise  | deny     | grant ssh
lapsed       | request      | stranger | -  | in web      | expired   | deny     | -
-            | -            | member   | -  | in web      | member    | allow    | rule 1
-            | -            | member   | -  | out web     | member    | allow    | rule 1
-            | -            | member   | -  | in ssh      | member    | deny     | policy
-            | -            | member   | -  | out ssh     | member    | deny     | policy
-            | -            | member   | -  | in card     | member    | allow    | policy
-            | request      | member   | -  | in web      | member    | allow    | rule 1
request web  | -            | member   | -  | in web      | member    | allow    | rule 1
request ssh  | -            | member   | -  | in web      | member    | deny     | grant ssh
request ssh  | -            | member   | -  | in ssh      | member    | deny     | policy
grant ssh    | request      | member   | -  | in ssh      | pairwise  | allow    | grant ssh
grant ssh    | request      | member   | -  | in web      | pairwise  | deny     | grant ssh
lapsed       | request      | member   | -  | in web      | expired   | deny     | -
revoke       | -            | member   | -  | in web      | revoked_by_us   | deny | -
-            | revoke       | member   | -  | out web     | revoked_by_peer | deny | -
revoke       | request      | member   | -  | in web      | pending   | deny     | -
-            | -            | member   | -  | in db       | member    | evidence | rule 2
-            | -            | member   | 02 | in db       | member    | evidence | rule 2
-            | -            | member   | 01 | in db       | member    | allow    | rule 2
-            | -            | member   | -  | out db      | member    | allow    | rule 2
-            | -            | member   | -  | in vault    | member    | evidence | rule 1
grant        | request      | member   | -  | in db       | pairwise  | allow    | grant all
grant        | request      | stranger | 02 | in vault    | pairwise  | evidence | grant all
grant        | request      | stranger | 01 | in vault    | pairwise  | allow    | grant all
grant web    | request      | stranger | 01 | in vault    | pairwise  | deny     | grant web
attested     | request      | stranger | -  | in web      | pairwise  | evidence | grant all
attested     | request      | stranger | -  | out web     | pairwise  | evidence | grant all
attested     | request      | stranger | 01 | out web     | pairwise  | allow    | grant all
attested     | request      | stranger | -  | in homing-attest | pairwise | allow | grant all
grant        | request      | stranger | -  | console     | pairwise  | deny     | grant all
narrow       | narrow       | member   | -  | in web      | member    | allow    | rule 1
narrow       | narrow       | member   | -  | in ssh      | member    | deny     | policy
narrow       | narrow       | member   | -  | out ssh     | member    | deny     | policy
narrow ssh   | narrow       | member   | -  | in ssh      | member    | deny     | policy
narrow ssh   | narrow       | member   | -  | in web      | member    | deny     | grant ssh
narrow       | narrow ssh   | member   | -  | out web     | member    | deny     | grant ssh
narrow       | narrow       | member   | -  | in db       | member    | evidence | rule 2
-            | request ssh  | member   | -  | out web     | member    | deny     | grant ssh
narrow       | grant        | member   | -  | in ssh      | member    | deny     | policy
narrow       | grant        | member   | -  | out ssh     | member    | allow    | grant all
grant        | narrow       | member   | -  | in ssh      | pairwise  | allow    | grant all
grant        | narrow       | member   | -  | out ssh     | pairwise  | deny     | policy
narrow       | narrow       | stranger | -  | in card     | none      | deny     | -
narrow       | grant        | stranger | -  | in card     | none      | deny     | -
grant        | narrow       | stranger | -  | in ssh      | pairwise  | allow    | grant all
grant        | narrow       | stranger | -  | out web     | pairwise  | deny     | -
on-join      | on-join      | stranger | -  | in ssh      | pairwise  | allow    | grant all
on-join      | on-join      | stranger | -  | out ssh     | pairwise  | allow    | grant all
on-join      | on-join      | member   | -  | in web      | member    | allow    | rule 1
on-join      | on-join      | member   | -  | out ssh     | member    | deny     | policy
on-join      | grant        | member   | -  | in ssh      | member    | deny     | policy
on-join ssh  | on-join      | member   | -  | in web      | member    | deny     | grant ssh
reset        | -            | member   | -  | in web      | member    | allow    | rule 1
reset        | grant        | member   | -  | out ssh     | member    | deny     | policy
reset        | grant        | stranger | -  | in web      | none      | deny     | -
reset        | request      | stranger | -  | in web      | pending   | deny     | -
reset        | revoke       | member   | -  | out web     | revoked_by_peer | deny | -
grant        | reset        | member   | -  | in ssh      | member    | deny     | policy
narrow ssh   | reset        | member   | -  | in web      | member    | deny     | grant ssh
lapsed       | reset        | member   | -  | in web      | expired   | deny     | -
grant console | request     | stranger | -  | console     | pairwise  | allow    | grant console
-            | -            | member   | -  | console     | member    | allow    | rule 1
";

#[test]
fn statements_policy_and_evidence_combine_as_the_table_says() {
    let (me, peer) = (key(1), key(2));
    let services = Ok(BTreeMap::from([(built_in("vault"), "tdx,mrtd=01".parse().unwrap())]));
    for row in TABLE.trim().lines() {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [ours, theirs, kind, measurement, call, expected @ ..] = &cells[..] else { panic!() };
        let mut trust = Trust::default();
        for (text, from, to) in [(ours, &me, &peer), (theirs, &peer, &me)] {
            let Some(terms) = terms(text, from.node_id() == me.node_id()) else { continue };
            let signed = Trust::default().sign(an_hour_ago(), from, to.node_id(), terms).unwrap();
            match from.node_id() {
                id if id == me.node_id() => trust.keep_ours(signed),
                id => trust.keep_theirs(id, signed),
            }
        }
        let report = u8::from_str_radix(measurement, 16).ok().map(report);
        let access = Access {
            is_sandboxed: false,
            now: NOW,
            me: me.node_id(),
            peer: peer.node_id(),
            endpoint: None,
            pair: trust.pair(peer.node_id()),
            fleets: &fleets(*kind == "member"),
            services: &services,
            restrictions: &crate::restrictions::Restrictions::new(me.node_id(), &[], NOW.wall),
            report: report.as_ref(),
            presumes_return: false,
        };
        let (direction, service) = call.split_once(' ').unwrap_or(("in", call));
        let service = service.parse().unwrap();
        let decision =
            if direction == "in" { access.incoming(&service) } else { access.outgoing(&service) };
        let relation = match decision.relation {
            Relation::Pairwise => "pairwise",
            Relation::Member => "member",
            Relation::Untrusted(state) => state.label(),
        };
        let verdict = match decision.verdict {
            _ if *call == "console" && !access.may_use_console(&service) => "deny",
            Verdict::Allow => "allow",
            Verdict::NeedsEvidence => "evidence",
            Verdict::Deny(_) => "deny",
        };
        let basis = match decision.basis {
            Basis::NoTrust | Basis::Own => "-".to_owned(),
            Basis::Grant(scope) => format!("grant {scope}"),
            Basis::Policy { reason, .. } => {
                reason.rule().map_or("policy".to_owned(), |number| format!("rule {number}"))
            }
        };
        assert_eq!([relation, verdict, &basis], expected, "{row}");
        assert_a_holder_agrees(access, row);
    }
}

/// Checks that a holder with only the audience answers as the publisher does.
fn assert_a_holder_agrees(access: Access<'_>, row: &str) {
    let content = built_in(Service::CONTENT);
    let guarded = Ok(BTreeMap::from([(content.clone(), "tdx,mrtd=01".parse().unwrap())]));
    for publisher in [access, Access { services: &guarded, ..access }] {
        let terms = publisher.own_terms(publisher.listing().into_iter().collect());
        let audience = Audience::verify(Audience::sign(NOW.wall, &key(1), terms, None).bytes());
        let known = Publisher { id: access.me, audience, is_paired: false };
        let passage = Access { pair: None, ..access }.copy_of(&known, false);
        let is_served = publisher.incoming(&content).verdict == Verdict::Allow;
        assert_eq!(passage == Passage::Allowed, is_served, "{row}: {passage:?}");
    }
}

fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

fn an_hour_ago() -> Now {
    Now { wall: Wall(NOW.wall.0 - 3_600_000), ..NOW }
}

/// Reads a statement from the table. The peer's is the newer one, unless ours has lapsed.
fn terms(text: &str, is_ours: bool) -> Option<Terms> {
    let (word, service) = text.split_once(' ').map_or((text, None), |(w, s)| (w, Some(s)));
    let terms = Terms::no(match word {
        "-" => return None,
        "request" => StatementKind::Request,
        "revoke" => StatementKind::Revoke,
        _ => StatementKind::Grant,
    });
    let rank = if word == "lapsed" { 2 } else { u64::from(!is_ours) };
    Some(Terms {
        services: service.map(|service| vec![service.parse().unwrap()]),
        expires: (word == "lapsed").then_some(Wall(NOW.wall.0 - 1)),
        require: Some((word == "attested").then(|| "tdx,mrtd=01".parse().unwrap())),
        deference: match word {
            "narrow" => Some(Deference::Narrow),
            "on-join" => Some(Deference::OnJoin),
            "reset" => Some(Deference::Reset),
            _ => None,
        },
        above: homing_types::Seq((1 << 50) + 10 * rank),
        ..terms
    })
}

/// Returns the fleets of agent 1, which is a member, as agent 2 is if `with_peer` is set.
fn fleets(with_peer: bool) -> Fleets {
    let mut ledger = Ledger::new(FleetId(key(100).public()), "research".parse().unwrap());
    let invitation = Invitation::new(key(101).public(), NOW.wall.after(Duration::from_secs(3_600)));
    for body in
        [Body::Invitation(invitation), ledger.next_policy(serde_json::from_str(POLICY).unwrap())]
    {
        ledger.sign(NOW.wall, &key(100), body).unwrap();
    }
    let join = |n: u8| {
        let mut fleets = Fleets::new(NOW, key(n), false, String::new());
        fleets.join(NOW, &Token::new(&ledger, key(101)).unwrap(), None, false).unwrap();
        fleets.publish(NOW, ledger.notices().cloned().collect()).unwrap();
        fleets
    };
    let mut ours = join(1);
    if with_peer {
        let (instance, sequence) = (InstanceId([2; 32]), homing_types::Seq(1));
        let mut record =
            homing_types::AgentRecord::new(key(2).public(), instance, sequence, NOW.wall);
        record.expires = NOW.wall.after(Duration::from_secs(60));
        let memberships: Vec<_> = join(2).own(NOW).cloned().collect();
        let record =
            fleet::Membership::attach(record.sign(&key(2)).unwrap(), &key(2), &memberships);
        ours.handle_record(NOW, &record, Interest::Needed);
    }
    ours
}

fn report(measurement: u8) -> Report {
    let mut claims = Claims::new(EvidenceKind::Tdx);
    claims.measure("mrtd", &[measurement]);
    claims.endorsed = true;
    let mut appraisal = Appraisal::default();
    appraisal.claims.push(claims);
    let (instance, kinds) = (InstanceId([2; 32]), [EvidenceKind::Tdx].into());
    let challenge =
        Challenge { peer: key(2).node_id(), instance, endpoint: instance, kinds, started: NOW };
    Report { challenge, digest: None, appraisal }
}
