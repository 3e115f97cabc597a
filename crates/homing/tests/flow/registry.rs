//! Tests `homing find` against a registry.

use std::io::{Read, Write};

use crate::support::Home;

/// Starts a loopback registry and returns its home and URL.
fn registry() -> (Home, String) {
    let mut home = Home::new();
    home.spawn(&["registry", "serve", "--listen", "127.0.0.1:0"]);
    let info = home.until_ok(&["info"]);
    let url = info["serving_registry"]["url"].as_str().unwrap().to_owned();
    (home, url)
}

#[test]
fn registered_agents_are_found_and_startup_errors_are_reported() {
    let (home, url) = registry();
    let agent = Home::new();
    agent.json(&["key", "init"]);
    let record = agent.path("record.cose").display().to_string();
    agent.json(&["record", "new", "--name", "oracle", "--tag", "weather", "--to", &record]);
    let listen = url.trim_start_matches("http://").to_owned();
    assert_eq!(post(&listen, &std::fs::read(&record).unwrap()), "HTTP/1.1 201 Created");

    let found = home.json(&["find", "weather"]);
    assert_eq!(found["schema"], "homing.found/v1");
    assert_eq!(found["hits"][0]["node_id"], agent.node_id());
    let nobody = home.run(&["find", "submarines"]);
    assert_eq!((nobody.code, nobody.stdout.trim()), (0, "no matching agents found"));
    let other = Home::new();
    let refused = other.failure(&["registry", "serve", "--listen", &listen]);
    assert_eq!(refused["code"], "port_in_use");
    let wrong = other.failure(&["registry", "serve", "--database", "mysql://x"]);
    assert_eq!(wrong["code"], "config_invalid");
}

/// Registers a record and returns the status line.
fn post(to: &str, record: &[u8]) -> String {
    let mut stream = std::net::TcpStream::connect(to).unwrap();
    let length = record.len();
    write!(
        stream,
        "POST /v1/entities HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/cose\r\n\
         content-length: {length}\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    stream.write_all(record).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.lines().next().unwrap_or_default().to_owned()
}
