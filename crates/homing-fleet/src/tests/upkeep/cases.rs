//! Short histories in which a host could be locked out, or a change lost.

use homing_types::fleet::FleetError;

use super::*;

#[tokio::test]
async fn a_host_that_moves_and_restarts_while_the_relay_is_down_gets_its_membership_back() {
    for upkeep in ["handover", "close", "retag"] {
        let mut history = History::begin(1).await;
        let laptop = history.laptop();
        laptop.trust_relays(None, None, &AT_ONCE).await.unwrap();
        history.audit().await;
        let host = if upkeep == "handover" { history.next_host } else { 1 };
        let invitation = history.hosts[&1].to_string();
        let assignment = AssignMember {
            member: id_of(host),
            tags: Some(vec!["other".to_owned()]),
            ..Default::default()
        };
        match upkeep {
            "handover" => history.replace_administrator(&laptop, 0).await.unwrap(),
            "close" => laptop
                .close(&CloseInvitation { fleet: None, invitation, apply: AT_ONCE })
                .await
                .unwrap(),
            _ => laptop.assign(&assignment).await.unwrap(),
        };
        history.audit().await;
        let terms = || world::with(|world| world.view(host)?.membership.map(|it| it.tags.clone()));
        let before = terms().unwrap();

        world::with(|world| world.stop(RELAY));
        world::with(|world| world.wipe(host));
        for _ in 0..2 {
            world::with(|world| world.pass(Duration::from_secs(5)));
            history.boot(host);
        }
        history.audit().await;
        history.check(world::with(|world| world.is_member(host)), upkeep);
        assert_eq!(terms(), Some(before), "{upkeep}");
    }
}

#[tokio::test]
async fn a_host_with_a_void_token_waits_for_a_new_relay_to_be_refilled() {
    for upkeep in ["rotate", "close"] {
        let mut history = History::begin(1).await;
        history.laptop().trust_relays(None, None, &AT_ONCE).await.unwrap();
        history.add_host();
        history.audit().await;
        let invitation = history.hosts[&1].to_string();
        if upkeep == "close" {
            history
                .laptop()
                .close(&CloseInvitation { fleet: None, invitation, apply: AT_ONCE })
                .await
                .unwrap();
        }
        world::with(|world| world.pass(DAY * 800));
        history.audit().await;
        if upkeep == "rotate" {
            history.laptop().compact(&CompactFleet::default()).await.unwrap();
            history.laptop().rotate(None, &AT_ONCE).await.unwrap();
        }
        history.audit().await;
        world::with(|world| {
            world.stop(2);
            world.wipe(1);
            world.rebuild_relay(true);
        });
        let laptop = history.laptop();
        laptop.publish(&laptop.ledger(None).await.unwrap()).await.unwrap();
        history.boot(1);
        history.boot(2);
        world::with(|world| world.pass(Duration::from_secs(61)));
        history.check(world::with(|world| world.is_member(1)), upkeep);
    }
}

#[tokio::test]
async fn a_retag_outlasts_a_second_token_and_the_revocation_of_the_first() {
    for home in ["running", "same", "fresh"] {
        let mut history = History::begin(1).await;
        history.audit().await;
        let (laptop, invitation) = (history.laptop(), history.hosts[&1].to_string());
        let assignment = AssignMember {
            member: id_of(1),
            name: Some("suspect".to_owned()),
            tags: Some(vec!["other".to_owned()]),
            ..Default::default()
        };
        match home {
            "fresh" => world::with(|world| world.wipe(1)),
            "same" => world::with(|world| world.stop(1)),
            _ => {}
        }
        laptop.assign(&assignment).await.unwrap();
        let second = laptop.invite(&InviteRequest::default()).await.unwrap();
        history.tokens.push(second.token.parse().unwrap());
        history.renew_token_file(1);
        history.audit().await;
        laptop
            .revoke_invitation(&RevokeInvitation { invitation, ..Default::default() })
            .await
            .unwrap();

        let own = world::with(|world| world.view(1).filter(|_| world.is_member(1))?.membership)
            .expect(home);
        assert_eq!(own.name, "suspect".parse().ok(), "{home}");
        assert!(own.has_tags(&["other".parse().unwrap()]), "{home}");
    }
}

