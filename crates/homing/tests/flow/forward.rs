//! Tests `forward`, `connect` and `listen` with unmodified programs and daemon crashes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;
#[cfg(target_os = "linux")]
use std::{collections::BTreeSet, path::PathBuf};

use homing_testing::{WAIT_LIMIT, postgres, skip, until};
use sha2::{Digest, Sha256};

use crate::support::{self, Home, Running, agent, establish_trust, listening, relay};

/// Starts two mutually trusted agents and their relay.
pub(crate) fn pair() -> (Home, Home, Home, String) {
    let (relay, url) = relay();
    let (a, b) = (agent("agent-a", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    (a, b, relay, url)
}

pub(crate) fn restart(home: &mut Home, name: &str, url: &str) {
    home.kill();
    home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url]);
}

/// Starts `homing forward` and returns its listen address.
pub(crate) fn forward(home: &Home, args: &[&str]) -> (Running, String) {
    let mut command = home.command(&[&["forward"], args, &["-o", "name"]].concat());
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (Running(child), line.trim().to_owned())
}

/// Starts a server that reads to the end of the request and answers with its SHA-256.
fn digest_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let place = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            thread::spawn(move || {
                let mut stream = stream.unwrap();
                let mut request = Vec::new();
                // Do not respond after a reset.
                if stream.read_to_end(&mut request).is_ok() {
                    let _ = stream.write_all(digest(&request).as_bytes());
                }
            });
        }
    });
    place
}

fn digest(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(bytes))
}

/// Generates deterministic pseudo-random bytes.
pub(crate) fn noise(count: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let step = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..count).map(step).collect()
}

fn ask(mut stream: TcpStream, request: &[u8]) -> String {
    stream.write_all(request).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_local_port_and_a_unix_socket_are_the_peers_service() {
    let (a, b, _relay, _) = pair();
    let _listener = listening(&b, &["digest", "--to", &digest_server()]);
    let (_forward, place) = forward(&a, &["0", "agent-b:digest"]);
    // The response follows a half-close, for small and large requests.
    for count in [0, 1, 3_000_000] {
        let request = noise(count);
        assert_eq!(ask(TcpStream::connect(&place).unwrap(), &request), digest(&request));
    }
    let socket = a.path("digest.sock");
    let place = format!("unix:{}", socket.display());
    let (mut on_socket, said) = forward(&a, &[&place, "agent-b:digest"]);
    assert_eq!(said, place);
    let mut stream = UnixStream::connect(&socket).unwrap();
    stream.write_all(b"hello").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, digest(b"hello"));
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // A killed process leaves a stale socket, which the next one replaces.
    on_socket.0.kill().unwrap();
    on_socket.0.wait().unwrap();
    let (_again, said) = forward(&a, &[&place, "agent-b:digest"]);
    assert_eq!(said, place);
    // A target that is down gives an error, not an empty response.
    let _closed = listening(&b, &["closed", "--to", "127.0.0.1:1"]);
    let (_forward, place) = forward(&a, &["0", "agent-b:closed"]);
    let mut stream = TcpStream::connect(place).unwrap();
    assert!(stream.read(&mut [0]).is_err(), "a reset");
}

#[test]
fn two_hundred_connections_at_once() {
    let (a, b, _relay, _) = pair();
    let _listener = listening(&b, &["digest", "--to", &digest_server()]);
    let (_forward, place) = forward(&a, &["0", "agent-b:digest", "--timeout", "60s"]);
    // Open every connection before sending on any.
    let streams: Vec<_> = (0..200).map(|_| TcpStream::connect(&place).unwrap()).collect();
    let asking = streams.into_iter().enumerate().map(|(n, stream)| {
        thread::spawn(move || {
            let request = noise(1_000 + n);
            assert_eq!(ask(stream, &request), digest(&request));
        })
    });
    asking.collect::<Vec<_>>().into_iter().for_each(|thread| thread.join().unwrap());
}

