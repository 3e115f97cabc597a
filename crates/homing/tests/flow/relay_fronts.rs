//! Relays behind real proxies, with the configurations and commands of the guide.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use homing_testing::{ReservedPort, skip, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;

use crate::support::{Home, establish_trust};

const GUIDE: &str = include_str!("../../../../docs/guides/relay-proxies.md");

/// A relay, the directory with a proxy's files, and the ports of both.
struct Site {
    relay: Home,
    files: Home,
    public: ReservedPort,
    private: ReservedPort,
}

/// A proxy that stops when dropped.
struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Site {
    /// Issues a certificate for `localhost`. Only the agents trust its authority.
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "company");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let (key, files) = (KeyPair::generate().unwrap(), Home::new());
        let leaf = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &authority).unwrap();
        fs::write(files.path("ca.pem"), authority.pem()).unwrap();
        fs::write(files.path("fullchain.pem"), leaf.pem()).unwrap();
        fs::write(files.path("privkey.pem"), key.serialize_pem()).unwrap();
        let (public, private) = (ReservedPort::any(), ReservedPort::any());
        Self { relay: Home::new(), files, public, private }
    }

    /// Returns the guide's first block in `language` after `heading`, with this site's places.
    fn block(&self, heading: &str, language: &str) -> String {
        let (_, section) = GUIDE.split_once(&format!("## {heading}")).unwrap();
        let (_, rest) = section.split_once(&format!("```{language}\n")).unwrap();
        let (public, private) = (self.public.address(), self.private.address());
        let (block, _) = rest.split_once("```").unwrap();
        block
            .replace("bind :443", &format!("bind {public}"))
            .replace("listen 443", &format!("listen {public}"))
            .replace("server_name relay.example.net", "server_name localhost")
            .replace("relay.example.net", &format!("localhost:{}", public.port()))
            .replace("127.0.0.1:3340", &private.to_string())
            .replace("/etc/ssl/relay", &self.files.dir().display().to_string())
    }

    /// Runs the guide's command under `heading`, and returns what the relay says about itself.
    fn serve(&mut self, heading: &str) -> Value {
        let command = self.block(heading, "sh").replace(['\\', '\''], "");
        self.serve_with(&command.split_whitespace().skip(3).collect::<Vec<_>>())
    }

    fn serve_with(&mut self, flags: &[&str]) -> Value {
        let listen = self.private.address().to_string();
        let place = ["relay", "serve", "--listen", &listen, "--quic-port", "0"];
        self.relay.spawn(&[&place, flags].concat());
        // No proxy is running yet, so the relay cannot have used its public URL.
        self.relay.until_ok(&["wait", "online", "--timeout", "1s"]);
        self.relay.json(&["info"])
    }

    /// Starts a proxy whose last argument is the file with `config`.
    fn proxy(&self, program: &str, args: &[&str], config: &str) -> Proxy {
        let (dir, log) = (self.files.dir(), self.files.path("proxy.log"));
        fs::write(self.files.path("proxy.conf"), config).unwrap();
        let mut command = Command::new(program);
        command.args(args).arg(self.files.path("proxy.conf")).current_dir(dir);
        command.envs(["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, dir)));
        command.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
        let proxy = Proxy(command.spawn().unwrap());
        until("the proxy listens", || {
            TcpStream::connect(self.public.address()).map_err(|_| fs::read_to_string(&log))
        });
        proxy
    }

    /// Checks that two agents with only the relay's URL find each other.
    fn introduces_agents(&self, info: &Value) {
        let url = info["serving_relay"]["relay"].as_str().unwrap();
        assert!(url.starts_with(&format!("https://localhost:{}/", self.public.address().port())));
        let [a, b] = ["a", "b"].map(|name| {
            let mut home = Home::new();
            home.variables.push(("SSL_CERT_FILE", self.files.path("ca.pem").into()));
            home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url]);
            home
        });
        establish_trust(&a, &b, "b");
        a.until_ok(&["ping", "b", "-c", "1"]);
    }
}

