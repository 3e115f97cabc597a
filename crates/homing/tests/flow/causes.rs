//! The causes that `status`, `doctor` and errors give are true, and end when the fault does.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use homing_testing::{WAIT_LIMIT, until};
use serde_json::Value;

use crate::support::{Home, agent, establish_trust, relay, relay_in};

fn has_condition(info: &Value, code: &str) -> bool {
    info["health"].as_array().unwrap().iter().any(|item| item["code"] == code)
}

#[test]
fn a_front_that_refuses_websockets_is_named_until_it_fails_in_another_way() {
    let front = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", front.local_addr().unwrap());
    let ping_status = Arc::new(AtomicU16::new(200));
    let status = ping_status.clone();
    std::thread::spawn(move || {
        for client in front.incoming().flatten() {
            let status = status.clone();
            std::thread::spawn(move || {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                for request in lines.filter(|line| line.starts_with("GET ")) {
                    let code = if request.contains("/ping") {
                        status.load(Ordering::Relaxed)
                    } else {
                        400
                    };
                    let _ = write!(&client, "HTTP/1.1 {code} x\r\ncontent-length: 0\r\n\r\n");
                }
            });
        }
    });
    let home = Home::new();
    home.json(&["up", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert_eq!(home.run(&["doctor"]).code, 1, "even before the cause is known");
    for (status, cause) in [(200, "WebSocket upgrade is refused with HTTP 400"), (503, "HTTP 503")]
    {
        ping_status.store(status, Ordering::Relaxed);
        for command in ["doctor", "netcheck"] {
            until(&format!("{command} says {cause}"), || {
                home.run(&[command]).stdout.contains(cause)
            });
        }
    }
}

/// Starts a mock, which gets each request's first line after its head. Returns its URL.
pub(crate) fn http_mock(answer: impl Fn(&str, &TcpStream) + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let answer = answer.clone();
            std::thread::spawn(move || {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                answer(head.first().map_or("", String::as_str), &client);
            });
        }
    });
    url
}

/// Starts an agent whose relay is an [`http_mock`].
fn agent_at_mock(answer: impl Fn(&str, &TcpStream) + Clone + Send + 'static) -> Home {
    let mut home = Home::new();
    home.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--relay", &http_mock(answer)]);
    home
}

/// Waits until a command prints all of `words`, and returns what it has printed.
fn says(home: &Home, args: &[&str], words: &[&str]) -> String {
    until(&format!("{args:?} says {words:?}"), || {
        let done = home.run(args);
        let text = format!("{}{}", done.stdout, done.stderr);
        if words.iter().all(|word| text.contains(word)) { Ok(text) } else { Err(text) }
    })
}

#[test]
fn a_portal_and_a_newer_protocol_are_named_by_their_answers() {
    for (head, words) in [
        ("302 x\r\nlocation: http://hotel.test/?s=1", ["to hotel.test (HTTP 302", "sign in"]),
        ("200 x", ["HTTP 200", "sign in"]),
        ("511 x", ["HTTP 511", "sign in"]),
        ("426 x\r\nsec-websocket-protocol: iroh-relay-v9", ["iroh-relay-v9", "newer Homing"]),
    ] {
        let home = agent_at_mock(move |_, mut client| {
            let _ = write!(client, "HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n");
        });
        says(&home, &["doctor"], &words);
    }
}

#[test]
fn a_certificate_for_another_name_is_never_a_reason_to_trust_it() {
    let made = rcgen::generate_simple_self_signed(["hotel.test".to_owned()]).unwrap();
    let mut portal = Home::new();
    let file = portal.path("portal.pem");
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    for variable in ["HOMING_RELAY_CERT", "HOMING_RELAY_KEY"] {
        portal.variables.push((variable, file.clone().into()));
    }
    let (_portal, url) = relay_in(portal);
    for url in [format!("{url}&sha256={}", "0".repeat(64)), url] {
        let mut home = Home::new();
        home.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--relay", &url]);
        let text = says(&home, &["doctor"], &["is for hotel.test", "sign in"]);
        assert!(!text.contains("SSL_CERT_FILE") && !text.contains("without the pin"), "{text}");
    }
}

#[test]
fn a_relay_that_pings_without_reading_is_disconnected() {
    /// Far more than the sockets' buffers hold, in thousands.
    const PINGS: usize = 500;
    const UPGRADE: &[u8] = b"HTTP/1.1 101 x\r\nsec-websocket-protocol: iroh-relay-v2\r\n\r\n";
    const CONFIRMATION: &[u8] = &[0x82, 1, 2];
    for start in [UPGRADE.to_vec(), [UPGRADE, CONFIRMATION].concat()] {
        let (outcomes, outcome) = std::sync::mpsc::channel();
        let _home = agent_at_mock(move |request, mut client| {
            if request.contains("/relay") && client.write_all(&start).is_ok() {
                let pings = [&[0x89_u8, 125][..], &[0; 125]].concat().repeat(1_000);
                let _ = outcomes.send((0..PINGS).any(|_| client.write_all(&pings).is_err()));
            }
        });
        assert!(outcome.recv_timeout(WAIT_LIMIT).unwrap(), "every ping was answered in memory");
    }
}

