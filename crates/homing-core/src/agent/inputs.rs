//! Routes each input, message and command to the part that owns it.

use homing_types::NodeId;

use super::authorization::Authorization;
use super::change::Change;
use super::connections::Connections;
use super::context::Outcome;
use super::dialer::Dialer;
use super::directory::Directory;
use super::instance::Instance;
use super::lookups::Lookups;
use super::protocols::availability::AvailabilityState;
use super::protocols::dht::DhtState;
use super::protocols::fleets::FleetState;
use super::protocols::gossip::GossipState;
use super::protocols::keeper::KeeperState;
use super::protocols::keys::KeyState;
use super::protocols::mail::MailState;
use super::protocols::ports::PortState;
use super::protocols::references::ReferenceState;
use super::protocols::registry::RegistryState;
use super::protocols::witness::WitnessState;
use super::requests::Requests;
use super::statements::{GrantOptions, Statements};
use super::{Agent, protocols};
use crate::io::{
    Answer, AttestationCommand, Command, DialError, Failure, Input, LinkId, PortEvent, RequestId,
    ShareCommand,
};
use crate::message::{ByeReason, Message};

impl Agent {
    pub(super) fn route(&mut self, input: Input) {
        match input {
            // These are frequent, so they make the parts tick only if they change something.
            Input::Wakeup => return,
            Input::LinkAlive { link } => return self.part::<Connections>().on_alive(link),
            Input::Message { link, message } => return self.on_message(link, *message),
            Input::Garbage { link } => return self.part::<Connections>().on_garbage(link),

            Input::LinkInDoubt { link } => self.part::<Connections>().on_transport_doubt(link),
            Input::LinkCrowded { link } => self.part::<Connections>().on_crowded(link),
            Input::LinkMoved { link } => self.part::<Connections>().on_peer_moved(link),
            Input::DialledBack { link, address } => {
                self.part::<Connections>().on_dialled_back(link, address)
            }
            Input::LinkUp(up) => {
                self.part::<Dialer>().own().answered.extend(up.dial);
                self.part::<Connections>().on_link_up(up);
            }
            Input::LinkDown { link, reason } => {
                self.part::<Connections>().remove(link, reason, None)
            }
            Input::DialFailed { dial, error } => {
                if let DialError::ClockSkew { peer, issued } = error {
                    self.part::<Connections>().report_untimely_record(peer, issued);
                }
                self.part::<Dialer>().on_dial_error(dial, &error);
            }
            Input::Endpoint(facts) => self.part::<Instance>().on_facts(*facts),
            Input::Command { request, command } => self.on_command(request, command),
            Input::Audit(event) => self.part::<WitnessState>().on_log_event(*event),
            Input::Ports(PortEvent::Relayed { link, relayed }) => {
                self.part::<Connections>().on_path(link, relayed);
            }
            Input::Ports(event) => self.part::<PortState>().on_event(event),
        }
        self.wake_now();
    }

    fn on_message(&mut self, arrived_on: LinkId, message: Message) {
        let id = self.state.connections.link_to_handle(arrived_on, &message);
        if !self.part::<Connections>().admit_message(id, &message) {
            return;
        }
        self.apply_changes();
        self.dispatch(id, message);
    }

