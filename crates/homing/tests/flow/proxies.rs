//! Company networks: proxies and private certificate authorities, across restarts.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};

use homing_testing::{ReservedPort, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::framing::wire::{self, Message};
use crate::support::{Finished, Home, finished, relay};

/// A forward proxy that connects every host name to loopback, and records the requests.
struct Proxy {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://me:hunter2@{}", listener.local_addr().unwrap());
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let seen = requests.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let seen = seen.clone();
                std::thread::spawn(move || tunnel(client, &seen));
            }
        });
        Self { url, requests }
    }
}

fn tunnel(mut client: TcpStream, seen: &Mutex<Vec<String>>) -> Option<()> {
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    head.iter().find(|line| line.ends_with("Basic bWU6aHVudGVyMg=="))?;
    seen.lock().unwrap().push(head[0].clone());
    let port: u16 = head[0].split(' ').nth(1)?.rsplit_once(':')?.1.parse().ok()?;
    let server = TcpStream::connect(("127.0.0.1", port)).ok()?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(&client, &server));
        copy(&server, &client);
    });
    Some(())
}

/// Runs a command in a shell that has only the given proxy and certificate variables.
pub(super) fn in_shell(home: &Home, variables: &[(&str, &str)], args: &[&str]) -> Finished {
    let mut command = home.command(args);
    for name in homing_http::VARIABLES {
        command.env_remove(name);
    }
    finished(command.envs(variables.iter().copied()).output().unwrap())
}

#[track_caller]
fn succeed(home: &Home, variables: &[(&str, &str)], args: &[&str]) {
    let done = in_shell(home, variables, args);
    assert!(done.code == 0 && !format!("{done:?}").contains("hunter2"), "{done:?}");
}

/// Starts a relay whose certificate comes from the authority in its `ca.pem`.
fn relay_with_private_authority() -> (Home, String) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "company");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf =
        CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority);
    let home = Home::new();
    std::fs::write(home.path("ca.pem"), authority.pem()).unwrap();
    for (name, pem) in [("cert", leaf.unwrap().pem()), ("key", key.serialize_pem())] {
        std::fs::write(home.path(name), pem).unwrap();
    }
    let config = format!("[relay]\ncert = {:?}\nkey = {:?}\n", home.path("cert"), home.path("key"));
    std::fs::write(home.path("config.toml"), config).unwrap();
    crate::support::relay_in(home)
}

#[test]
fn a_proxy_and_an_authority_outlive_the_shell_that_named_them() {
    let ((relay, url), proxy, home) = (relay_with_private_authority(), Proxy::start(), Home::new());
    let authority = relay.path("ca.pem").display().to_string();
    let shell = [("HTTPS_PROXY", proxy.url.as_str()), ("SSL_CERT_FILE", &authority)];
    succeed(&home, &shell, &["up", "--listen", "127.0.0.1:0", "--relay", &url]);
    succeed(&home, &[], &["restart"]);
    home.until_ok(&["wait", "online", "--timeout", "1s"]);
    succeed(&home, &[], &["down"]);
    proxy.requests.lock().unwrap().clear();
    succeed(&home, &[], &["up"]);
    home.until_ok(&["wait", "online", "--timeout", "1s"]);
    assert!(!proxy.requests.lock().unwrap().is_empty());
    for file in std::fs::read_dir(home.dir()).unwrap().flatten() {
        if std::fs::read_to_string(file.path()).is_ok_and(|text| text.contains("hunter2")) {
            assert!(file.path().extension().is_some_and(|end| end == "json"), "{file:?}");
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0, "{file:?}");
        }
    }

    // The gateway reaches other hosts through the same proxy.
    let gateway = home.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let request = format!("CONNECT api.test:{} HTTP/1.1", server.local_addr().unwrap().port());
    let mut client = TcpStream::connect(gateway).unwrap();
    write!(client, "{request}\r\nHost: api.test\r\n\r\n").unwrap();
    assert!(BufReader::new(&client).lines().next().unwrap().unwrap().contains("200"));
    assert!(proxy.requests.lock().unwrap().contains(&request));

    succeed(&home, &[("https_proxy", "")], &["restart"]);
    assert!(!std::fs::read_to_string(home.path("proxy.json")).unwrap().contains("hunter2"));
    succeed(&home, &[], &["restart", "--reset", "--listen", "127.0.0.1:0"]);
    assert!(!home.path("proxy.json").exists());
}