#[test]
fn every_kind_of_damage_to_a_database_is_called_damage() {
    fn write(file: &Path, bytes: &[u8], offset: u64) {
        std::fs::File::options()
            .write(true)
            .open(file)
            .unwrap()
            .write_all_at(bytes, offset)
            .unwrap();
    }
    fn truncate(file: &Path, bytes: u64) {
        std::fs::File::options().write(true).open(file).unwrap().set_len(bytes).unwrap();
    }
    let kinds: [fn(&Path); 7] = [
        |file| truncate(file, 40),
        |file| truncate(file, 9_000),
        |file| write(file, &[0; 40_000], 4_096),
        |file| write(file, &[9; 2], 18),
        |file| write(file, &[0x7f; 4], 60),
        |file| {
            std::fs::remove_file(file).unwrap();
            rusqlite::Connection::open(file).unwrap().execute_batch("CREATE TABLE x (y)").unwrap();
        },
        |file| std::fs::remove_file(file).and_then(|()| std::fs::create_dir(file)).unwrap(),
    ];
    let mut home = Home::new();
    let config = "listen = '127.0.0.1:0'\n[registry]\nenabled = true\nlisten = '127.0.0.1:0'\n";
    std::fs::write(home.path("config.toml"), config).unwrap();
    home.json(&["up"]);
    home.json(&["down"]);
    for name in ["homing.db", "registry.db"] {
        let log = home.path(&format!("{name}-wal")).metadata().map_or(0, |log| log.len());
        assert_eq!(log, 0, "{name} is complete after `down`; a log would hide the damage");
        let file = home.path(name);
        let intact = std::fs::read(&file).unwrap();
        for (kind, damage) in kinds.iter().enumerate() {
            damage(&file);
            let (doctor, error) = (home.run(&["doctor"]), home.failure(&["up"]).to_string());
            assert!(doctor.code == 1 && doctor.stdout.contains("damaged"), "{kind}: {doctor:?}");
            assert!(error.contains("damaged") && error.contains(name), "{kind}: {error}");
            let _ = std::fs::remove_dir(&file);
            std::fs::write(&file, &intact).unwrap();
        }
    }

    std::fs::write(home.path("homing.db-wal"), [7; 5_000]).unwrap();
    assert!(home.run(&["doctor"]).stdout.contains("homing.db-wal is damaged"));
    home.start(&[]);
    assert!(has_condition(&home.json(&["info"]), "store_damaged"));
    std::fs::rename(home.path("registry.db"), home.path("moved")).unwrap();
    assert!(has_condition(&home.json(&["info"]), "database_damaged"));
    std::fs::rename(home.path("moved"), home.path("registry.db")).unwrap();
    std::fs::write(home.path("key-backed-up"), "").unwrap();
    let info = home.json(&["info"]);
    assert!(
        !has_condition(&info, "database_damaged") && !has_condition(&info, "key_not_backed_up")
    );
    write(&home.path("registry.db"), &[0x55; 40_000], 4_096);
    home.until_json(&["info"], |info| has_condition(info, "database_damaged"));
}

#[test]
fn a_strangers_text_stays_text_in_tables_messages_errors_and_json() {
    const HOSTILE: &str = "a\u{202e}b\u{2066}c\u{200b}d";
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), agent("b", &url));
    a.until_ok(&["handshake", "b", "--reason", HOSTILE]);
    b.until_json(&["pending"], |pending| pending.to_string().contains(HOSTILE));
    let mut shown = vec![b.run(&["pending"]).stdout, b.run(&["pending", "--json"]).stdout];
    establish_trust(&a, &b, "b");
    a.json(&["send", "b", &format!("{HOSTILE}\x1b[2J"), "--wait"]);
    shown.extend([b.run(&["recv"]).stdout, b.run(&["config", "get", HOSTILE]).stderr]);
    for text in shown {
        assert!(text.contains(r"a\u202eb\u2066c\u200bd") && !text.contains('\x1b'), "{text}");
    }
}

#[test]
fn agents_without_a_relay_are_told_how_to_find_each_other_again() {
    let (mut a, mut b) = (Home::new(), Home::new());
    b.start(&["--hostname", "b", "--listen", "127.0.0.1:0"]);
    let ticket = b.json(&["info"])["ticket"].as_str().unwrap().to_owned();
    a.start(&["--listen", "127.0.0.1:0", "--peer", &ticket]);
    establish_trust(&a, &b, "b");
    b.kill();
    until("the error offers a way out", || {
        let done = a.run(&["ping", "b", "-c", "1", "--timeout", "1s"]);
        if done.stderr.contains("homing up --peer TICKET") { Ok(()) } else { Err(done) }
    });
}