    /// Before `Hello`, a link may carry only `Bye`, probes and records, which verify themselves.
    pub(super) fn dispatch(&mut self, id: LinkId, message: Message) {
        let Some(link) = self.state.connections.links.link(id) else { return };

        // The parts tick after every message but probes, paces and those of the protocols, which
        // ask for their own wakeups.
        match (message, link.peer()) {
            (Message::Ping(token), _) => return self.part::<Connections>().on_ping(id, token),
            (Message::Pace(millis), _) => return self.part::<Connections>().on_pace(id, millis),
            (Message::Pong(token), _) => return self.part::<Connections>().on_pong(id, token),
            (Message::Bye(reason), _) => {
                if reason == ByeReason::Overload
                    && let Some(dial) = link.dial
                {
                    self.part::<Dialer>().on_overloaded(dial);
                }
                self.part::<Connections>().on_bye(id, reason);
            }
            (Message::Records(list), _) => self.part::<Connections>().on_records(id, &list),
            (message, None) if self.state.keys.is_held(id) => {
                self.part::<KeyState>().hold(id, message)
            }
            (Message::Hello(hello), _) => self.part::<Connections>().on_hello(id, &hello),
            (_, None) => {}
            (Message::Trust(sync), Some(peer)) => {
                if self.part::<Connections>().admit_statements(id, peer) {
                    self.part::<Statements>().on_trust(id, peer, &sync);
                }
            }
            (Message::Claim(number, secret), Some(peer)) => {
                self.part::<Statements>().on_claim(id, peer, number, &secret);
            }
            (Message::ClaimGranted(number, service), Some(peer)) => {
                self.part::<Requests>().on_claim_reply(peer, RequestId(number), Ok(service));
            }
            (Message::ClaimRefused(number, refusal), Some(peer)) => {
                self.part::<Requests>().on_claim_reply(peer, RequestId(number), Err(refusal));
            }
            (Message::Candidates(candidates), Some(peer)) => {
                self.part::<Connections>().on_candidates(id, peer, candidates);
            }
            (Message::DialBack(at, endpoint), Some(_)) => {
                self.part::<Connections>().on_dial_back(id, at.0, endpoint);
            }
            (Message::Reached(at), Some(peer)) => {
                self.part::<Connections>().note_reached(id, at.0);
                self.part::<Instance>().on_reached(id, peer, at.0);
            }
            (Message::Moved, Some(peer)) => self.part::<Connections>().on_own_move(id, peer),
            (Message::Watch(keys), Some(peer)) => {
                self.part::<Connections>().on_watch(id, peer, keys)
            }
            (Message::Ask(ask), Some(peer)) => self.part::<Lookups>().on_ask(id, peer, ask),
            (Message::Answer(answer), Some(peer)) => {
                self.part::<Dialer>().on_answer(id, &answer);
                self.part::<Lookups>().on_answer(id, peer, &answer)
            }
            (Message::Echo(token), Some(_)) => self.part::<Authorization>().on_echo(id, token),
            (Message::EchoReply(reply), Some(peer)) => {
                self.part::<Requests>().on_echo_reply(peer, reply)
            }
            (message, Some(peer)) => return self.deliver(id, peer, &message),
        }

        self.wake_now();
    }

    /// Gives a message to the protocol that it belongs to.
    pub(super) fn deliver(&mut self, link: LinkId, peer: NodeId, message: &Message) {
        let wakeup = protocols::deliver(&mut self.state, &mut self.effects, link, peer, message);
        self.wakeup = self.wakeup.into_iter().chain(wakeup).min();
    }

