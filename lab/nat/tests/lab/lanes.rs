//! Tests that a stream on a TCP lane survives what a stream on QUIC survives.
//!
//! With `HOMING_TEST_STEP_MIB=256`, that much is sent each way after each event, at full speed.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Lines};
use homing_nat_lab::nat::Nat::{PortRestricted, UdpBlocked};
use homing_nat_lab::topology::Place::{Behind, Public};
use homing_testing::{WAIT_LIMIT, exec};

use crate::harness::{Notes, Scenario};
use crate::members::sockets;
use crate::workload::Workload;
use crate::world::{Machine, World, metric, path_kind, until, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "lanes_lose_and_repeat_no_byte", needs_binary: true, run: events },
    Scenario { name: "lanes_bypass_the_relay_without_udp", needs_binary: true, run: without_udp },
    Scenario { name: "lanes_are_emptied_by_a_drain", needs_binary: true, run: drain },
    Scenario { name: "lanes_reset_both_ends_after_a_crash", needs_binary: true, run: crash },
    Scenario { name: "lanes_end_when_the_relay_sees_a_kill", needs_binary: true, run: kill },
];

const BLOCK_BYTES: usize = 64 << 10;

/// A connection through `forward` that carries numbered blocks both ways.
struct Transfer {
    stop: Arc<AtomicBool>,
    arrived: [Arc<AtomicU64>; 2],
    /// The number of blocks that each writer and each reader got to.
    ends: [[JoinHandle<io::Result<u64>>; 2]; 2],
    _forward: Lines,
}

fn step_mib() -> Option<u64> {
    std::env::var("HOMING_TEST_STEP_MIB").ok().map(|mib| mib.parse().unwrap())
}

fn block(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(BLOCK_BYTES / 8)
}

fn write(mut socket: TcpStream, stop: &AtomicBool) -> io::Result<u64> {
    let (mut count, pause) = (0, Duration::from_millis(if step_mib().is_some() { 0 } else { 8 }));
    while !stop.load(Relaxed) {
        socket.write_all(&block(count))?;
        count += 1;
        thread::sleep(pause);
    }
    socket.shutdown(Shutdown::Write).map(|()| count)
}

fn read(socket: &TcpStream, count: &AtomicU64) -> io::Result<u64> {
    socket.set_read_timeout(Some(WAIT_LIMIT))?;
    loop {
        let (mut bytes, number) = (Vec::with_capacity(BLOCK_BYTES), count.load(Relaxed));
        socket.take(BLOCK_BYTES as u64).read_to_end(&mut bytes)?;
        assert!(block(number).starts_with(&bytes), "block {number} has changed");
        if bytes.len() < BLOCK_BYTES {
            return Ok(number);
        }
        count.fetch_add(1, Relaxed);
    }
}

pub(crate) fn expose(host: &Machine) -> Result<TcpListener> {
    let listener = sockets(host)?.listen((Ipv4Addr::LOCALHOST, 9000).into())?;
    host.agent.json(&["expose", "9000", "--name", "bulk", "--tcp"])?;
    Ok(listener)
}

pub(crate) fn connect(
    from: &Machine,
    listener: &TcpListener,
) -> Result<(TcpStream, TcpStream, Lines)> {
    let forward = from.agent.command(&["forward", "0", "agent-b:bulk", "-o", "name"]);
    let forward = Lines::start(forward)?;
    let (_, place) = forward.next(WAIT_LIMIT).context("`forward` printed no address")?;
    let mut client = sockets(from)?.connect(place.parse()?)?;
    client.write_all(b"!")?;
    // The daemon's health checks connect too, and send nothing.
    let mut callers = listener.incoming().map_while(Result::ok);
    let server = callers.find(|mut caller| caller.read_exact(&mut [0]).is_ok()).unwrap();
    Ok((client, server, forward))
}

impl Transfer {
    fn start(from: &Machine, listener: &TcpListener) -> Result<Self> {
        let (client, server, forward) = connect(from, listener)?;
        let (stop, arrived): (Arc<AtomicBool>, [Arc<AtomicU64>; 2]) = Default::default();
        let ends = [(client, &arrived[0]), (server, &arrived[1])].map(|(socket, count)| {
            let (copy, stop, count) = (socket.try_clone().unwrap(), stop.clone(), count.clone());
            [
                thread::spawn(move || write(copy, &stop)),
                thread::spawn(move || read(&socket, &count)),
            ]
        });
        Ok(Self { stop, arrived, ends, _forward: forward })
    }

    fn goes_on(&self, when: &str) -> Result<()> {
        let more = (step_mib().unwrap_or(2) << 20) / BLOCK_BYTES as u64;
        let goals = self.arrived.each_ref().map(|count| (count, count.load(Relaxed) + more));
        let is_there = || Ok(goals.iter().all(|(count, goal)| count.load(Relaxed) >= *goal));
        until(&format!("bytes arrive {when}"), is_there).map(drop)
    }