#[tokio::test]
async fn a_host_whose_later_token_has_ended_in_its_absence_can_be_retagged() {
    let mut history = History::begin(1).await;
    let laptop = history.laptop();
    laptop.trust_relays(None, None, &AT_ONCE).await.unwrap();
    history.audit().await;
    let request = InviteRequest { lifetime_s: Some(10 * 86_400), ..Default::default() };
    let short: Token = laptop.invite(&request).await.unwrap().token.parse().unwrap();
    world::with(|world| {
        world.join(1, &short);
        world.stop(1);
        world.pass(DAY * 20);
    });
    let assignment = AssignMember {
        member: id_of(1),
        tags: Some(vec!["other".to_owned()]),
        ..Default::default()
    };
    laptop.assign(&assignment).await.unwrap();
    history.promises.tags.insert(1, "other".parse().unwrap());
    history.audit().await;
    assert!(history.promises.members.contains_key(&1));
}

#[tokio::test]
async fn a_restored_backup_does_not_sign_an_overruled_change_from_a_fast_clock_again() {
    let mut history = History::begin(1).await;
    history.audit().await;
    let policy = |port| {
        let rule = format!("[[rule]]\nfrom = '*'\nto = '*'\nservices = [{port}]");
        SetPolicy { fleet: None, policy: format!("default = 'deny'\n{rule}"), apply: AT_ONCE }
    };
    for port in 10..14 {
        history.laptop().set_policy(&policy(port)).await.unwrap();
    }
    world::with(|world| world.stop(RELAY));
    world::with(|world| world.signer_lead = DAY * 30);
    history.laptop().set_policy(&policy(1)).await.unwrap();
    history.laptop().remove_all(None, &[id_of(1)], true, &AT_ONCE).await.unwrap();
    world::with(|world| world.signer_lead = Duration::ZERO);
    world::with(|world| world.pass(Duration::from_secs(60)));
    history.laptop().rotate(None, &AT_ONCE).await.unwrap();
    history.back_up();
    history.promises.policy = Some(1);
    history.promises.removed.insert(1);
    history.promises.members.clear();
    history.audit().await;

    history.laptop().set_policy(&policy(2)).await.unwrap();
    history
        .laptop()
        .readmit(&ReadmitMember { fleet: None, member: id_of(1), apply: AT_ONCE })
        .await
        .unwrap();
    history.promises.policy = Some(2);
    history.promises.removed.clear();
    history.restore();
    history.audit().await;
}

#[tokio::test]
async fn changes_that_wait_for_the_relay_outlast_a_compaction_with_a_fast_clock() {
    for (lead_days, rotates) in [(0, false), (0, true), (40, false), (40, true)] {
        let mut history = History::begin(1).await;
        history.audit().await;
        let token = history.laptop().invite(&InviteRequest::default()).await.unwrap().token;
        history.promises.revoked.insert(token.parse::<Token>().unwrap().invitation().key);
        history.promises.removed.insert(1);
        history.promises.members.clear();
        world::with(|world| world.stop(RELAY));
        world::with(|world| world.signer_lead = DAY * lead_days);
        history.laptop().remove_all(None, &[id_of(1)], true, &AT_ONCE).await.unwrap();
        let revocation = RevokeInvitation { invitation: token, ..Default::default() };
        history.laptop().revoke_invitation(&revocation).await.unwrap();

        world::with(|world| world.signer_lead = DAY * 40);
        for _ in 0..2 {
            history.laptop().compact(&CompactFleet::default()).await.unwrap();
        }
        if rotates {
            history.laptop().rotate(None, &AT_ONCE).await.unwrap();
        }
        world::with(|world| world.signer_lead = Duration::ZERO);
        history.back_up();
        history.audit().await;
        assert!(!history.dir.path().join("laptop/research/folded").exists());

        // The backup still has the removal, which must not undo the later decision.
        history
            .laptop()
            .readmit(&ReadmitMember { fleet: None, member: id_of(1), apply: AT_ONCE })
            .await
            .unwrap();
        history.promises.removed.clear();
        history.restore();
        history.audit().await;
    }
}

#[tokio::test]
async fn an_automatic_compaction_with_a_fast_clock_loses_no_removal() {
    let mut history = History::begin(1).await;
    history.audit().await;
    world::with(|world| world.stop(RELAY));
    world::with(|world| world.signer_lead = DAY * 30);
    let ids: Vec<_> = (0..9_000).map(|number| format!("{number:08x}").repeat(8)).collect();
    for part in ids.chunks(3_000) {
        history.laptop().remove_all(None, part, true, &AT_ONCE).await.unwrap();
    }
    assert!(history.laptop().ledger(None).await.unwrap().usage().folded > 0);
    world::with(|world| world.signer_lead = Duration::ZERO);
    history.audit().await;

    let ledger = world::with(|world| world.relay_ledger(history.fleet));
    assert!(ids.iter().all(|id| ledger.removal(id.parse().unwrap()).is_some()));
}

