//! Starts the services of a node whose roles have been wired together.

use homing_core::Command;

use crate::composers::driver::Driver;
use crate::composers::node::{Node, Shared};
use crate::primitives::task;
use crate::roles::files::Files;

/// Starts the built-in services, and the tasks that watch over the node.
pub(super) fn start_services(node: &Node) {
    let shared @ Shared { agent, dialer, config, .. } = &*node.shared;
    agent.spawn(crate::roles::descriptors::watch(shared.health.clone()));
    let (relay, health) = (shared.relay.clone(), shared.health.clone());
    agent.spawn(crate::roles::capacity::watch(agent.clone(), relay, health));
    agent.spawn(shared.databases.clone().run());
    let files = Files {
        dialer: dialer.clone(),
        message_state: shared.message_state.clone(),
        home: shared.home.dir().to_owned(),
        config: config.messages,
    };
    task::spawn(files.clone().serve());
    task::spawn(files.download());
    agent.spawn(crate::roles::tag_messages::redirect(dialer.clone(), shared.message_state.clone()));
    if config.content.serve {
        task::spawn(shared.content.clone().serve());
    }
    if let Some(interface) = &shared.tun {
        interface.serve(dialer);
    }
    if let Some(owner) = config.dht.network_key {
        agent.spawn(crate::roles::dht::setting::run(agent.clone(), owner));
    }
    if let Some(delay) = config.dht.decide_after {
        agent.spawn(crate::roles::dht::choice::run(agent.clone(), delay));
    }
    task::spawn(node.clone().keep_configured());
}

/// Puts the exposed services and the card in place before the first record and the first stream.
pub(super) fn offer_services(node: &Node, driver: &mut Driver) {
    let Shared { cards, dialer, exposures, streams, .. } = &*node.shared;
    let mut commands = exposures.restore(dialer.fleet_activity.subscribe());
    commands.push(Command::SetCard(cards.first_card(driver.agent.own_card())));
    cards.clone().serve(streams, node.shared.call_maps.own.clone());
    for command in commands {
        drop(driver.submit(command));
    }
}