fn is_missing(program: &str) -> bool {
    let is_missing = !Path::new(program).is_file();
    if is_missing {
        skip("a relay behind a proxy", &format!("{program} is not installed"));
    }
    is_missing
}

#[test]
fn haproxy_passes_tls_through_and_the_relay_keeps_its_pin() {
    let program = "/usr/sbin/haproxy";
    if is_missing(program) {
        return;
    }
    let mut site = Site::new();
    let info = site.serve("HAProxy");
    assert!(info["serving_relay"]["relay"].as_str().unwrap().contains("#sha256="), "{info}");
    let config = site.block("HAProxy", "haproxy");
    let _proxy = site.proxy(program, &["-db", "-n", "100", "-f"], &config);
    site.introduces_agents(&info);
}

#[test]
fn nginx_ends_tls() {
    let program = "/usr/sbin/nginx";
    if is_missing(program) {
        return;
    }
    let mut site = Site::new();
    let info = site.serve("nginx");
    assert!(info["serving_relay"]["relay"].as_str().unwrap().contains("/#quic="), "{info}");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let config = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}\n\
         http {{ access_log off; {temporary}\n{} }}",
        site.block("nginx", "nginx")
    );
    let _proxy = site.proxy(program, &["-p", ".", "-e", "stderr", "-c"], &config);
    site.introduces_agents(&info);
}

#[test]
fn caddy_ends_tls() {
    let program = "/usr/bin/caddy";
    if is_missing(program) {
        return;
    }
    let mut site = Site::new();
    let info = site.serve("nginx");
    let options = "{\nadmin off\nauto_https off\ndefault_bind 127.0.0.1\n\
                   servers {\nprotocols h1 h2\n}\n}\n";
    let config = options.to_owned() + &site.block("Caddy", "caddyfile");
    let _proxy = site.proxy(program, &["run", "--adapter", "caddyfile", "--config"], &config);
    site.introduces_agents(&info);
}

#[test]
fn a_mapped_discovery_port_is_published_and_the_real_one_is_shown() {
    let mut site = Site::new();
    let info = site.serve("A port forward");
    let served = &info["serving_relay"];
    assert!(served["relay"].as_str().unwrap().ends_with("&quic=17842"), "{info}");
    assert_ne!(served["quic_listen"], "127.0.0.1:17842");
    until("the relay says what to forward", || {
        fs::read_to_string(site.relay.path("run.log")).unwrap().contains("ports 17842 and 17843")
    });
}

#[test]
fn both_sides_say_why_an_agent_that_dials_another_url_is_denied() {
    let mut site = Site::new();
    let (port, mut agent) = (site.private.address().port(), Home::new());
    let [own, other] = ["127.0.0.1", "localhost"].map(|host| format!("http://{host}:{port}/"));
    site.serve_with(&["--plain-http", "--public-url", &own]);
    agent.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--relay", &other]);

    agent.until_json(&["netcheck"], |check| {
        check["relays"][0]["error"].to_string().contains("the relay has another URL")
    });
    let status = agent.run(&["status"]).stdout;
    assert!(!status.contains("using relay"), "{status}");
    site.relay.until_json(&["info"], |info| info["health"].to_string().contains("relay_other_url"));
}

#[test]
fn a_relay_without_a_certificate_says_that_it_has_no_discovery() {
    let mut site = Site::new();
    let url = format!("https://{}/", site.public.address());
    let info = site.serve_with(&["--plain-http", "--public-url", &url]);
    assert_eq!(info["serving_relay"]["relay"], url.as_str());
    assert!(info["health"].to_string().contains("relay_discovery_off"), "{info}");
}

#[test]
fn a_pin_of_another_certificate_is_refused() {
    let url = format!("https://127.0.0.1:1/#sha256={}", "0".repeat(64));
    let error = Home::new().failure(&["relay", "serve", "--public-url", &url]);
    assert!(error["hint"].as_str().unwrap().contains("remove sha256"), "{error}");
}
