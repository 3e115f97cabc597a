//! An agent on spot instances: sixty days, eleven reclaims, and five peers that keep calling.
//!
//! Each reclaim has the same steps:
//!
//! 1. The clock moves on by five or six days. The peers pause for that, because a jump ends
//!    memberships that a running daemon would have renewed in time.
//! 2. The peers call. Each also leaves a message unread, and one POST is held at the server.
//! 3. The host is reclaimed, and the next one starts with the key and the same command line.
//! 4. Once every caller has reached the new host, its inbox is read and all calls are judged.
//!
//! The gap after a kill ends for each caller with its first answer from the new host. Outside it, no
//! call may fail. That limits a time, because the gateway gives up on a peer that is silent for 1.8 s.

mod story;
mod traffic;

use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::nat::Nat::{FullCone, PortRestricted, Symmetric};
use homing_nat_lab::topology::Place::{self, Behind, Carrier};
use homing_testing::clock::Clock;
use homing_testing::load::{Call, describe, failures, repeated};

use self::story::{Instance, Story};
use self::traffic::{Inbox, Traffic};
use crate::harness::{Notes, Scenario, Skip};
use crate::members::wait;
use crate::world::ms;

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "timed::sixty_days_on_spot_instances",
    needs_binary: true,
    run: sixty_days,
}];

const DAYS: usize = 60;

/// How a host is taken away.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reclaim {
    /// `homing drain`, and the host disappears when that returns.
    Drain,
    Sigterm,
    Down,
    /// The next host starts first.
    Takeover,
    /// `kill -9`, the only one without notice.
    Kill,
}

/// The reclaims and the networks of the next hosts. The token's join window ends after the fifth.
const RECLAIMS: [(Reclaim, Place); 11] = [
    (Reclaim::Drain, Behind(FullCone)),
    (Reclaim::Kill, Behind(Symmetric)),
    (Reclaim::Sigterm, Behind(PortRestricted)),
    (Reclaim::Kill, Carrier(PortRestricted)),
    (Reclaim::Down, Behind(PortRestricted)),
    (Reclaim::Kill, Behind(FullCone)),
    (Reclaim::Kill, Behind(PortRestricted)),
    (Reclaim::Takeover, Behind(Symmetric)),
    (Reclaim::Drain, Behind(PortRestricted)),
    (Reclaim::Kill, Carrier(PortRestricted)),
    (Reclaim::Sigterm, Behind(FullCone)),
];

fn sixty_days(notes: &mut Notes) -> Result<()> {
    let clock = Clock::new().map_err(|reason| Skip(reason.to_owned()))?;
    let mut story = Story::begin(clock)?;
    let mut inbox = Inbox::default();
    notes.add("day  reclaim   calls  failed  slowest  messages  left unread  shown again");
    for (number, (how, place)) in (1..).zip(RECLAIMS) {
        let day = DAYS * number / RECLAIMS.len();
        let row = reclaim(&mut story, &mut inbox, day, how, place).map_err(|error| {
            story.explain(&format!("reclaim {number} ({how:?}, day {day})"), &error)
        })?;
        notes.add(format!("{day:>3}  {:<8}  {row}", format!("{how:?}")));
    }
    let proof = story.prove_history().map_err(|error| story.explain("the bundle", &error))?;
    notes.add(proof);
    Ok(())
}

/// Plays one reclaim and returns its figures.
fn reclaim(
    story: &mut Story,
    inbox: &mut Inbox,
    day: usize,
    how: Reclaim,
    place: Place,
) -> Result<String> {
    story.move_on_to(day)?;
    let mut next = story.next_instance(place)?;
    let traffic = Traffic::start(&story.peers, day);
    traffic.until_answered_by(story.current().server.name())?;
    story.until_log_is_kept()?;
    inbox.read(story.current().agent())?;
    let unread = traffic::leave_messages(&story.peers, day)?;
    let held_id = format!("day{day}-held");
    let held = traffic::hold(&story.peers[0], &held_id);
    wait("the held POST arrives", || story.current().server.processed().contains(&held_id))?;

    let reclaimed = Instant::now();
    let replaced = replace(story, &mut next, how);
    story.instances.push(next);
    replaced?;
    // The first answers end the gap, and the second show that it stays closed.
    for _ in 0..2 {
        traffic.until_answered_by(story.current().server.name())?;
    }
    let (calls, sends) = traffic.finish();

    let held = held.join().unwrap();
    ensure!(
        held.is_ok() == (how != Reclaim::Kill),
        "the POST that was running ended with {held:?}"
    );
    let is_excused = |call: &Call| {
        how == Reclaim::Kill && is_in_gap(call, &calls, reclaimed, story.current().server.name())
    };
    let mut failed = failures(&calls);
    let failed_count = failed.len();
    failed.retain(|call| !is_excused(call));
    failed.extend(failures(&sends));
    ensure!(failed.is_empty(), "{} calls failed:\n{}", failed.len(), describe(&failed));
    let twice = repeated(story.instances.iter().flat_map(|instance| instance.server.processed()));
    ensure!(twice.is_empty(), "processed twice: {twice:?}");

    let sent: Vec<_> = sends.into_iter().map(|call| call.id).chain(unread.clone()).collect();
    let again = inbox.read_until_it_has(story.current().agent(), &sent)?;
    let slowest = calls.iter().map(|call| call.ended - call.began).max().context("no calls")?;
    let (calls, slowest, sent, unread) = (calls.len(), ms(slowest), sent.len(), unread.len());
    Ok(format!("{calls:>5}  {failed_count:>6}  {slowest:>7}  {sent:>8}  {unread:>11}  {again:>11}"))
}

/// Ends the current instance and starts `next`. After a notice, the held POST may finish as soon as
/// the notice has taken effect.
fn replace(story: &mut Story, next: &mut Instance, how: Reclaim) -> Result<()> {
    match how {
        Reclaim::Drain => stop_with(story, "drain")?,
        Reclaim::Down => {
            stop_with(story, "down")?;
            story.current_mut().machine.agent.wait_exit()?;
        }
        Reclaim::Sigterm => {
            story.current().agent().terminate()?;
            story.release_once_draining()?;
            story.current_mut().machine.agent.wait_exit()?;
        }
        Reclaim::Takeover => {
            next.boot(&story.token)?;
            story.until_all_reach(next)?;
            story.current().server.release();
            story.current().agent().json(&["down"])?;
            story.current_mut().machine.agent.wait_exit()?;
            story.current_mut().server.stop();
            return Ok(());
        }
        Reclaim::Kill => {}
    }
    let old = story.current_mut();
    if matches!(how, Reclaim::Drain | Reclaim::Kill) {
        old.machine.agent.kill()?;
    }
    old.server.stop();
    next.boot(&story.token)
}

/// Runs a command that waits for the held POST.
fn stop_with(story: &Story, command: &str) -> Result<()> {
    let agent = story.current().agent();
    thread::scope(|scope| {
        let stopping = scope.spawn(move || agent.json(&[command]));
        let released = story.release_once_draining();
        stopping.join().unwrap().and(released)
    })
}

/// Returns whether a call ended after the kill, and before its caller had reached the next server.
fn is_in_gap(call: &Call, all: &[Call], killed: Instant, next: &str) -> bool {
    let mut earlier =
        all.iter().filter(|other| other.caller == call.caller && other.began < call.began);
    call.ended > killed && !earlier.any(|other| other.server() == Some(next))
}
