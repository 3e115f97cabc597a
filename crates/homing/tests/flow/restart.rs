//! The check before a restart, the return to the previous settings, and `config validate`.

use std::net::{TcpListener, UdpSocket};

use super::proxies::in_shell;
use crate::support::Home;

/// Lists settings that are well-formed but do not start, or do not take effect, with a part of the
/// error. The sockets keep their ports taken.
fn bad_settings() -> (Vec<(String, &'static str)>, TcpListener, UdpSocket) {
    let (tcp, udp) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let (tcp_port, udp_port) = (tcp.local_addr().unwrap(), udp.local_addr().unwrap());
    let relay = "relay.enabled = true\nrelay.quic_port = 0\nrelay.listen = '127.0.0.1:0'";
    let services: Vec<_> = (1..=17).map(|port| port.to_string()).collect();
    let owner = "ab".repeat(32);
    let cases = vec![
        (format!("listen = '{udp_port}'"), "in use"),
        ("listen = '192.0.2.1:0'".into(), "cannot be bound"),
        ("identity = 'elsewhere.json'".into(), "elsewhere.json"),
        ("log.level = 'verbose'".into(), "log.level"),
        (format!("registry.enabled = true\nregistry.listen = '{tcp_port}'"), "cannot listen"),
        (format!("gateway.listen = '{tcp_port}'"), "gateway.listen"),
        (format!("metrics.listen = '{tcp_port}'"), "metrics.listen"),
        (format!("{relay}\nrelay.cert = '/none.pem'\nrelay.key = '/none.pem'"), "none.pem"),
        (format!("{relay}\nrelay.hostname = 'relay.test:443'"), "without a port"),
        (format!("{relay}\nrelay.allow = ['{owner}']"), "open to everyone"),
        (format!("dht.mode = 'auto'\ndht.decide = true\ndht.network_key = '{owner}'"), "not this"),
        (format!("services = {services:?}"), "at most 16"),
        ("references.keep = ['nothing']".into(), "AGENT/NAME"),
        ("attest.amd_url = 'kds.test'".into(), "attest.amd_url"),
        ("attest.tpm_authorities = ['none.pem']".into(), "none.pem"),
        ("audit.anchor.kind = 'rfc3161'".into(), "audit.anchor.url"),
    ];
    (cases, tcp, udp)
}

fn configure(home: &Home, settings: &str) {
    let listen = if settings.starts_with("listen") { "" } else { "listen = '127.0.0.1:0'\n" };
    std::fs::write(home.path("config.toml"), format!("{listen}{settings}\n")).unwrap();
}

/// Returns a home with a background daemon, and one with a foreground daemon.
fn daemons(settings: &str) -> [Home; 2] {
    let (background, mut foreground) = (Home::new(), Home::new());
    configure(&background, settings);
    configure(&foreground, settings);
    background.json(&["up"]);
    foreground.start(&[]);
    [background, foreground]
}

#[test]
fn what_cannot_start_is_not_valid_and_stops_no_daemon() {
    let (cases, _tcp, _udp) = bad_settings();
    let (stopped, homes) = (Home::new(), daemons(""));
    let instances = || homes.each_ref().map(|home| home.json(&["info"])["instance"].clone());
    let before = instances();
    for (settings, cause) in cases {
        let restarts = homes.iter().map(|home| (home, &["restart"][..]));
        for (home, args) in restarts.chain([(&stopped, &["config", "validate"][..])]) {
            configure(home, &settings);
            let error = home.failure(args).to_string();
            assert!(error.contains(cause), "{settings}: {error}");
        }
    }
    let [home, _] = &homes;
    configure(home, "");
    let relay = ["restart", "--relay", "https://127.0.0.1:9/"];
    for variable in
        [("SSL_CERT_FILE", "/none.pem"), ("HTTPS_PROXY", "http://"), ("HOMING_JOIN", "x")]
    {
        let refused = in_shell(home, &[variable], &relay);
        assert!(refused.code != 0 && refused.stderr.contains(variable.0), "{refused:?}");
    }
    let database = rusqlite::Connection::open(home.path("homing.db")).unwrap();
    database.pragma_update(None, "user_version", 99).unwrap();
    assert_eq!(home.failure(&["restart"])["code"], "version_incompatible");
    assert_eq!(instances(), before);
    assert!(!stopped.path("identity.json").exists());
}

#[test]
fn a_daemons_own_ports_are_no_obstacle_and_a_late_failure_brings_its_settings_back() {
    for home in daemons("name = 'old'") {
        let gateway = homing_testing::ReservedPort::any();
        configure(&home, &format!("name = 'old'\ngateway.listen = '{}'", gateway.address()));
        home.json(&["restart"]);
        home.json(&["config", "validate"]);

        // Only a real start notices that this registry has lost its other tables.
        let registry = rusqlite::Connection::open(home.path("registry.db")).unwrap();
        registry.execute_batch("CREATE TABLE entities (x); PRAGMA user_version = 1").unwrap();
        configure(&home, "name = 'new'\nregistry.enabled = true\nregistry.listen = '127.0.0.1:0'");
        let error = home.failure(&["restart", "--set", "dht.k=7"]).to_string();
        assert!(error.contains("damaged") && error.contains("previous settings"), "{error}");
        let info = home.json(&["info"]);
        assert!(info["name"] == "old" && info["serving_registry"].is_null(), "{info}");
        assert_eq!(info["gateway"]["listen"], gateway.address().to_string());
        assert_eq!(home.json(&["config", "get", "dht.k"])["origin"], "default");

        configure(&home, "name = 'new'");
        assert_eq!(home.json(&["restart"])["info"]["name"], "new");
    }
}

#[test]
fn restarts_at_the_same_time_take_turns() {
    for home in daemons("") {
        let commands = [(); 3].map(|()| home.command(&["restart"]));
        let restarts = commands.map(|mut it| std::thread::spawn(move || it.output().unwrap()));
        for restart in restarts {
            let output = restart.join().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        home.json(&["info"]);
    }
}
