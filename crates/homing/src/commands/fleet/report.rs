//! Says whether a signed change is in force, and who has it.

use homing_api::HOMING;
use homing_api::fleets::FleetChange;
use homing_fleet::{Delivery, Receipt};

use super::Context;
use crate::commands::plan;
use crate::render::words;

/// A change, and what publishing it has brought to light.
pub(super) struct Report<'a> {
    context: &'a Context<'a>,
    change: &'a FleetChange,
    delivery: Delivery,
}

/// Prints a change, and who has it.
pub(super) fn report(context: &Context<'_>, change: &FleetChange, what: &str) {
    let report = Report::new(context, change);
    let names = || change.removed.iter().map(ToString::to_string).collect();
    context.session.out.result(change, names, || report.line(what) + "\n");
    report.print_notes();
}

/// Says if the fleet has not been heard, after a change that works without being published.
pub(super) fn unheard(context: &Context<'_>) {
    let delivery = context.admin.take_delivery();
    for silence in &delivery.silences {
        context.advise(&format!("note: the fleet has not been heard; {silence}"));
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(context: &'a Context<'a>, change: &'a FleetChange) -> Self {
        Self { context, change, delivery: context.admin.take_delivery() }
    }

    /// Returns whether the fleet has the change. Without relays, a daemon may be all there is of it.
    fn is_in_force(&self) -> bool {
        let is_alone = self.change.published && self.delivery.silences.is_empty();
        self.change.confirmed_by > 0 || is_alone
    }

    /// Formats the result. It has a tick only if the change is in force.
    pub(super) fn line(&self, what: &str) -> String {
        let fleet = &self.change.fleet;
        if !self.is_in_force() {
            return format!("signed, not yet published: fleet {fleet}: {what}");
        }
        format!("{} fleet {fleet}: {what}", self.context.session.out.mark(self.change.changed))
    }

    /// Says who has the change, or how it can reach the fleet.
    pub(super) fn print_notes(&self) {
        plan::remark(self.context.session, self.change.plan.as_ref());
        let Delivery { receipts, silences, is_held_back, .. } = &self.delivery;
        let FleetChange { fleet, published, confirmed_by, changed, .. } = self.change;
        let advise = |text: &str| self.context.advise(text);

        if *confirmed_by > 0 {
            if *changed {
                advise(&format!("Received by {}.", recipients(receipts, *confirmed_by)));
                for silence in silences {
                    advise(&format!("note: they pass it on, since it was not sent to {silence}"));
                }
            }
            return;
        }

        for silence in silences {
            advise(&format!("warning: {silence}"));
        }
        if *published || *is_held_back {
            advise("note: no other node has this yet; keep the daemon running until one connects");
        } else {
            advise(&format!(
                "note: members have not received this. Start the daemon, or run: {HOMING} fleet \
                 export {fleet} > {fleet}.ledger; on any running member: homing fleet import \
                 {fleet}.ledger"
            ));
        }
    }
}

fn recipients(receipts: &[Receipt], nodes: u64) -> String {
    if receipts.is_empty() {
        return words::count(nodes, "connected node");
    }
    let describe = |Receipt { relay, synced, connected, .. }: &Receipt| {
        let relay = relay.authority();
        match connected {
            0 => format!("relay {relay}, to which no member is connected"),
            _ => format!("relay {relay} and {synced} of the {connected} connected to it"),
        }
    };
    receipts.iter().map(describe).collect::<Vec<_>>().join("; ")
}
