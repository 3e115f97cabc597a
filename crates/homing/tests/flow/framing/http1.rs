//! HTTP/1 clients and servers.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use super::cases::{self, Case, Expected};
use super::wire::{self, Message, Socket};
use super::{Route, World};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// What both ends have seen of one exchange.
#[derive(Debug, PartialEq)]
struct Seen {
    is_whole: bool,
    response: Message,
    requests: Vec<Message>,
}

impl Seen {
    fn end_to_end(&self) -> Self {
        Self {
            is_whole: self.is_whole,
            response: self.response.clone().end_to_end(),
            requests: self.requests.iter().cloned().map(Message::end_to_end).collect(),
        }
    }
}

/// The response that the server gives next, and the requests that it has read.
#[derive(Default)]
struct Script {
    response: String,
    requests: Vec<Message>,
}

#[test]
fn both_ends_see_through_the_proxies_what_they_see_directly() {
    let script = Arc::<Mutex<Script>>::default();
    let shared = script.clone();
    let server = wire::server(move |socket| {
        let mut request = Message::read_head(socket)?;
        if request.field("expect").is_some() {
            wire::write(socket, "HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        request.read_body(socket)?;
        let mut script = shared.lock().unwrap();
        script.requests.push(request);
        wire::write(socket, &script.response.replacen("\r\n", "\r\nConnection: close\r\n", 1))
    });
    let world = World::exposing(&server);
    let mut wrong = Vec::new();
    for case in cases::all() {
        let direct = exchange(&Route::direct(&server), &case, &script).end_to_end();
        for route in &world.routes {
            let seen = exchange(route, &case, &script);
            let mut messages = seen.requests.iter().chain([&seen.response]);
            let is_right = match case.expected {
                Expected::Same => seen.end_to_end() == direct,
                Expected::Broken => !seen.is_whole,
                Expected::Status(status) => seen.response.status() == status,
                Expected::Without(name) => {
                    seen.response.status() == "200" && messages.all(|m| m.field(name).is_none())
                }
                Expected::Length(length) => seen.response.field("content-length") == Some(length),
            };
            if !is_right {
                let seen = format!("{:?}", seen.end_to_end());
                wrong.push(format!("{}, {}: {seen:.400}", case.name, route.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // Only a client that takes the proxy for the server can ask about the server as a whole.
    final_head(&mut world.forward().send("OPTIONS * HTTP/1.1\r\n\r\n"));
    assert_eq!(script.lock().unwrap().requests[0].line, "OPTIONS * HTTP/1.1");
}

#[test]
fn an_answer_during_an_upload_arrives() {
    let server = wire::server(|socket| {
        Message::read_head(socket)?;
        // Closing with unread input resets the connection.
        wire::write(
            socket,
            "HTTP/1.1 413 Too Big\r\nConnection: close\r\nContent-Length: 2\r\n\r\nno",
        )
    });
    let world = World::exposing(&server);
    let upload = vec![0; 8 << 20];
    for route in &world.routes {
        for expect in ["", "Expect: 100-continue\r\n"] {
            let length = upload.len();
            let mut socket =
                route.send(&format!("POST / HTTP/1.1\r\n{expect}Content-Length: {length}\r\n\r\n"));
            if expect.is_empty() {
                // Many clients read nothing until they have written everything.
                socket.get_mut().write_all(&upload).expect(route.name);
            }
            let mut response = final_head(&mut socket);
            response.read_body(&mut socket).expect(route.name);
            assert_eq!(
                (response.status(), &response.body[..]),
                ("413", &b"no"[..]),
                "{}",
                route.name
            );
        }
    }
}

#[test]
fn only_idempotent_requests_are_repeated_when_a_kept_connection_closes() {
    let posts = Arc::new(Mutex::new(0));
    let counted = posts.clone();
    let read = move |socket: &mut Socket| {
        let mut request = Message::read_head(socket)?;
        request.read_body(socket)?;
        *counted.lock().unwrap() += usize::from(request.line.starts_with("POST"));
        io::Result::Ok(())
    };
    let world = World::exposing(&wire::server(move |socket| {
        read(socket)?;
        wire::write(socket, OK)?;
        read(socket)
    }));
    for route in &world.routes {
        for request in
            ["GET / HTTP/1.1\r\n\r\n", "PUT / HTTP/1.1\r\nContent-Length: 1\r\n\r\na"].repeat(3)
        {
            assert_eq!(final_head(&mut route.send(request)).status(), "200", "{}", route.name);
        }
        final_head(&mut route.send("POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\n"));
        assert_eq!(std::mem::take(&mut *posts.lock().unwrap()), 1, "{}", route.name);
    }
}

fn exchange(route: &Route, case: &Case, script: &Mutex<Script>) -> Seen {
    script.lock().unwrap().response.clone_from(&case.response);
    let mut socket = route.send(&case.request);
    let mut response = final_head(&mut socket);
    let has_body = !case.request.starts_with("HEAD") && !matches!(response.status(), "204" | "304");
    let is_whole =
        !response.line.is_empty() && (!has_body || response.read_body(&mut socket).is_ok());
    Seen { is_whole, response, requests: std::mem::take(&mut script.lock().unwrap().requests) }
}

/// Skips interim responses. The result is empty if the connection ends first.
fn final_head(socket: &mut Socket) -> Message {
    let mut heads = std::iter::from_fn(|| Message::read_head(socket).ok());
    heads.find(|head| !head.status().starts_with('1')).unwrap_or_default()
}
