//! Streams and calls of a machine that has slept.

use std::thread::sleep;
use std::time::Duration;

use homing_testing::clock::Clock;
use homing_testing::skip;
use nix::sys::signal::Signal;

use crate::flow::stream_failures::{echo, echo_client, expose_echo, signal};
use crate::support::{Home, agent, establish_trust, relay};

#[test]
fn time_asleep_counts_towards_the_outage_that_a_stream_survives() {
    let mut clock = match Clock::new() {
        Ok(clock) => clock,
        Err(reason) => return skip("time_asleep_counts", reason),
    };
    let (_relay, url) = relay();
    let mut laptop = Home::new();
    laptop.variables = clock.variables();
    laptop.start(&["--hostname", "agent-a", "--listen", "127.0.0.1:0", "--relay", &url]);
    let host = agent("agent-b", &url);
    establish_trust(&laptop, &host, "agent-b");
    expose_echo(&host);
    let mut client = echo_client(&laptop);
    clock.suspend_for(Duration::from_secs(20));
    echo(&mut client);
    echo_client(&laptop);

    signal(&host, Signal::SIGSTOP);
    // Its last acknowledgements arrive meanwhile.
    sleep(Duration::from_secs(1));
    clock.suspend_for(Duration::from_secs(130));
    // This wait is shorter than QUIC's own timeout.
    let code = client.exit_code();
    signal(&host, Signal::SIGCONT);
    assert_eq!(code, Some(7));
    echo_client(&laptop);
}

#[test]
fn an_idle_agent_discards_no_packet() {
    let (_relay, url) = relay();
    let mut home = Home::new();
    home.variables.push(("HOMING_LOG_LEVEL", "info,noq_proto=debug".into()));
    home.start(&["--listen", "127.0.0.1:0", "--relay", &url]);
    // Address discovery has a keep-alive every 25 s.
    sleep(Duration::from_secs(40));
    let log = home.last_log_lines(10_000);
    assert!(log.contains("noq_proto") && !log.contains("failed to authenticate"), "{log}");
}
