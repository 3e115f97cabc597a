//! Tests how the path router has a service's URLs lead back to it.

use homing_gateway::Settings;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::support::{World, head};

#[tokio::test]
async fn only_a_request_that_may_be_for_a_card_states_the_base() {
    let long = "0".repeat(1_000);
    for (method, fields, body, states_base) in [
        ("GET", "", "", true),
        ("POST", "", "{}", true),
        ("POST", "", long.as_str(), false),
        ("POST", "mcp-protocol-version: 2025-06-18\r\n", "{}", false),
        ("DELETE", "", "", false),
    ] {
        let world = World::new(Settings::default()).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        world.mesh.place("agent-b", "web", listener.local_addr().unwrap());
        let gateway = world.gateway;
        let length = body.len();
        let request = format!(
            "{method} /@agent-b/web/ HTTP/1.1\r\nHost: {gateway}\r\nConnection: close\r\n\
             {fields}Content-Length: {length}\r\n\r\n{body}"
        );

        let (response, had_base) = tokio::join!(world.raw(&request), refuse(listener, length));

        assert_eq!(had_base, states_base, "{method} {fields} {length}");
        let wanted = format!(r#"resource_metadata="http://{gateway}/@agent-b/web/meta""#);
        assert!(response.contains(&wanted), "{response}");
    }
}

/// Refuses one request with a URL as a host writes it, and returns whether it stated the base.
async fn refuse(listener: TcpListener, length: usize) -> bool {
    let (mut stream, _) = listener.accept().await.unwrap();
    let head = head(&mut stream).await.to_lowercase();
    stream.read_exact(&mut vec![0; length]).await.unwrap();

    let field = |name| head.lines().find_map(|line| line.strip_prefix(name));
    let stated = field("homing-base: ");
    let base = stated.map_or_else(|| format!("http://{}", field("host: ").unwrap()), str::to_owned);
    let response = format!(
        "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\
         WWW-Authenticate: Bearer resource_metadata=\"{base}/meta\"\r\n\r\n"
    );
    stream.write_all(response.as_bytes()).await.unwrap();
    stated.is_some()
}