#[test]
fn an_unknown_authority_is_named_and_trusted_once_it_is_installed() {
    let ((relay, url), home) = (relay_with_private_authority(), Home::new());
    std::fs::create_dir(home.path("certs")).unwrap();
    let dir = home.path("certs").display().to_string();
    succeed(&home, &[("SSL_CERT_DIR", &dir)], &["up", "--listen", "127.0.0.1:0", "--relay", &url]);
    let report = until("doctor names the variable", || {
        Some(home.run(&["doctor"])).filter(|done| done.stdout.contains("SSL_CERT_FILE"))
    });
    assert!(report.code == 1 && !report.stdout.contains("sha256"), "{report:?}");
    std::fs::copy(relay.path("ca.pem"), home.path("certs/company.pem")).unwrap();
    home.until_ok(&["wait", "online", "--timeout", "1s"]);
    home.until_json(&["doctor"], |report| !report.to_string().contains("SSL_CERT_FILE"));
}

#[test]
fn an_unusable_proxy_stops_only_a_daemon_whose_relay_needs_it() {
    let ((_relay, url), home) = (relay(), Home::new());
    let socks = ("ALL_PROXY", "socks5h://me:hunter2@127.0.0.1:9");
    succeed(&home, &[socks], &["config", "validate"]);
    let up = ["up", "--listen", "127.0.0.1:0", "--relay", &url];
    let refused = in_shell(&home, &[socks, ("NO_PROXY", "10.0.0.0/8")], &up);
    assert!(refused.code == 10 && !refused.stderr.contains("hunter2"), "{refused:?}");
    succeed(&home, &[socks, ("no_proxy", "example.test, 127.0.0.0/8")], &up);
    home.until_ok(&["wait", "online", "--timeout", "1s"]);
}

#[test]
fn plain_http_through_the_gateway_uses_the_daemons_proxy() {
    let reporter = || {
        wire::server(|socket| {
            let request = Message::read_head(socket)?;
            let status = if request.line.contains("/locked") { 407 } else { 200 };
            let credentials = request.field("proxy-authorization").unwrap_or("nobody");
            wire::write(
                socket,
                &format!("HTTP/1.0 {status} \r\n\r\n{} by {credentials}", request.line),
            )
        })
    };
    let home = Home::new();
    let proxy = format!("http://me:hunter2@{}", reporter());
    // This address leads to this machine, but unlike loopback it is not exempt from the proxy.
    let proxied = reporter().replace("127.0.0.1", "0.0.0.0");
    let excepted = reporter().replace("127.0.0.1", "0.0.0.0");
    let shell = [("HTTP_PROXY", proxy.as_str()), ("NO_PROXY", &excepted)];
    succeed(&home, &shell, &["up", "--listen", "127.0.0.1:0"]);
    let info = home.json(&["info"]);
    let get = |host: &str, path: &str| {
        let mut socket = wire::connect(info["gateway"]["listen"].as_str().unwrap());
        let request = format!("GET http://{host}{path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        wire::write(&mut socket, &request).unwrap();
        let mut response = Message::read_head(&mut socket).unwrap();
        response.read_body(&mut socket).unwrap();
        String::from_utf8(response.body).unwrap()
    };

    let expected = format!("GET http://{proxied}/a?b HTTP/1.1 by Basic bWU6aHVudGVyMg==");
    assert_eq!(get(&proxied, "/a?b"), expected);
    assert_eq!(get(&excepted, "/a"), "GET /a HTTP/1.1 by nobody");
    assert_eq!(get(&reporter(), "/a"), "GET /a HTTP/1.1 by nobody");
    let refused = get(&proxied, "/locked");
    assert!(refused.contains("HTTP_PROXY") && !refused.contains("hunter2"), "{refused}");
}

#[test]
fn a_gateway_that_is_named_as_the_proxy_does_not_call_itself() {
    let (home, port) = (Home::new(), ReservedPort::any());
    let gateway = port.address().to_string();
    let flags = ["up", "--listen", "127.0.0.1:0", "--set", &format!("gateway.listen={gateway}")];
    succeed(&home, &[("HTTPS_PROXY", &gateway)], &flags);
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    // This address leads to this machine, but unlike loopback it is not exempt from the proxy.
    let target = format!("0.0.0.0:{}", server.local_addr().unwrap().port());
    let mut client = TcpStream::connect(gateway).unwrap();
    write!(client, "CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").unwrap();
    let status = BufReader::new(&client).lines().next().unwrap().unwrap();
    assert!(status.contains("200"), "{status}");
}
