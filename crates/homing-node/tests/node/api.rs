//! The local API over its real socket.

use homing_api::documents::ExposeRequest;
use homing_api::exposures::Target;
use homing_api::operations::Kind;
use homing_api::streams::ListenRequest;
use homing_api::{ApiError, Code, OPERATIONS};
use homing_testing::{WAIT_LIMIT, until_async};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::node::common::{client, start};

/// Sends a raw request and returns the response's head and body.
async fn raw(socket: &std::path::Path, request: &str) -> String {
    let mut stream = UnixStream::connect(socket).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = vec![0; 4_096];
    let read = tokio::time::timeout(WAIT_LIMIT, stream.read(&mut answer));
    let read = read.await.expect("an answer").unwrap();
    String::from_utf8_lossy(&answer[..read]).into_owned()
}

#[tokio::test]
async fn every_operation_has_its_route_and_names_the_version() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let socket = node.home().socket().unwrap();
    for operation in OPERATIONS.iter().filter(|o| o.path != "/v1/stop") {
        let path = operation.path.replace("{peer}", "nobody").replace("{id}", "77");
        let path = path.replace("{index}", "0");
        let request = format!(
            "{} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            operation.method
        );
        let answer = raw(&socket, &request).await;
        assert!(!answer.contains("unknown operation"), "{operation:?}: {answer}");
        assert!(answer.contains("homing-api: 1\r\n"), "{operation:?}: {answer}");
        assert!(answer.contains("homing-version: "), "{operation:?}: {answer}");
        if operation.kind == Kind::Upgrade {
            assert!(answer.starts_with("HTTP/1.1 400"), "{operation:?}: {answer}");
            assert!(answer.contains("homing.error/v1"), "{operation:?}: {answer}");
        }
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn what_is_no_request_gets_an_error_of_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let socket = node.home().socket().unwrap();
    let cases = [
        ("GET /nothing HTTP/1.1\r\nhost: x\r\n\r\n", "400", "\"usage\""),
        ("DELETE /v1/info HTTP/1.1\r\nhost: x\r\n\r\n", "400", "\"usage\""),
        ("GET /v1/status?pear=x HTTP/1.1\r\nhost: x\r\n\r\n", "400", "\"usage\""),
        ("POST /v1/ping HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{}", "400", "\"usage\""),
        ("POST /v1/ping HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\nnul", "400", "\"usage\""),
        (
            "POST /v1/ping HTTP/1.1\r\nhost: x\r\ncontent-length: 99999999\r\n\r\n",
            "400",
            "\"usage\"",
        ),
        ("GET /v1/streams/nine HTTP/1.1\r\nhost: x\r\n\r\n", "400", "\"usage\""),
        ("GET /v1/streams/9 HTTP/1.1\r\nhost: x\r\n\r\n", "404", "\"not_found\""),
        ("GET /v1/trust/nobody HTTP/1.1\r\nhost: x\r\n\r\n", "404", "\"not_found\""),
    ];
    for (request, status, code) in cases {
        let answer = raw(&socket, request).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request}\n{answer}");
        assert!(answer.contains(r#"{"schema":"homing.error/v1","code":"#), "{request}\n{answer}");
        assert!(answer.contains(code), "{request}\n{answer}");
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn no_operation_ignores_a_query_parameter_or_a_property() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let client = client(&node);
    let refusal = async |method: &str, path: &str, body: Option<&str>| {
        let answer = client.raw(method, path, body.map(Into::into)).await.unwrap();
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        assert_eq!(answer.status, 400, "{method} {path}: {text}");
        text
    };
    for operation in OPERATIONS {
        let path = operation.path.replace("{peer}", "nobody").replace("{id}", "77");
        let (method, path) = (operation.method, path.replace("{index}", "0"));
        let error = refusal(method, &format!("{path}?surplus=1"), None).await;
        assert!(error.contains("surplus"), "{operation:?}: {error}");
        // A request with a flattened part reports its missing properties first.
        let mut body = serde_json::json!({"surplus": 1});
        let error = loop {
            let error = refusal(method, &path, Some(&body.to_string())).await;
            let Some((_, rest)) = error.split_once("missing field `") else { break error };
            let field = rest.split('`').next().unwrap();
            if operation.request == Some("AuditProof") {
                break error;
            }
            body[field] = match field {
                "target" => serde_json::json!({"kind": "url", "url": "http://a"}),
                "relay" => "https://relay.test/".into(),
                "lifetime_s" => 1.into(),
                "keep" => true.into(),
                "cid" => "bafkr4ifpcne3t5pzugtkaqcn5i3nzskjtpfslsnnyejlpte2spfoihzsmi".into(),
                _ => "a".into(),
            };
        };
        // A proof may come from a later version, so it keeps its unknown properties.
        let is_named = error.contains("surplus") || operation.request == Some("AuditProof");
        assert!(is_named || error.contains("takes no body"), "{operation:?}: {error}");
    }
    let counter = format!(r#"{{"counter":"{}"}}"#, client.info().await.unwrap().public_key);
    client.raw("POST", "/v1/fleets", Some(r#"{"name":"team"}"#.into())).await.unwrap();
    for (path, body, named) in [
        ("/v1/card", r#"{"url":"https://cards.test/"}"#, "requires the card's text"),
        ("/v1/card", r#"{"text":"{}","url":"https://"}"#, "nobody could fetch"),
        ("/v1/attestation", r#"{"off":true,"software":"x"}"#, "off cannot be used with software"),
        ("/v1/fleets/invite", &counter, "counter requires uses"),
        ("/v1/streams/77/abort?cause=boredom", "null", "boredom"),
    ] {
        let error = refusal("POST", path, Some(body)).await;
        assert!(error.contains(named), "{path}: {error}");
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn the_socket_is_the_owners_alone() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let metadata = std::fs::metadata(node.home().socket().unwrap()).unwrap();
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn info_config_doctor_and_metrics_answer() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config.toml"), "services = [\"mcp\"]\n").unwrap();
    let node = start(dir.path(), "agent").await;
    let client = client(&node);
    node.ticket().await.unwrap();

    let info = client.info().await.unwrap();
    assert_eq!((info.node_id, info.address), (node.node_id(), node.address()));
    assert_eq!(info.name.map(|n| n.to_string()).as_deref(), Some("agent"));
    assert!(info.online && !info.superseded && info.ticket.is_some());
    assert_eq!(info.pid, std::process::id());
    let codes: Vec<_> = info.health.iter().map(|item| item.code.as_str()).collect();
    assert_eq!(codes, ["no_relay", "key_not_backed_up"]);

    let config = client.config().await.unwrap();
    let origin = |key| config.values.iter().find(|v| v.key == key).unwrap().origin;
    use homing_api::agent::Origin;
    assert_eq!((origin("name"), origin("services")), (Origin::Flag, Origin::File));
    assert_eq!(origin("relays"), Origin::Default);

    let doctor = client.doctor().await.unwrap();
    assert!(doctor.checks.iter().any(|c| c.name == "identity_in_use"));
    let metrics = client.metrics().await.unwrap();
    for name in ["homing_build_info{", "homing_online 1", "process_resident_memory_bytes "] {
        assert!(metrics.contains(name), "{name} in\n{metrics}");
    }
    assert_eq!(client.status(None).await.unwrap().peers, vec![]);
    assert!(client.netcheck(None).await.unwrap().peer.is_none());
    node.stop().await.unwrap();
}

#[tokio::test]
async fn the_key_is_watched_while_the_daemon_runs() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let identity = node.home().identity();
    std::fs::set_permissions(&identity, std::fs::Permissions::from_mode(0o644)).unwrap();
    let has = |code: &str| node.health().iter().any(|item| item.code == code);
    assert!(has("key_permissions"));
    std::fs::rename(&identity, dir.path().join("gone")).unwrap();
    assert!(has("key_missing") && !has("key_permissions"));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_service_is_exposed_once_and_only_while_somebody_listens() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let request = ListenRequest { service: "mcp".parse().unwrap(), protocol: Default::default() };
    let mut first = client(&node).listen(&request).await.unwrap();
    assert_eq!(first.recv().await.unwrap().unwrap().event, "ready");
    let second: ApiError = client(&node).listen(&request).await.unwrap_err();
    assert_eq!(second.code, Code::AlreadyExists);
    drop(first);
    until_async("the service is free again", || async {
        client(&node).listen(&request).await.is_ok()
    })
    .await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn rights_and_built_in_services_are_no_names_for_a_service() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    for name in ["card", "files", "message", "topic"] {
        let service: homing_types::Service = name.parse().unwrap();
        assert!(service.is_reserved());
        let error = node.listen(service.clone()).unwrap_err();
        assert_eq!((error.code, error.exit), (Code::Usage, 2), "{name}");
        let target = Target::Directory { path: dir.path().into() };
        let request = ExposeRequest::new(target, Some(service));
        assert_eq!(node.expose(request).await.unwrap_err().code, Code::Usage, "{name}");
    }
    assert!(!node.home().services().exists());
    node.stop().await.unwrap();
}

#[tokio::test]
async fn unknown_peers_are_refused_without_waiting_for_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    // The longest timeout that the API accepts. No answer may wait for it.
    let timeout = std::time::Duration::from_secs(60);
    let refusals = async {
        let error = client(&node).ping("nobody", timeout).await.unwrap_err();
        assert_eq!((error.code, error.exit), (Code::NotFound, 3));
        let error = client(&node).connect("nobody", "80", timeout).await.unwrap_err();
        assert_eq!(error.code, Code::NotFound);
        let error = client(&node).ping("NOT A NAME", timeout).await.unwrap_err();
        assert_eq!(error.code, Code::Usage);
        let error = client(&node).ping(&node.node_id().to_string(), timeout).await.unwrap_err();
        assert_eq!(error.code, Code::Usage);
    };
    tokio::time::timeout(timeout, refusals).await.unwrap();
    node.stop().await.unwrap();
}

/// Clients that never finish a request are disconnected and do not block others.
#[tokio::test]
async fn slow_requests_are_cut_off_and_delay_nobody() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "agent").await;
    let socket = node.home().socket().unwrap();
    let mut slow = Vec::new();
    for n in 0..300 {
        let mut stream = tokio::net::UnixStream::connect(&socket).await.unwrap();
        let begun = ["", "G", "GET /v1/info HTTP/1.1\r\nhost: x\r\nx: "][n % 3];
        stream.write_all(begun.as_bytes()).await.unwrap();
        slow.push(stream);
    }
    let quick =
        raw(&socket, "GET /v1/version HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
    assert!(quick.starts_with("HTTP/1.1 200"), "{quick}");
    for mut stream in slow {
        let mut rest = Vec::new();
        let ended = stream.read_to_end(&mut rest);
        let ended = tokio::time::timeout(WAIT_LIMIT, ended).await;
        drop(ended.expect("it is cut off"));
    }
    node.stop().await.unwrap();
}