    /// Runs a local command. Each gets exactly one reply and is safe to repeat.
    fn on_command(&mut self, request: RequestId, command: Command) {
        let done = Ok(Answer::Done { changed: true });
        let (inner, options) = GrantOptions::split(&command);
        let is_handshake = matches!(inner, Command::Handshake { .. });
        let is_approval = matches!(inner, Command::Approve { .. } | Command::ApproveIf { .. });
        let is_refusal = options.is_dry_run
            && matches!(
                inner,
                Command::Reject { .. } | Command::Revoke { .. } | Command::ResetTrust { .. }
            );
        let command = if is_approval || is_refusal { inner.clone() } else { command };
        let outcome = match command {
            Command::BeyondPolicy(_) | Command::Limited(..) | Command::Offering(..)
                if !is_handshake =>
            {
                Err(Failure::Invalid(
                    "only a handshake or approval can have limits or go beyond a policy".into(),
                ))
            }
            Command::DryRun(_) if !is_handshake => {
                Err(Failure::Invalid("only a change of trust has a dry run".into()))
            }
            Command::Answering(..) => {
                Err(Failure::Invalid("only an approval can answer a request".into()))
            }
            // These can wait, so their parts reply to them.
            Command::Handshake { .. }
            | Command::BeyondPolicy(_)
            | Command::Limited(..)
            | Command::Offering(..)
            | Command::DryRun(_)
            | Command::Resolve { .. }
            | Command::Ping { .. }
            | Command::Connect { .. }
            | Command::Send { .. }
            | Command::Alias { peer: Some(_), .. } => {
                return self.part::<Requests>().begin(request, command);
            }
            Command::Share(ShareCommand::Borrow { peer, secret, timeout }) => {
                return self.part::<Requests>().claim(request, peer, secret, timeout);
            }
            Command::DhtLookup { key, timeout } => {
                return self.part::<Requests>().look_up_in_dht(request, key, timeout);
            }
            Command::Authorize { endpoint, service } => {
                return self.part::<Authorization>().authorize_stream(request, endpoint, service);
            }
            Command::Fleet(command) => {
                return self.part::<FleetState>().on_command(request, command);
            }
            Command::Replicas { tag, service, timeout } => {
                return self.part::<FleetState>().find_replicas(request, tag, service, timeout);
            }
            Command::ResolveReference { key, timeout } => {
                return self.part::<ReferenceState>().resolve(request, key, timeout);
            }
            Command::Lead(command) => return self.part::<Dialer>().on_lead(request, command),
            Command::FindHolders(key) => {
                return self.part::<ReferenceState>().find_holders(request, key);
            }

            Command::Approve { peer, services, lifetime } => {
                self.part::<Statements>().approve(&peer, services, lifetime, None, &options)
            }
            Command::ApproveIf { peer, services, lifetime, requirement } => self
                .part::<Statements>()
                .approve(&peer, services, lifetime, Some(requirement), &options),
            Command::Share(ShareCommand::Offer(offer)) => {
                self.part::<Statements>().offer_share(*offer)
            }
            Command::Share(ShareCommand::Extend(share, end)) => {
                self.part::<Statements>().extend_share(&share, end)
            }
            Command::Share(ShareCommand::Withdraw(service)) => {
                self.part::<Statements>().withdraw_shares(&service)
            }
            Command::Share(ShareCommand::End(share)) => self.part::<Statements>().end_share(&share),
            Command::Reject { peer } => self.part::<Statements>().reject(&peer, &options),
            Command::Revoke { peer } => self.part::<Statements>().revoke(&peer, &options),
            Command::ResetTrust { peer } => self.part::<Statements>().reset(&peer, &options),
            Command::Alias { name, peer: None } => self.part::<Directory>().set_alias(name, None),
            Command::ConfirmStatements(peers) => self.part::<Statements>().confirm(&peers),
            Command::Retire(tombstone) => self.part::<Directory>().retire(*tombstone),
            Command::AddPeer(hint) => self.part::<Dialer>().add_peer(hint),
            Command::SetServices(services) => {
                self.part::<Instance>().set_services(services, vec![], Default::default())
            }
            Command::DescribeServices { lasting, held, protocols } => {
                self.part::<Instance>().set_services(lasting, held, protocols)
            }
            Command::SetCard(card) => self.part::<Instance>().set_card(card),
            Command::RenewRecord => self.part::<Instance>().renew_record(),
            Command::SetPublicAddresses(all) => self.part::<Instance>().set_public_addresses(all),
            Command::SetDraining(on) => self.part::<AvailabilityState>().set_draining(on),
            Command::SetDown(services) => self.part::<AvailabilityState>().set_down(services),
            Command::Attestation(command) => self.on_attestation(command),
            Command::DhtMode(mode) => self.part::<DhtState>().set_mode(mode),
            Command::Offer { record } => self.part::<GossipState>().offer(*record),
            Command::OfferBatch(records) => self.part::<GossipState>().offer_batch(records),
            Command::RestoreGossip(entries) => self.part::<GossipState>().restore(entries),
            Command::Messages(command) => self.part::<MailState>().on_command(command),
            Command::Hold(keys) => self.part::<ReferenceState>().hold(keys),
            Command::Reference(command) => self.part::<ReferenceState>().on_command(command),
            Command::Cosign(submission) => self.part::<WitnessState>().cosign(&submission),
            Command::Witness { slot, peer } => self.part::<WitnessState>().appoint(slot, peer),
            Command::Keeper { peer, link, message } => {
                self.part::<KeeperState>().send_to(peer, link, &message)
            }
            Command::LinkRegistries(wanted) => self.part::<RegistryState>().keep_links(wanted),
            Command::Registry { peer, message } => {
                self.part::<RegistryState>().send_to(peer, message)
            }
            Command::NetworkChanged => {
                self.effects.changes.push(Change::NetworkChanged);
                done
            }
            Command::Stop => {
                self.effects.changes.extend([Change::StopRequested, Change::Stopped]);
                done
            }
        };
        self.part::<Requests>().finish(request, outcome);
    }

    fn on_attestation(&mut self, command: AttestationCommand) -> Outcome {
        match command {
            AttestationCommand::Decide(service, required) => {
                let outcome = self.part::<Authorization>().decide(&service, required.as_ref());
                // Only the record stores that a lost requirement has been given up, and an answer
                // waits only for the writes before it.
                self.apply_changes();
                self.part::<Instance>().publish_if_due();
                return outcome;
            }
            AttestationCommand::Publish(digest) => self.part::<Instance>().set_evidence(digest),
            AttestationCommand::Report(report) => {
                self.part::<Requests>().own().changed.insert(report.challenge.peer);
                self.part::<Authorization>().on_report(*report)
            }
            AttestationCommand::RequireForCopy { peer, required } => {
                self.part::<Authorization>().require_for_copy(peer, required)
            }
            AttestationCommand::Log(verdict) => {
                self.part::<Authorization>().audit_evidence(verdict)
            }
            AttestationCommand::Require(services) => self.part::<Authorization>().require(services),
        }
        Ok(Answer::Done { changed: true })
    }
}