#[test]
fn datagrams_make_a_round_trip() {
    let (a, b, _relay, _) = pair();
    let echo = UdpSocket::bind("127.0.0.1:0").unwrap();
    let target = format!("udp:{}", echo.local_addr().unwrap());
    thread::spawn(move || {
        let mut buffer = vec![0; 65_535];
        while let Ok((count, from)) = echo.recv_from(&mut buffer) {
            let _ = echo.send_to(&buffer[..count], from);
        }
    });
    let _listener = listening(&b, &["dns", "--to", &target]);
    let (_forward, place) = forward(&a, &["udp:0", "agent-b:dns"]);
    let place = place.strip_prefix("udp:").unwrap();
    for _client in 0..2 {
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.connect(place).unwrap();
        client.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        for count in [1, 0, 1_200, 9_000, 40_000] {
            let packet = noise(count);
            client.send(&packet).unwrap();
            let mut buffer = vec![0; 65_535];
            let got = client.recv(&mut buffer).unwrap();
            assert!(buffer[..got] == packet, "{count} bytes came back as {got}");
        }
    }
    let bare = a.failure(&["connect", "agent-b", "dns"]);
    assert_eq!(bare["message"], "the other side only accepts datagrams");
    // A raw service is not sent session frames.
    let _bytes = listening(&b, &["bytes", "--exec", "cat"]);
    let resumed = a.failure(&["connect", "agent-b", "bytes", "--resume"]);
    assert_eq!((&resumed["code"], &resumed["exit"]), (&"usage".into(), &2.into()));
    assert_eq!(resumed["message"], "the other side does not support --resume");
}

#[test]
fn a_resumed_forward_loses_no_byte_over_three_kills() {
    let (mut a, mut b, _relay, url) = pair();
    let _listener = listening(&b, &["digest", "--resume", "--to", &digest_server()]);
    let (_forward, place) = forward(&a, &["0", "agent-b:digest", "--resume"]);
    let (request, written) = (noise(8_000_000), Arc::new(AtomicUsize::new(0)));
    let stream = TcpStream::connect(place).unwrap();
    let (mut writer, bytes, count) =
        (stream.try_clone().unwrap(), request.clone(), written.clone());
    let writing = thread::spawn(move || {
        for piece in bytes.chunks(20_000) {
            writer.write_all(piece).unwrap();
            count.fetch_add(piece.len(), Ordering::SeqCst);
            thread::sleep(Duration::from_millis(2));
        }
        writer.shutdown(Shutdown::Write).unwrap();
    });
    let reached = |count: usize| until("progress", || written.load(Ordering::SeqCst) >= count);
    reached(1_500_000);
    restart(&mut b, "agent-b", &url);
    reached(3_500_000);
    restart(&mut a, "agent-a", &url);
    reached(5_500_000);
    restart(&mut b, "agent-b", &url);
    writing.join().unwrap();
    let mut answer = String::new();
    let mut reader = stream;
    reader.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, digest(&request));
}

#[test]
fn a_resumed_connect_carries_a_process_over_kills_of_both_daemons() {
    let (mut a, mut b, _relay, url) = pair();
    let whole = noise(4_000_000);
    std::fs::write(b.path("whole"), &whole).unwrap();
    let slowly = format!(
        "i=0; while [ $i -lt 40 ]; do tail -c +$((i*100000+1)) {} | head -c 100000; sleep 0.05; i=$((i+1)); done",
        b.path("whole").display()
    );
    let _listener = listening(&b, &["whole", "--resume", "--exec", &slowly]);
    let got = a.path("got");
    let mut command = a.command(&["connect", "agent-b", "whole", "--resume"]);
    let file = std::fs::File::create(&got).unwrap();
    let mut connect = command.stdout(file).stderr(Stdio::inherit()).spawn().unwrap();
    let has = |count: u64| until("progress", || got.metadata().unwrap().len() >= count);
    has(500_000);
    restart(&mut a, "agent-a", &url);
    has(1_500_000);
    restart(&mut b, "agent-b", &url);
    has(2_500_000);
    restart(&mut a, "agent-a", &url);
    assert_eq!(connect.wait().unwrap().code(), Some(0));
    assert_eq!(digest(&std::fs::read(&got).unwrap()), digest(&whole));
}

