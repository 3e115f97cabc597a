//! Starts the services of a node whose roles have been wired together.

use homing_content::files::Files;
use homing_core::Command;
use homing_os::task;

use crate::driver::Driver;
use crate::node::{Node, Shared};

/// Starts the built-in services, and the tasks that watch over the node.
pub(crate) fn start_services(node: &Node) {
    let shared @ Shared { agent, dialer, config, .. } = &*node.shared;
    agent.spawn(homing_home::descriptors::watch(shared.health.clone()));
    let (relay, health) = (shared.relay.clone(), shared.health.clone());
    agent.spawn(crate::capacity::watch(agent.clone(), relay, health));
    agent.spawn(shared.databases.clone().run());
    agent.spawn(shared.streams.clone().report_peers(shared.transport.clone()));
    shared.streams.take_decided(&shared.transport);

    let files = Files {
        dialer: dialer.clone(),
        message_state: shared.message_state.clone(),
        home: shared.home.dir().to_owned(),
        config: config.messages,
    };
    task::spawn(files.clone().serve());
    task::spawn(files.download());
    agent.spawn(homing_content::tag_messages::redirect(
        dialer.clone(),
        shared.message_state.clone(),
    ));

    if config.content.serve {
        task::spawn(shared.content.clone().serve());
    }
    agent.spawn(shared.content.clone().upkeep());
    agent.spawn(shared.content.clone().scrub());
    agent.spawn(node.clone().keep_inheriting());

    if let Some(interface) = &shared.tun {
        interface.serve(dialer);
    }
    if let Some(address) = config.public_address.clone() {
        agent.spawn(homing_discovery::public_address::run(agent.clone(), address));
    }
    if let Some(owner) = config.dht.network_key {
        agent.spawn(homing_discovery::dht::setting::run(agent.clone(), owner));
    }
    if let Some(delay) = config.dht.decide_after {
        agent.spawn(homing_discovery::dht::choice::run(agent.clone(), delay));
    }

    node.start_forwards();
    task::spawn(node.clone().keep_configured());
    agent.spawn(node.clone().publish_held_back());
}

/// Puts the exposed services and the card in place before the first record and the first stream.
pub(crate) fn offer_services(node: &Node, driver: &mut Driver) {
    let Shared { cards, dialer, exposures, streams, .. } = &*node.shared;
    let mut commands = exposures.restore(dialer.fleet_activity.subscribe());
    commands.push(Command::SetCard(cards.first_card(driver.agent.own_card())));
    cards.clone().serve(streams, node.shared.call_maps.own.clone());
    for command in commands {
        drop(driver.submit(command));
    }
}
