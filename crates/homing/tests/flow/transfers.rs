//! Transfers between every kind of client and server: data arrives intact, or both sides fail.
//!
//! `HOMING_TEST_TRANSFER_BYTES` sets the size. The default is 50 MB, or 2 MB in debug builds.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use homing_testing::{WAIT_LIMIT, until};

use crate::flow::forward::{forward, noise, pair};
use crate::support::{Home, Running, converse_with, listening};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Client {
    Connect,
    Forward,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Server {
    Listen,
    ListenTo,
    Expose,
}

/// The behaviour of one side's input.
#[derive(Clone, Copy, Debug)]
enum Input {
    /// Ends at once, like `/dev/null`.
    Closed,
    /// Sends nothing and stays open until the other side's data has ended.
    Open,
    /// Sends the data as fast as possible.
    Data,
    /// Waits for the other side's end of file, then sends the data with a pause in the middle.
    Slow,
}

/// A program at one end of a stream: the pipes of a command, or a TCP socket.
pub(crate) struct Side {
    pub(crate) input: Option<Box<dyn Write + Send>>,
    pub(crate) output: Box<dyn Read + Send>,
    pub(crate) process: Option<Running>,
    pub(crate) socket: Option<TcpStream>,
}

impl Side {
    pub(crate) fn command(home: &Home, args: &[&str]) -> Self {
        let mut child = converse_with(&mut home.command(args));
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map_while(Result::ok);
        if args[0] == "listen" {
            assert!(log.next().unwrap().starts_with("listening on"));
        }
        thread::spawn(move || log.for_each(|line| println!("{line}")));
        let input = Box::new(child.stdin.take().unwrap());
        let output = Box::new(child.stdout.take().unwrap());
        Self { input: Some(input), output, process: Some(Running(child)), socket: None }
    }

    pub(crate) fn socket(socket: TcpStream, process: Option<Running>) -> Self {
        socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let clone = || Box::new(socket.try_clone().unwrap());
        let (input, output) = (clone(), clone());
        Self { input: Some(input), output, process, socket: Some(socket) }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.as_mut().unwrap().write_all(bytes)
    }

    fn close_input(&mut self) {
        self.input = None;
        self.socket.iter().for_each(|socket| socket.shutdown(Shutdown::Write).unwrap());
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        let child = &mut self.process.as_mut().unwrap().0;
        until("the command exits", || child.try_wait().unwrap().is_some());
        child.wait().unwrap().code()
    }

    /// Plays `input`, requires success, and returns everything received.
    fn run(&mut self, input: Input, data: &[u8]) -> Vec<u8> {
        let mut output = std::mem::replace(&mut self.output, Box::new(io::empty()));
        let (done, ended) = mpsc::channel();
        let reader = thread::spawn(move || {
            let mut received = Vec::new();
            output.read_to_end(&mut received).unwrap();
            done.send(()).unwrap();
            received
        });
        match input {
            Input::Closed => {}
            Input::Open => ended.recv_timeout(WAIT_LIMIT).unwrap(),
            Input::Data => self.write(data).unwrap(),
            Input::Slow => {
                ended.recv_timeout(WAIT_LIMIT).unwrap();
                let (first, second) = data.split_at(data.len() / 2);
                self.write(first).unwrap();
                thread::sleep(Duration::from_millis(400));
                self.write(second).unwrap();
            }
        }
        self.close_input();
        if self.socket.is_none() {
            assert_eq!(self.exit_code(), Some(0));
        }
        reader.join().unwrap()
    }

    pub(crate) fn assert_fails(&mut self) {
        let read = io::copy(&mut self.output, &mut io::sink());
        match self.socket {
            Some(_) => assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset),
            None => assert_eq!(self.exit_code(), Some(7)),
        }
    }
}

pub(crate) type Route = (Client, Server, &'static [&'static str]);

/// Returns every supported combination. `expose` has no `--resume`.
pub(crate) fn routes() -> impl Iterator<Item = Route> {
    [Client::Connect, Client::Forward].into_iter().flat_map(|client| -> [Route; 5] {
        [
            (client, Server::Listen, &[]),
            (client, Server::Listen, &["--resume"]),
            (client, Server::ListenTo, &[]),
            (client, Server::ListenTo, &["--resume"]),
            (client, Server::Expose, &[]),
        ]
    })
}

pub(crate) fn open(a: &Home, b: &Home, route: Route, name: &str) -> (Side, Side) {
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    open_with(a, b, route, name, &target, |address| TcpStream::connect(address).unwrap())
}

/// Returns the client and the server. Where they are sockets, they come from `dial` and `target`.
pub(crate) fn open_with(
    a: &Home,
    b: &Home,
    (client, server, flags): Route,
    name: &str,
    target: &TcpListener,
    dial: fn(&str) -> TcpStream,
) -> (Side, Side) {
    let start_client = || match client {
        Client::Connect => {
            Side::command(a, &[&["connect", "agent-b", name, "--timeout", "10m"], flags].concat())
        }
        Client::Forward => {
            let (process, address) =
                forward(a, &[&["0", &format!("agent-b:{name}")], flags].concat());
            Side::socket(dial(&address), Some(process))
        }
    };
    let address = target.local_addr().unwrap().to_string();
    let process = match server {
        Server::Listen => {
            let server = Side::command(b, &[&["listen", name], flags].concat());
            return (start_client(), server);
        }
        Server::ListenTo => Some(listening(b, &[&[name, "--to", &address], flags].concat())),
        Server::Expose => {
            b.json(&["expose", &address, "--name", name]);
            None
        }
    };
    (start_client(), Side::socket(target.accept().unwrap().0, process))
}