#[test]
fn netcheck_gives_a_next_step_only_while_no_relay_answers() {
    const STEP: &str = "try: if the relay is yours, run on its host: homing doctor";
    let ((mut relay, url), mut home) = (relay(), Home::new());
    home.start(&["--listen", "127.0.0.1:0", "--relay", &url]);
    home.until_json(&["netcheck"], |check| check["relays"][0]["connected"] == true);
    assert!(!home.run(&["netcheck"]).stdout.contains(STEP));
    relay.kill();
    says(&home, &["netcheck"], &[STEP]);
}

#[test]
fn a_superseded_instance_blames_neither_its_peers_nor_its_relay() {
    let (_relay, url) = relay();
    let (old, peer) = (agent("a", &url), agent("b", &url));
    establish_trust(&old, &peer, "b");
    let mut new = old.with_same_key();
    new.start(&["--hostname", "a", "--listen", "127.0.0.1:0", "--relay", &url, "--takeover"]);
    says(&old, &["status", "b"], &["a newer instance of this agent has taken over"]);
    old.until_json(&["status"], |status| {
        let mut peers = status["peers"].as_array().unwrap().iter();
        peers.any(|peer| peer["relay"].is_string() && peer["rtt_ms"].is_null())
    });
    let status = old.run(&["status"]).stdout;
    assert!(!status.contains("netcheck") && !status.contains("wait online"), "{status}");
}

#[test]
fn a_silent_first_machine_is_named_with_the_port_to_open() {
    let (mut a, b) = (Home::new(), Home::new());
    a.start(&["--hostname", "a", "--listen", "127.0.0.1:0"]);
    a.json(&["fleet", "create", "lab"]);
    let address = a.json(&["netcheck"])["direct"][0].as_str().unwrap().to_owned();
    let rule = format!("firewall, allow inbound UDP port {}", address.rsplit(':').next().unwrap());
    let invited = a.run(&["fleet", "invite"]);
    assert!(invited.stderr.contains(&rule), "{invited:?}");
    says(&a, &["doctor"], &["untested", &rule]);
    let ticket = a.json(&["info"])["ticket"].as_str().unwrap().to_owned();
    a.kill();
    let _firewall = UdpSocket::bind(&address);

    for command in [
        &["up", "--listen", "127.0.0.1:0", "--join", invited.stdout.trim()][..],
        &["ping", "a", "-c", "1"],
        &["ping", "a.lab", "-c", "1"],
        &["explain", "self", "a", "ping"],
        &["status"],
        &["doctor"],
        &["handshake", &ticket],
        &["ping", "a", "-c", "1"],
    ] {
        let text = says(&b, command, &[&address, &rule]);
        assert!(!text.contains("handshake a"), "{text}");
    }
}

/// Starts an agent that logs its libraries too, and returns it once the log has these words twice:
/// once for each door.
fn agent_with_full_log(relay: &str, words: &str) -> (Home, String) {
    let mut home = Home::new();
    home.variables.push(("HOMING_LOG_LEVEL", "debug,iroh_relay=trace".into()));
    home.json(&["up", "--listen", "127.0.0.1:0", "--relay", relay]);
    home.until_json(&["netcheck"], |check| check["relays"][0]["connected"] == true);
    let read = || std::fs::read_to_string(home.path("daemon.log")).ok();
    let log = until(words, || read().filter(|log| log.matches(words).count() >= 2));
    (home, log)
}

#[test]
fn udp_is_not_called_blocked_on_a_host_with_only_loopback() {
    if !homing_testing::namespace::in_namespace(&["--map-root-user", "--net"]) {
        return;
    }
    let (_relay, url) = relay();
    let (home, _) = agent_with_full_log(&url, "net_report generated");
    let check = home.json(&["netcheck"]);
    assert_ne!(check["network"]["udp_v4"], false, "{check}");
}

#[test]
fn the_log_of_libraries_omits_the_password_of_the_loopback_port() {
    let (_relay, url) = relay();
    let (_home, log) = agent_with_full_log(&url, "connect done");
    let masked = log.matches(":***@127.0.0.1").count();
    assert!(masked > 0 && masked == log.matches("@127.0.0.1").count(), "{log}");
    assert!(log.contains("proxy-authorization") && !log.contains("Basic "), "{log}");
}

#[test]
fn an_agent_without_a_relay_says_so_only_when_asked() {
    let home = Home::new();
    let mentions = |args: &[&str]| {
        let done = home.run(args);
        (done.stdout + &done.stderr).contains("no relay is configured")
    };
    assert!(!mentions(&["up", "--listen", "127.0.0.1:0"]) && !mentions(&["status"]));
    assert!(mentions(&["info"]) && mentions(&["status", "--json"]));
}