#[test]
fn trust_is_checked_for_every_stream_of_a_session() {
    let (a, b, _relay, _) = pair();
    let _listener = listening(&b, &["echo", "--resume", "--exec", "cat"]);
    // `failure` also checks that the greeting does not leak to stdout.
    let bare = a.failure(&["connect", "agent-b", "echo"]);
    assert_eq!((&bare["code"], &bare["exit"]), (&"usage".into(), &2.into()));
    assert_eq!(bare["message"], "the other side only accepts sessions");
    let mut command = a.command(&["connect", "agent-b", "echo", "--resume", "--json"]);
    let mut child = support::converse_with(&mut command);
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    b.json(&["trust", "revoke", "agent-a", "--yes"]);
    let _stdin = child.stdin.take();
    let done = support::finished(child.wait_with_output().unwrap());
    assert_eq!((done.code, &done.error()["code"]), (5, &"peer_not_trusted".into()));
    let refused = a.failure(&["connect", "agent-b", "echo", "--resume"]);
    assert_eq!(refused["code"], "peer_not_trusted");
}

#[test]
fn retry_waits_for_a_peer_that_is_away() {
    let (a, mut b, _relay, url) = pair();
    b.kill();
    until("the death is noticed", || {
        a.failure(&["connect", "agent-b", "echo"])["code"] == "peer_offline"
    });
    let args = ["connect", "agent-b", "echo", "--retry", "--timeout", "60s"];
    let mut child = support::converse_with(&mut a.command(&args));
    child.stdin.take().unwrap().write_all(b"still there").unwrap();
    restart(&mut b, "agent-b", &url);
    let _listener = listening(&b, &["echo", "--exec", "cat"]);
    let done = support::finished(child.wait_with_output().unwrap());
    assert_eq!((done.code, done.stdout.as_str()), (0, "still there"), "{done:?}");
}