#[tokio::test]
async fn a_blind_rotation_keeps_the_second_removal_of_a_member() {
    let mut history = History::begin(1).await;
    history.audit().await;
    history.laptop().remove_all(None, &[id_of(1)], true, &AT_ONCE).await.unwrap();
    history
        .laptop()
        .readmit(&ReadmitMember { fleet: None, member: id_of(1), apply: AT_ONCE })
        .await
        .unwrap();
    history.back_up();
    history.laptop().remove_all(None, &[id_of(1)], true, &AT_ONCE).await.unwrap();
    history.promises.removed.insert(1);
    history.promises.members.clear();

    history.restore();
    world::with(|world| world.stop(RELAY));
    history.laptop().rotate(None, &AT_ONCE).await.unwrap();
    history.audit().await;
}

#[tokio::test]
async fn a_start_that_is_refused_during_a_removal_costs_a_readmitted_host_nothing() {
    let mut failures = Vec::new();
    for upkeep in ["rename", "retag", "close"] {
        for (token, home) in [
            ("own", "running"),
            ("own", "same"),
            ("own", "fresh"),
            ("expired", "same"),
            ("expired", "fresh"),
            ("later", "fresh"),
        ] {
            if !returns_unchanged(upkeep, token, home).await {
                failures.push((upkeep, token, home));
            }
        }
    }
    assert_eq!(failures, []);
}

/// Has a removed host try `token` on a fresh disk, and return in `home` after its readmission.
async fn returns_unchanged(upkeep: &str, token: &str, home: &str) -> bool {
    let mut history = History::begin(1).await;
    let laptop = history.laptop();
    laptop.trust_relays(None, None, &AT_ONCE).await.unwrap();
    history.audit().await;
    let own = history.hosts[&1].clone();
    if upkeep == "close" {
        laptop
            .close(&CloseInvitation { fleet: None, invitation: own.to_string(), apply: AT_ONCE })
            .await
            .unwrap();
    } else {
        let assignment = AssignMember {
            member: id_of(1),
            name: (upkeep == "rename").then(|| "other".to_owned()),
            tags: (upkeep == "retag").then(|| vec!["other".to_owned()]),
            ..Default::default()
        };
        laptop.assign(&assignment).await.unwrap();
    }
    let terms = || {
        let held = world::with(|world| world.view(1).filter(|_| world.is_member(1)))?.membership?;
        Some((held.name.clone(), held.tags.clone()))
    };
    let before = terms().unwrap();
    laptop.remove_all(None, &[id_of(1)], true, &AT_ONCE).await.unwrap();
    if token != "own" {
        let lifetime_s = (token == "expired").then_some(60);
        let request = InviteRequest { lifetime_s, ..Default::default() };
        history.hosts.insert(1, laptop.invite(&request).await.unwrap().token.parse().unwrap());
    }
    world::with(|world| world.wipe(1));
    world::with(|world| world.pass(Duration::from_secs(120)));
    history.boot(1);
    assert_eq!(terms(), None);

    // What the relay only has in memory does not count.
    world::with(|world| world.start(RELAY, None));
    match home {
        "fresh" => world::with(|world| world.wipe(1)),
        "same" => world::with(|world| world.stop(1)),
        _ => {}
    }
    laptop.readmit(&ReadmitMember { fleet: None, member: id_of(1), apply: AT_ONCE }).await.unwrap();
    if home != "running" {
        history.hosts.insert(1, own);
        history.boot(1);
    }
    terms() == Some(before)
}

#[tokio::test]
async fn a_token_whose_extension_has_ended_is_refused_with_the_later_date() {
    let history = History::begin(1).await;
    let token = &history.hosts[&1];
    let window_s = Some(500 * 86_400);
    let request =
        ExtendInvitation { invitation: token.to_string(), window_s, ..Default::default() };
    history.laptop().extend(&request).await.unwrap();
    world::with(|world| {
        let at = world.now.wall.after(DAY * 500);
        world.pass(DAY * 501);
        world.start(2, Some((token, None)));
        assert_eq!(
            world.view(2).unwrap().validity,
            Some(Err(FleetError::InvitationExpired { at }))
        );
    });
}
