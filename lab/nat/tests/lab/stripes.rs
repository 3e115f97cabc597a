//! Tests that a fast stream on a long path is striped, and still ends as any stream does.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use homing_nat_lab::impair::{Effect, Impairments, Packets};
use homing_nat_lab::topology::Place::Public;
use homing_testing::WAIT_LIMIT;

use crate::harness::{Notes, Scenario};
use crate::lanes::{connect, expose};
use crate::world::{World, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "stripes_carry_a_stream_on_a_long_path",
    needs_binary: true,
    run: long_path,
}];

/// Long enough for a slow machine to fill a window.
const DELAY: Duration = Duration::from_millis(200);

fn long_path(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (mut a, b) = world.pair(Public, Public)?;
    a.agent.json(&["config", "set", "log.level", "debug"])?;
    a.agent.json(&["config", "set", "transport.tcp", "false"])?;
    a.agent.kill()?;
    let mut impairments = Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"));
    let [here, there, relay] = &[&a.host, &b.host, &world.relay_hosts[0]].map(|host| host.site());
    let routes = [[here, there], [there, here], [here, relay], [there, relay]];
    impairments.add(&routes, Packets::All, Effect::Delay(DELAY))?;
    a.agent.start(&world.all_relays(), &[])?;
    until_direct(&a.agent, "agent-b")?;
    let listener = expose(&b)?;
    let data: Vec<u8> = (0..1_500_001_u64).flat_map(u64::to_be_bytes).collect();

    let (client, server, _forward) = connect(&a, &listener)?;
    pass(&client, &server, &data)?;
    pass(&server, &client, &data)?;

    // Here the reader asks for the stripes, and has ended its own direction by then.
    let (client, server, _forward) = connect(&a, &listener)?;
    pass(&client, &server, b"request")?;
    pass(&server, &client, &data)?;

    let (client, mut server, _forward) = connect(&a, &listener)?;
    server.set_write_timeout(Some(WAIT_LIMIT))?;
    let writer = thread::spawn(move || io::copy(&mut io::repeat(0).take(1 << 30), &mut server));
    io::copy(&mut client.take(data.len() as u64), &mut io::sink())?;
    let ended = writer.join().unwrap().map_err(|error| error.kind());
    let is_reset = matches!(ended, Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe));
    ensure!(is_reset, "the reader left, and its writer saw {ended:?}");

    let striped = a.agent.last_log_lines(usize::MAX).matches("over stripes").count();
    ensure!(striped >= 3, "{striped} of 3 streams were striped");
    Ok(())
}

/// Sends `data` and its end, and checks that both arrive.
fn pass(mut from: &TcpStream, mut to: &TcpStream, data: &[u8]) -> Result<()> {
    from.set_write_timeout(Some(WAIT_LIMIT))?;
    to.set_read_timeout(Some(WAIT_LIMIT))?;
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(move || from.write_all(data).and_then(|()| from.shutdown(Shutdown::Write)));
        to.read_to_end(&mut received)
    })?;
    ensure!(received == data, "the {} bytes that arrived differ", received.len());
    Ok(())
}
