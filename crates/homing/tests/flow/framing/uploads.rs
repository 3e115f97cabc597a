//! A client that closes during an upload, while its socket still holds megabytes.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use homing_testing::{WAIT_LIMIT, until};

use super::World;
use super::wire::{self, Message, Socket};

/// More than a daemon reads before it looks for a close.
const BLOCK_BYTES: usize = 256 << 10;

#[test]
fn the_rest_of_a_cancelled_upload_is_not_sent() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let world = World::exposing(&server.local_addr().unwrap().to_string());
    let length = "Content-Length: 1000000000\r\n\r\n";
    for (number, route) in world.mesh_routes().iter().enumerate() {
        let path = format!("/{number}");
        cancel(&world, &server, route.send(&format!("PUT {path} HTTP/1.1\r\n{length}")), &path);
    }

    let host = "web.agent-b.agent.internal:80";
    let mut tunnel = wire::connect(&world.routes[1].address);
    wire::write(&mut tunnel, &format!("CONNECT {host} HTTP/1.1\r\nHost: {host}\r\n\r\n")).unwrap();
    assert_eq!(Message::read_head(&mut tunnel).unwrap().status(), "200");
    wire::write(&mut tunnel, &format!("PUT /tunnel HTTP/1.1\r\nHost: {host}\r\n{length}")).unwrap();
    cancel(&world, &server, tunnel, "/tunnel");
}

/// Uploads until every buffer is full, closes, and compares what was written with what was sent.
fn cancel(world: &World, server: &TcpListener, client: Socket, path: &str) {
    let mut client = client.into_inner();
    let mut block = vec![0; BLOCK_BYTES];
    client.write_all(&block).unwrap();
    // The host also connects to see whether the server is up.
    let mut connections = server.incoming().map(Result::unwrap);
    let upload = connections.find_map(|mut socket| {
        socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        socket.read_exact(&mut block).is_ok().then_some(socket)
    });
    client.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let mut written = BLOCK_BYTES;
    while let Ok(count) = client.write(&block) {
        written += count;
    }
    drop(client);
    io::copy(&mut upload.unwrap(), &mut io::sink()).ok();
    let sent = until("the upload is recorded", || {
        let list = world.homes[0].json(&["calls", "--service", "web"]);
        list["calls"].as_array()?.iter().find(|call| call["path"] == path)?["sent_bytes"].as_u64()
    });
    assert!(sent as usize + BLOCK_BYTES < written, "{path}: {sent} of {written} bytes were sent");
}