fn payload() -> Vec<u8> {
    let default = if cfg!(debug_assertions) { 2_000_000 } else { 50_000_000 };
    noise(std::env::var("HOMING_TEST_TRANSFER_BYTES").map_or(default, |n| n.parse().unwrap()))
}

#[test]
fn data_arrives_intact_whichever_input_ends_first() {
    use Input::{Closed, Data, Open, Slow};
    let ((a, b, _relay, _), data) = (pair(), payload());
    let inputs = [
        (Data, Closed),
        (Closed, Data),
        (Data, Open),
        (Open, Data),
        (Slow, Closed),
        (Closed, Slow),
        (Data, Data),
    ];
    let sent = |input| if matches!(input, Data | Slow) { &data[..] } else { &[] };
    let cases = routes().flat_map(|route| inputs.map(|inputs| (route, inputs)));
    for (n, (route, (up, down))) in cases.enumerate() {
        println!("{route:?}, client {up:?}, server {down:?}");
        let (mut client, mut server) = open(&a, &b, route, &format!("case-{n}"));
        thread::scope(|scope| {
            scope.spawn(|| assert!(server.run(down, &data) == sent(up), "the upload differs"));
            assert!(client.run(up, &data) == sent(down), "the download differs");
        });
    }
}

#[test]
fn a_killed_sender_is_an_error_for_the_receiver() {
    let (a, b, _relay, _) = pair();
    let cases = routes().flat_map(|route| [(route, true), (route, false)]);
    // `expose` has no process of its own to kill.
    let cases = cases.filter(|(route, upload)| *upload || !matches!(route.1, Server::Expose));
    thread::scope(|scope| {
        for (n, (route, upload)) in cases.enumerate() {
            let (client, server) = open(&a, &b, route, &format!("case-{n}"));
            let (mut sender, mut receiver) =
                if upload { (client, server) } else { (server, client) };
            receiver.close_input();
            sender.write(b"\0part").unwrap();
            receiver.output.read_exact(&mut [0; 5]).unwrap();
            sender.process = None;
            let check = move || {
                receiver.assert_fails();
                drop(sender);
            };
            thread::Builder::new()
                .name(format!("{route:?} {upload}"))
                .spawn_scoped(scope, check)
                .unwrap();
        }
    });
}

#[test]
fn unwritable_output_is_an_error_on_both_sides() {
    let (a, b, _relay, _) = pair();
    let cases = routes().take(2).flat_map(|route| [(route, true), (route, false)]);
    for (n, (route, upload)) in cases.enumerate() {
        let (client, server) = open(&a, &b, route, &format!("case-{n}"));
        let (mut sender, mut receiver) = if upload { (client, server) } else { (server, client) };
        receiver.close_input();
        receiver.output = Box::new(io::empty());
        assert!(sender.write(&vec![0; 50_000_000]).is_err());
        sender.assert_fails();
        receiver.assert_fails();
    }
}

/// Serves `script` in all three ways and calls `check` with the matching `connect` arguments.
pub(crate) fn with_each_process_server(b: &Home, script: &str, mut check: impl FnMut(&[&str])) {
    let _plain = listening(b, &["plain", "--exec", script]);
    let _resumed = listening(b, &["resumed", "--exec", script, "--resume"]);
    assert_eq!(b.run(&["expose", "--name", "exposed", "--", "sh", "-c", script]).code, 0);
    for service in [&["plain"][..], &["resumed", "--resume"], &["exposed"]] {
        println!("{service:?}");
        check(&[&["connect", "agent-b", "--timeout", "10m"], service].concat());
    }
}

#[test]
fn a_process_that_closes_its_output_still_receives_all_input() {
    let ((a, b, _relay, _), data) = (pair(), payload());
    let file = b.path("received");
    with_each_process_server(&b, &format!("exec cat > {}", file.display()), |args| {
        Side::command(&a, args).run(Input::Slow, &data);
        until("the file is complete", || file.metadata().unwrap().len() == data.len() as u64);
        assert!(std::fs::read(&file).unwrap() == data);
    });
}

#[test]
fn a_process_that_exits_ends_the_stream_and_reports_unread_input() {
    let (a, b, _relay, _) = pair();
    with_each_process_server(&b, "echo done", |args| {
        for (bytes, code) in [(0, 0), (50_000_000, 7)] {
            let mut client = Side::command(&a, args);
            client.write(&vec![0; bytes]).ok();
            assert_eq!(client.exit_code(), Some(code), "stdin is still open");
            assert_eq!(io::read_to_string(client.output).unwrap(), "done\n");
        }
    });
}

#[test]
fn terminal_input_ends_with_the_peers_output() {
    let (a, b, _relay, _) = pair();
    for (name, flags) in [("plain", &[][..]), ("resumed", &["--resume"])] {
        let mut server = Side::command(&b, &[&["listen", name], flags].concat());
        // The master of a new pseudo-terminal is a terminal on which nothing is ever typed.
        let terminal = std::fs::File::open("/dev/ptmx").unwrap();
        let mut command =
            a.command(&[&["connect", "agent-b", name, "--timeout", "30s"], flags].concat());
        let client = command.stdin(terminal).stdout(Stdio::piped()).spawn().unwrap();
        server.run(Input::Data, b"bye");
        let done = client.wait_with_output().unwrap();
        assert_eq!((done.status.code(), &done.stdout[..]), (Some(0), &b"bye"[..]));
    }
}
