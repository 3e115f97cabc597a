//! The gateway's choice among the members with a tag, as they come, drain and die.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use homing_testing::{WAIT_LIMIT, until};

use super::{Fleet, invite, member, text};
use crate::support::Home;

/// Returns the whole response of the service `web` to a `GET`.
fn get(gateway: &str, tag: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(gateway).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    write!(stream, "GET /@tag:{tag}/web/{path} HTTP/1.0\r\nHost: {gateway}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn until_response(gateway: &str, wanted: &str) {
    until(wanted, || match get(gateway, "worker", "") {
        response if response.contains(wanted) => Ok(()),
        response => Err(response),
    });
}

fn expose_site(home: &Home) {
    std::fs::create_dir(home.path("site")).unwrap();
    std::fs::write(home.path("site/index.html"), "page").unwrap();
    home.json(&["expose", &home.path("site").display().to_string(), "--name", "web"]);
}

/// Exposes a server that answers every request but the one for `?hold`, of which it tells.
fn expose_holder(home: &Home) -> mpsc::Receiver<TcpStream> {
    let (listener, (tell, told)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if head.contains("?hold") {
                tell.send(stream).unwrap();
            } else {
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
            }
        }
    });
    home.json(&["expose", &url, "--name", "web"]);
    told
}

#[test]
fn requests_to_a_tag_outlive_a_member_that_dies_and_errors_say_what_was_found() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let gateway = text(&admin.json(&["info"])["gateway"]["listen"]);
    let mut one = member("one", &token);
    until_response(&gateway, "no running member with tag:worker offers web");
    let unknown = get(&gateway, "nobody", "");
    assert!(unknown.contains("no other member has tag:nobody"), "{unknown}");

    let held = expose_holder(&one);
    until_response(&gateway, "homing-replica: one");
    // The request is in flight before there is another member to choose.
    let address = gateway.clone();
    let in_flight = std::thread::spawn(move || get(&address, "worker", "?hold"));
    let _stream = held.recv_timeout(WAIT_LIMIT).unwrap();
    let mut two = member("two", &token);
    expose_site(&two);
    until_response(&gateway, "homing-replica: two");

    one.kill();
    let response = in_flight.join().unwrap();
    assert!(response.contains("homing-replica: two") && response.ends_with("page"), "{response}");
    two.kill();
    until_response(&gateway, "found 2 offline");
}