#[test]
fn a_forward_outlives_its_daemon() {
    let (mut a, b, _relay, url) = pair();
    let _listener = listening(&b, &["digest", "--to", &digest_server()]);
    let (_forward, place) = forward(&a, &["0", "agent-b:digest", "--timeout", "60s"]);
    a.kill();
    // Accepted without a daemon, served when it is back.
    let waiting = TcpStream::connect(&place).unwrap();
    a.start(&["--hostname", "agent-a", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert_eq!(ask(waiting, b"hello"), digest(b"hello"));
}

/// Lists the sockets that a command and its daemon both have open.
#[cfg(target_os = "linux")]
fn shared_sockets(home: &Home, command: &Running) -> BTreeSet<PathBuf> {
    &daemon_sockets(home) & &sockets_of(&command.0.id().to_string())
}

#[cfg(target_os = "linux")]
fn daemon_sockets(home: &Home) -> BTreeSet<PathBuf> {
    sockets_of(std::fs::read_to_string(home.path("daemon.pid")).unwrap().trim())
}

#[cfg(target_os = "linux")]
fn sockets_of(pid: &str) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    // The standard streams may be inherited.
    let links = files.skip(3).filter_map(|file| file.path().read_link().ok());
    links.filter(|link| link.to_string_lossy().starts_with("socket:")).collect()
}

#[cfg(target_os = "linux")]
#[test]
fn the_daemon_accepts_for_a_forward_and_a_waiting_connection_outlives_it() {
    use nix::sys::signal::{Signal, kill};

    let (mut a, mut b, _relay, url) = pair();
    b.json(&["expose", &digest_server(), "--tcp", "--name", "digest"]);
    let (command, place) = forward(&a, &["0", "agent-b:digest", "--timeout", "60s"]);
    let connect = || {
        let stream = TcpStream::connect(&place).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        stream
    };
    let works_without_the_command = |home: &Home| {
        until("the daemon has the listener", || {
            assert_eq!(ask(connect(), b"hello"), digest(b"hello"));
            home.until_json(&["status", "agent-b"], |status| status["peers"][0]["streams"] == 0);
            shared_sockets(home, &command).len() == 1
        });
        let pid = nix::unistd::Pid::from_raw(command.0.id() as i32);
        kill(pid, Signal::SIGSTOP).unwrap();
        assert_eq!(ask(connect(), b"hello"), digest(b"hello"));
        kill(pid, Signal::SIGCONT).unwrap();
    };
    works_without_the_command(&a);
    b.kill();
    // The command may only now read of the last connection, and hold a copy of that for a moment.
    let earlier = daemon_sockets(&a);
    let mut waiting = connect();
    // Bytes written any sooner could go with the header, and be lost with the host.
    until("the command has a copy", || !shared_sockets(&a, &command).is_subset(&earlier));
    waiting.write_all(b"early and ").unwrap();
    a.kill();
    b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
    a.start(&["--hostname", "agent-a", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert_eq!(ask(waiting, b"late"), digest(b"early and late"));
    works_without_the_command(&a);
    drop(command);
    until("the port is closed", || TcpStream::connect(&place).is_err());
}

#[cfg(target_os = "linux")]
#[test]
fn a_forward_prints_how_the_daemons_connections_end() {
    let (a, b, _relay, _) = pair();
    let _digest = listening(&b, &["digest", "--to", &digest_server()]);
    let _sessions = listening(&b, &["sessions", "--resume", "--exec", "cat"]);
    let end_of = |service: &str, client: fn(TcpStream)| {
        let mut command = a.command(&["forward", "0", service, "--json"]);
        let mut command = Running(command.stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(command.0.stdout.take().unwrap()).lines();
        let mut next = || lines.next().unwrap().unwrap().parse::<serde_json::Value>().unwrap();
        let ready = next();
        until("the daemon has the listener", || shared_sockets(&a, &command).len() == 1);
        let stream = TcpStream::connect(ready["local"].as_str().unwrap()).unwrap();
        assert_eq!(next()["from"], stream.local_addr().unwrap().to_string());
        client(stream);
        next()
    };
    let expected = serde_json::json!({
        "schema": "homing.forward_end/v1", "id": 1, "sent_bytes": 5, "received_bytes": 64,
    });
    assert_eq!(end_of("agent-b:digest", |stream| drop(ask(stream, b"hello"))), expected);
    assert_eq!(end_of("agent-b:missing", breaks)["error"]["code"], "no_such_service");
    assert_eq!(end_of("agent-b:sessions", breaks)["error"]["code"], "usage");
}

#[test]
fn any_crash_resets_the_local_socket() {
    let (mut a, mut b, _relay, url) = pair();
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = service.local_addr().unwrap().to_string();
    let open = |place: &str| {
        let mut near = TcpStream::connect(place).unwrap();
        near.write_all(b"first part").unwrap();
        let mut far = service.accept().unwrap().0;
        far.read_exact(&mut [0; 10]).unwrap();
        far.write_all(b"first part").unwrap();
        near.read_exact(&mut [0; 10]).unwrap();
        (near, far)
    };
    let (listener, (forwarding, place)) =
        (listening(&b, &["raw", "--to", &to]), forward(&a, &["0", "agent-b:raw"]));
    let (near, far) = open(&place);
    drop(forwarding);
    // The daemon resets the sockets of the killed process.
    [near, far].into_iter().for_each(breaks);
    let (_forwarding, place) = forward(&a, &["0", "agent-b:raw"]);
    let (near, far) = open(&place);
    drop(listener);
    [near, far].into_iter().for_each(breaks);
    let _listener = listening(&b, &["raw", "--to", &to]);
    let (near, _far) = open(&place);
    a.kill();
    breaks(near);
    a.start(&["--hostname", "agent-a", "--listen", "127.0.0.1:0", "--relay", &url]);
    let exposed = b.run(&["expose", &to, "--tcp", "--name", "exposed"]);
    assert_eq!(exposed.code, 0, "{exposed:?}");
    let (_forwarding, to_exposed) = forward(&a, &["0", "agent-b:exposed"]);
    let streams = [&place, &to_exposed].map(|place| open(place));
    b.kill();
    streams.into_iter().for_each(|(_near, far)| breaks(far));
}

#[test]
fn a_killed_process_breaks_its_stream() {
    let (a, b, _relay, _) = pair();
    // The process waits until its line was read, because a reset discards unread data.
    let script = "echo part; read line; kill -9 $$";
    let _listening = listening(&b, &["listened", "--exec", script]);
    let exposed = b.run(&["expose", "--name", "exposed", "--", "sh", "-c", script]);
    assert_eq!(exposed.code, 0, "{exposed:?}");
    for service in ["listened", "exposed"] {
        let connect = ["connect", "agent-b", service, "--timeout", "30s"];
        let (mut child, mut line) = (support::converse_with(&mut a.command(&connect)), [0; 5]);
        child.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
        let done = support::finished(child.wait_with_output().unwrap());
        assert_eq!((done.code, &line), (7, b"part\n"), "{service}: {done:?}");
    }
}

/// Asserts that the next read reports a reset.
fn breaks(mut stream: TcpStream) {
    // macOS refuses options after a reset, and then no read waits.
    stream.set_read_timeout(Some(WAIT_LIMIT)).ok();
    let ended = stream.read(&mut [0]);
    let is_reset = |e: &std::io::Error| e.kind() == std::io::ErrorKind::ConnectionReset;
    assert!(ended.as_ref().is_err_and(is_reset), "{ended:?}");
}

#[test]
fn usage_errors_are_reported_up_front() {
    let home = Home::new();
    for args in [
        &["forward", "nonsense", "agent-b:80"][..],
        &["forward", "8080", "agent-b"],
        &["forward", "8080", "fd3a::1:80"],
        &["listen", "x", "--to", "1", "--exec", "cat"],
        &["listen", "x", "--to", "udp:1", "--resume"],
        &["forward", "udp:0", "agent-b:dns", "--resume"],
        &["connect", "agent-b", "x", "--retry", "--resume"],
    ] {
        assert_eq!(home.failure(args)["exit"], 2, "{args:?}");
    }
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    assert_eq!(home.failure(&["forward", &port, "agent-b:80"])["code"], "port_in_use");
}

/// OpenSSH, unmodified at both ends: `sshd -i` behind `listen --exec`, `ssh` through `ProxyCommand`.
#[test]
fn ssh_through_a_proxy_command() {
    let (sshd, keygen) = ("/usr/sbin/sshd", "/usr/bin/ssh-keygen");
    if ![sshd, keygen, "/usr/bin/ssh"].iter().all(|p| std::path::Path::new(p).is_file()) {
        return skip("ssh", "openssh-server is not installed");
    }
    let (a, b, _relay, _) = pair();
    for (home, key) in [(&a, "user"), (&b, "host")] {
        let made = std::process::Command::new(keygen)
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(home.path(key))
            .status();
        assert!(made.unwrap().success());
    }
    std::fs::copy(a.path("user.pub"), b.path("authorized")).unwrap();
    let config = format!(
        "HostKey {}\nAuthorizedKeysFile {}\nUsePAM no\nStrictModes no\nPermitRootLogin yes\n\
         PasswordAuthentication no\n",
        b.path("host").display(),
        b.path("authorized").display()
    );
    std::fs::write(b.path("sshd_config"), config).unwrap();
    // sshd needs this directory when run as root.
    let _ = std::fs::create_dir("/run/sshd");
    let exec = format!("{sshd} -i -e -f {}", b.path("sshd_config").display());
    let _listener = listening(&b, &["ssh", "--exec", &exec]);
    let user = std::process::Command::new("id").arg("-un").output().unwrap().stdout;
    let user = String::from_utf8(user).unwrap();
    let proxy = format!(
        "ProxyCommand={} --home {} connect agent-b ssh",
        env!("CARGO_BIN_EXE_homing"),
        a.dir().display()
    );
    let done = std::process::Command::new("/usr/bin/ssh")
        .args(["-F", "none", "-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=no"])
        .args(["-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", &proxy, "-i"])
        .arg(a.path("user"))
        .args(["-l", user.trim(), "agent-b", "echo through; cat"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let done = support::finished(done);
    assert_eq!((done.code, done.stdout.as_str()), (0, "through\n"), "{done:?}");
}

/// Downloads 3 MB, then uploads 2 MB and checksums it.
const SQL: &str = "COPY (SELECT n, md5(n::text) FROM generate_series(1, 80000) n) TO STDOUT;
CREATE TEMP TABLE got (line text);
\\copy got FROM PSTDIN
SELECT count(*), md5(string_agg(line, ',')) FROM got;
";

/// Runs psql against a local port or socket directory.
fn psql(program: &std::path::Path, place: &[&str], rows: &std::path::Path) -> String {
    let sql = SQL.replace("PSTDIN", &format!("'{}'", rows.display()));
    let mut command = std::process::Command::new(program);
    command.args(["-X", "-q", "-t", "-A", "-U", "postgres", "-v", "ON_ERROR_STOP=1"]).args(place);
    let mut child = support::converse_with(command.env("PGSSLMODE", "prefer"));
    child.stdin.take().unwrap().write_all(sql.as_bytes()).unwrap();
    let done = support::finished(child.wait_with_output().unwrap());
    assert_eq!((done.code, done.stderr.as_str()), (0, ""), "{place:?}");
    done.stdout
}

/// Forwards both a TCP port and a Unix socket to PostgreSQL's Unix socket.
#[test]
fn psql_through_forward() {
    let cluster =
        || Ok::<_, String>((postgres::psql().ok_or("no psql")?, postgres::start_cluster(false)?));
    let (program, folder) = match cluster() {
        Ok(found) => found,
        Err(reason) => return skip("psql", &reason),
    };
    let (a, b, _relay, _) = pair();
    let rows = b.path("rows");
    std::fs::write(&rows, format!("{}\n", digest(b"row")).repeat(30_000)).unwrap();
    let here = psql(&program, &["-h", folder.to_str().unwrap()], &rows);
    assert!(here.len() > 2_000_000 && here.contains("30000|"), "{} bytes", here.len());

    let target = format!("unix:{}/.s.PGSQL.5432", folder.display());
    let _listener = listening(&b, &["postgres", "--to", &target]);
    let (_port, place) = forward(&a, &["0", "agent-b:postgres"]);
    let (host, port) = place.rsplit_once(':').unwrap();
    assert_eq!(psql(&program, &["-h", host, "-p", port], &rows), here);
    let (_socket, _) =
        forward(&a, &[&format!("unix:{}/.s.PGSQL.5432", a.dir().display()), "agent-b:postgres"]);
    assert_eq!(psql(&program, &["-h", a.dir().to_str().unwrap()], &rows), here);
}

#[test]
fn a_forward_that_other_machines_can_reach_says_so() {
    let (a, _b, _relay, _) = pair();
    for (local, warns) in [("0.0.0.0:0", true), ("udp:0.0.0.0:0", true), ("0", false)] {
        let mut command = a.command(&["forward", local, "agent-b/x"]);
        let mut forward =
            Running(command.stderr(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let (mut ready, mut said) = (String::new(), String::new());
        BufReader::new(forward.0.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        let mut stderr = forward.0.stderr.take().unwrap();
        drop(forward);
        stderr.read_to_string(&mut said).unwrap();
        assert_eq!(said.contains("can call agent-b/x as this agent"), warns, "{local}: {said}");
    }
}

#[test]
fn misspelt_and_untrusted_peers_are_explained() {
    let (a, _b, relay, _) = pair();
    let netcheck = a.until_ok(&["netcheck", &relay.node_id()]);
    assert!(!netcheck["peer"]["why_code"].is_null(), "{netcheck}");
    let netcheck = a.run(&["netcheck", &relay.node_id()]).stdout;
    let row = |label: &str| {
        let row = netcheck.lines().find_map(|line| line.trim().strip_prefix(label));
        row.unwrap_or_else(|| panic!("{netcheck}")).trim().to_owned()
    };
    assert!(!["–", ""].contains(&row("reason").as_str()), "{netcheck}");
    let warning = "warning: agnet-b is not known here; did you mean agent-b?";
    for args in [&["url", "agnet-b", "x"][..], &["mcp", "install", "agnet-b"]] {
        let done = a.run(args);
        assert_eq!(done.code, 0, "{done:?}");
        assert!(done.stderr.contains(warning), "{done:?}");
        let known: Vec<_> = args.iter().map(|arg| arg.replace("agnet", "agent")).collect();
        let known: Vec<_> = known.iter().map(String::as_str).collect();
        assert!(!a.run(&known).stderr.contains("warning"), "{known:?}");
    }
    let mut command = a.command(&["forward", "0", "agnet-b:x"]);
    let mut forward =
        Running(command.stderr(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(forward.0.stderr.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains(warning), "{line}");
}

#[test]
fn children_of_a_served_program_exit_with_it() {
    let (a, b, _relay, _) = pair();
    let _listener = listening(&b, &["started", "--exec", "sleep 600 >/dev/null 2>&1 & echo $!"]);
    let pid = a.run(&["connect", "agent-b", "started"]).stdout;
    let stat = format!("/proc/{}/stat", pid.trim());
    // Zombies linger in containers without an init.
    let runs = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
    until("what it has started is gone", || !runs());
}