    fn outcome(self) -> [[io::Result<u64>; 2]; 2] {
        self.ends.map(|end| end.map(|thread| thread.join().unwrap()))
    }

    fn ends_with_resets(self) -> Result<()> {
        for end in self.outcome() {
            // The kernel reports a reset once, to the reader or to the writer.
            let mut errors = end.iter().filter_map(|result| result.as_ref().err());
            ensure!(
                errors.any(|e| e.kind() == io::ErrorKind::ConnectionReset),
                "no reset: {end:?}"
            );
        }
        Ok(())
    }

    fn finish(self, notes: &mut Notes) -> Result<()> {
        self.stop.store(true, Relaxed);
        let [[sent, returned], [answered, received]] = self.outcome();
        let (written, read) = ([sent?, answered?], [received?, returned?]);
        ensure!(written == read, "{written:?} blocks were written and {read:?} were read");
        notes.add(format!("{:?} MiB arrived", read.map(|n| (n * BLOCK_BYTES as u64) >> 20)));
        Ok(())
    }
}

/// Runs `action`, and waits until a counter of lanes has risen.
fn raising<T>(agent: &Agent, counter: &str, action: impl FnOnce() -> Result<T>) -> Result<T> {
    let count = || metric(agent, &format!("tcp_lanes_{counter}_total"));
    let (before, result) = (count()?, action()?);
    until(&format!("a lane has {counter}"), || Ok(count()? > before))?;
    Ok(result)
}

fn events(notes: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let (mut a, b) = world.pair(Behind(PortRestricted), Public)?;
    until_direct(&a.agent, "agent-b")?;
    let listener = expose(&b)?;
    let transfer = raising(&a.agent, "opened", || Transfer::start(&a, &listener))?;
    transfer.goes_on("on a lane")?;
    let work = Workload::start(&a, &b)?;
    raising(&a.agent, "opened", || a.host.readdress())?;
    transfer.goes_on("after the address has changed")?;
    world.relays[0].kill();
    transfer.goes_on("after the relay's death")?;
    let firewall = "table ip cut {\n chain input { type filter hook input priority 0; \
        iif != lo meta l4proto tcp drop; }\n}\n";
    raising(&a.agent, "failed", || b.host.namespace().nft(firewall))?;
    transfer.goes_on("while TCP is dropped")?;
    work.finish(notes)?;
    transfer.finish(notes)
}

fn crash(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.pair(Behind(UdpBlocked), Public)?;
    let listener = expose(&b)?;
    let transfer = raising(&a.agent, "opened", || Transfer::start(&a, &listener))?;
    transfer.goes_on("on a lane")?;
    b.agent.kill()?;
    b.agent.spawn(&world.all_relays(), &[])?;
    transfer.ends_with_resets()
}

/// No successor appears, yet the stream does not wait as it would in an outage.
fn kill(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.pair(Public, Behind(PortRestricted))?;
    let listener = expose(&b)?;
    let transfer = Transfer::start(&a, &listener)?;
    transfer.goes_on("before the kill")?;
    b.agent.kill()?;
    transfer.ends_with_resets()
}

/// The host cannot be dialled, so it has to dial the opener.
fn without_udp(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Public, Behind(UdpBlocked))?;
    let (listener, namespace) = (expose(&b)?, a.host.namespace());
    let transfer = raising(&a.agent, "opened", || Transfer::start(&a, &listener))?;
    transfer.goes_on("on a lane")?;
    ensure!(path_kind(&a.agent, "agent-b")? != "direct", "UDP is not blocked");
    transfer.finish(notes)?;
    until("the lane ends with its stream", || Ok(metric(&a.agent, "tcp_lanes")? == 0))?;
    let mut listeners = namespace.command("ss");
    listeners.args(["-Hltn", "not", "src", "127.0.0.1"]);
    let open = exec::must(listeners, "")?;
    ensure!(open.trim().is_empty(), "a port is still open: {open}");
    Ok(())
}

/// The host stops while the end of its answer waits in a lane for a reader that has paused.
fn drain(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.pair(Behind(UdpBlocked), Public)?;
    let mut narrow = a.host.namespace().command("tee");
    narrow.arg("/proc/sys/net/ipv4/tcp_wmem");
    exec::must(narrow, "4096 65536 65536")?;
    let (mut client, mut server, _forward) = connect(&a, &expose(&b)?)?;
    until("the stream has a lane", || {
        server.write_all(&block(0))?;
        client.read_exact(&mut block(0))?;
        Ok(metric(&b.agent, "tcp_lanes_opened_total")? > 0)
    })?;
    (0..48).try_for_each(|number| server.write_all(&block(number)))?;
    server.shutdown(Shutdown::Write)?;
    b.agent.terminate()?;
    thread::sleep(Duration::from_secs(5));
    ensure!(read(&client, &AtomicU64::new(0))? == 48, "the answer is incomplete");
    drop(client);
    b.agent.wait_exit()
}
