//! Tests that a member's name passes to its twin when it vanishes without closing a connection.

use std::time::Instant;

use anyhow::{Context, Result};
use homing_nat_lab::nat::Nat::PortRestricted;
use homing_nat_lab::topology::Place::{Behind, Public};

use crate::harness::{Notes, Scenario};
use crate::members::{Caller, EXPOSE_WEB, invite, serve, wait};
use crate::world::{World, ms};

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "a_name_passes_to_the_twin_while_the_holders_cable_is_cut",
    needs_binary: true,
    run: cut_cable,
}];

fn cut_cable(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let admin = world.running(Public, "admin")?;
    admin.agent.json(&["fleet", "create", "lab"])?;
    let token = invite(&admin.agent, "db")?;
    let caller = Caller::start(world.machine(Behind(PortRestricted), "caller")?, &token)?;
    let mut client = caller.client();
    let mut until_answered_by = |server: &str| -> Result<String> {
        let began = Instant::now();
        let answered = wait(&format!("the {server} has the name"), || {
            client
                .get("/@db.lab/web/work")
                .and_then(|by| if by == server { Ok(()) } else { Err(by) })
        });
        answered.with_context(|| caller.agent().log_tail())?;
        Ok(ms(began.elapsed()))
    };

    let mut members = Vec::new();
    for name in ["twin", "holder"] {
        let mut machine = world.machine(Behind(PortRestricted), "db")?;
        let server = serve(&machine, name)?;
        machine.agent.start(&[], &["--join", &token, EXPOSE_WEB[0], EXPOSE_WEB[1]])?;
        until_answered_by(name)?;
        members.push((server, machine));
    }

    let holder = &members[1].1.host;
    holder.cable(false)?;
    let passed = until_answered_by("twin")?;
    holder.cable(true)?;
    let returned = until_answered_by("holder")?;
    notes.add(format!("passed on after {passed}, returned after {returned}"));
    Ok(())
}
