//! Joining with OIDC tokens, from an issuer that the test serves.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use data_encoding::BASE64URL_NOPAD;
use homing_testing::{ReservedPort, until};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, expose_echo, open, ping, text, until_health, until_state, write};
use crate::support::{Home, Running};

mod upkeep;

const SUBJECT: &str = "system:serviceaccount:agents:worker";

/// An issuer with one key at a time.
#[derive(Clone)]
struct Issuer {
    url: String,
    key: Arc<Mutex<EcdsaKeyPair>>,
    /// The ID of a key, given its first coordinate.
    key_id: fn(&str) -> Option<&str>,
    serial: Arc<AtomicU64>,
    /// How often the keys have been served.
    fetches: Arc<AtomicU64>,
    is_down: Arc<AtomicBool>,
}

impl Issuer {
    fn start() -> Self {
        Self::with_key_ids(|coordinate| Some(coordinate))
    }

    fn with_key_ids(key_id: fn(&str) -> Option<&str>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let issuer = Self {
            url,
            key: Arc::new(Mutex::new(new_key())),
            key_id,
            serial: Arc::default(),
            fetches: Arc::default(),
            is_down: Arc::default(),
        };
        let served = issuer.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                if served.is_down.load(Ordering::Relaxed) {
                    continue;
                }
                let body = match head.starts_with("GET /.well-known/openid-configuration ") {
                    true => {
                        json!({"issuer": served.url, "jwks_uri": format!("{}/keys", served.url)})
                    }
                    false => served.keys(),
                };
                let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
                served.fetches.fetch_add(body.get("keys").is_some().into(), Ordering::Relaxed);
            }
        });
        issuer
    }

    fn rotate(&self) {
        *self.key.lock().unwrap() = new_key();
    }

    fn keys(&self) -> Value {
        let point = self.key.lock().unwrap().public_key().as_ref().to_vec();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| BASE64URL_NOPAD.encode(part));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": (self.key_id)(&x), "x": x, "y": y}]})
    }

    /// Signs a new token for a rule, in which `changes` replace claims.
    fn token(&self, rule: &Value, changes: &Value) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let mut claims = json!({
            "iss": self.url, "aud": [rule["audience"]], "sub": SUBJECT, "iat": now, "exp": now + 3_600,
            "jti": self.serial.fetch_add(1, Ordering::Relaxed), "kubernetes.io": {"namespace": "agents"},
        });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let header = json!({"alg": "ES256", "kid": self.keys()["keys"][0]["kid"]});
        let signed = [header, claims].map(|part| encode(&part)).join(".");
        let signature = self.key.lock().unwrap().sign(&SystemRandom::new(), signed.as_bytes());
        format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.unwrap().as_ref()))
    }

    fn trust(&self, admin: &Home, flags: &[&str]) -> Value {
        let claims =
            ["--claim", "sub=system:serviceaccount:*", "--claim", "kubernetes.io.namespace=agents"];
        admin.json(
            &[&["fleet", "trust-issuer", &self.url, "--tag", "worker"], &claims[..], flags]
                .concat(),
        )
    }
}

fn new_key() -> EcdsaKeyPair {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap()
}

fn encode(part: &Value) -> String {
    BASE64URL_NOPAD.encode(part.to_string().as_bytes())
}

/// Prepares a home that has only a join code and a token file, as a pod does.
fn workload(rule: &Value, name: &str, token: &str) -> Home {
    let mut home = Home::new();
    home.variables = vec![
        ("HOMING_JOIN", text(&rule["join"]).into()),
        ("HOMING_OIDC_TOKEN_FILE", write(&home, "oidc-token", token).into()),
        ("HOMING_NAME", name.into()),
        ("HOMING_LISTEN", LOOPBACK[1].into()),
    ];
    home
}

/// Returns why the start of a new agent with this token fails.
#[track_caller]
fn refusal(rule: &Value, token: &str) -> String {
    let mut home = workload(rule, "worker-9", "");
    home.variables[1] = ("HOMING_OIDC_TOKEN", token.into());
    let error = home.failure(&["up"]);
    assert_eq!(error["code"], "invitation_invalid", "{error}");
    text(&error["why"])
}

fn has_item(home: &Home, code: &str) -> bool {
    home.json(&["info"])["health"].as_array().unwrap().iter().any(|item| item["code"] == code)
}

#[track_caller]
fn until_logged(home: &Home, wanted: &str) {
    until(wanted, || std::fs::read_to_string(home.path("run.log")).unwrap().contains(wanted));
}

#[test]
fn workloads_join_by_their_tokens_until_the_rule_is_withdrawn() {
    let (fleet, issuer, none) = (Fleet::new(), Issuer::start(), json!({}));
    let (admin, rule) = (&fleet.admin, issuer.trust(&fleet.admin, &["--name", "worker-*"]));
    let notices = admin.json(&["fleet", "show"])["ledger"]["notices"].take();
    let mut first = workload(&rule, "worker-1", &issuer.token(&rule, &none));
    first.start(&[]);
    let own = until_state(&first, "member")["membership"].take();
    assert_eq!((&own["name"], &own["tags"]), (&json!("worker-1"), &json!(["worker"])));
    expose_echo(&first, &["echo"]);
    until("the tag answers", || open(admin, "tag:worker", "echo"));

    // A running, protected agent joins too, with an issuer's key that the signer has not seen.
    issuer.rotate();
    let mut second = Home::new();
    crate::flow::working_keys::issue(&second, 5, false);
    second.start(&[&["--hostname", "worker-2"], &LOOPBACK[..]].concat());
    second.variables = vec![("HOMING_OIDC_TOKEN", issuer.token(&rule, &none).into())];
    assert_eq!(second.until_ok(&["fleet", "join", &text(&rule["join"])])["state"], "member");
    assert_eq!(admin.json(&["fleet", "show"])["ledger"]["notices"], notices);
    assert_eq!(first.json(&["fleet", "issuers"])["issuers"][0]["join"], rule["join"]);
    assert!(
        admin.run(&["audit", "log"]).stdout.contains(&format!("issuer {} trusted", issuer.url))
    );

    admin.until_ok(&["fleet", "close", &text(&rule["id"])]);
    assert!(refusal(&rule, &issuer.token(&rule, &none)).contains("closed"));
    admin.json(&["fleet", "rotate", "--yes"]);
    first.kill();
    std::fs::remove_file(first.path("oidc-token")).unwrap();
    first.start(&[]);
    ping(&first, "laptop.research");

    admin.json(&["fleet", "revoke", &text(&rule["id"]), "--yes"]);
    until_state(&first, "removed");
    assert!(refusal(&rule, &issuer.token(&rule, &none)).contains("revoked"));
}

#[test]
fn a_rule_with_an_audience_of_its_own_admits_only_tokens_for_that() {
    let (fleet, issuer) = (Fleet::new(), Issuer::start());
    let usual = format!("homing:{}", text(&fleet.admin.json(&["fleet", "show"])["id"]));
    let rule = issuer.trust(&fleet.admin, &["--audience", "api://research"]);

    let why = refusal(&rule, &issuer.token(&rule, &json!({"aud": usual})));
    assert!(why.contains("its audience is"), "{why}");

    let token = issuer.token(&rule, &json!({"aud": "api://research"}));
    assert_eq!(workload(&rule, "a", &token).json(&["up"])["fleet"]["state"], "member");
}

#[test]
fn a_refusal_names_what_is_wrong_with_the_token() {
    let (fleet, issuer) = (Fleet::new(), Issuer::start());
    let jwks = || write(&fleet.admin, "jwks.json", &issuer.keys().to_string());
    let rule = issuer.trust(&fleet.admin, &["--jwks", &jwks()]);
    let cases = [
        (json!({"aud": "other"}), "its audience is \"other\""),
        (json!({"iss": "https://issuer.test"}), "its issuer is"),
        (
            json!({"kubernetes.io": {"namespace": "b"}}),
            "\"b\" in its claim kubernetes.io.namespace",
        ),
        (json!({"exp": 1_000_000_000}), "it expired at 2001"),
    ];
    for (changes, cause) in cases {
        let why = refusal(&rule, &issuer.token(&rule, &changes));
        assert!(why.contains(cause) && !why.contains("agents"), "{why}");
    }
    issuer.rotate();
    let token = issuer.token(&rule, &json!({}));
    let claims = token.split('.').nth(1).unwrap();
    for algorithm in ["none", "HS256"] {
        let unsigned = format!("{}.{claims}.", encode(&json!({"alg": algorithm})));
        assert!(refusal(&rule, &unsigned).contains("not a JWT that is signed"));
    }
    assert!(refusal(&rule, &token).contains("do not include its key"));
    until_health(&fleet.admin, &format!("{}: the supplied keys", issuer.url));
    until_logged(&fleet.admin, "do not verify its issuer's token");
    assert_eq!(issuer.trust(&fleet.admin, &["--jwks", &jwks()])["join"], rule["join"]);
    until("new keys clear the report", || !has_item(&fleet.admin, "issuer_keys_outdated"));
    assert_eq!(workload(&rule, "a", &token).json(&["up"])["fleet"]["state"], "member");

    let open_to_all =
        fleet.admin.failure(&["fleet", "trust-issuer", &issuer.url, "--claim", "sub=*"]);
    assert_eq!(open_to_all["message"], "this rule would admit strangers");
}

#[test]
fn a_token_admits_one_identity_through_a_restricted_relay_whenever_a_signer_runs() {
    let (mut admin, mut relay, issuer) = (Home::new(), Home::new(), Issuer::start());
    let id = text(&admin.json(&["fleet", "create", "research"])["id"]);
    let place = ["--quic-port", "0", "--hostname", "127.0.0.1", "--fleet", &id];
    relay.spawn(&[&["relay", "serve"], &LOOPBACK[..], &place].concat());
    let url = text(&relay.until_ok(&["info"])["serving_relay"]["relay"]);
    admin.json(&["fleet", "relay", "add", &url]);
    let rule = issuer.trust(&admin, &["--ephemeral"]);
    let token = issuer.token(&rule, &json!({}));

    let mut first = workload(&rule, "first", &token);
    let log = std::fs::File::create(first.path("run.log")).unwrap();
    let mut waiting = Running(first.command(&["daemon", "run"]).stderr(log).spawn().unwrap());
    until_logged(&first, "no member whose key may admit this agent is connected");
    let pid = nix::unistd::Pid::from_raw(waiting.0.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).unwrap();
    assert!(waiting.0.wait().unwrap().success());

    first.spawn(&["daemon", "run"]);
    admin.start(&[&["--hostname", "laptop"], &LOOPBACK[..]].concat());
    assert_eq!(until_state(&first, "member")["membership"]["ephemeral"], true);
    ping(&first, "laptop.research");

    admin.kill();
    admin.start(&LOOPBACK);
    assert!(refusal(&rule, &token).contains("already admitted another identity"));
    let mut second = workload(&rule, "second", &token);
    second.spawn(&["daemon", "run"]);
    until_logged(&second, "its file must get a new one");
    let next = write(&second, "next", &issuer.token(&rule, &json!({})));
    std::fs::rename(next, second.path("oidc-token")).unwrap();
    until_state(&second, "member");
}

#[test]
fn a_relay_with_a_confirm_only_key_admits_workloads_with_its_tags() {
    let (Fleet { mut admin, relay, .. }, issuer) = (Fleet::new(), Issuer::start());
    let (rule, wider) = (issuer.trust(&admin, &[]), issuer.trust(&admin, &["--tag", "db"]));
    let key = admin.path("relay.key").display().to_string();
    admin.json(&["fleet", "delegate", "relay", "--confirm-only", "--tag", "worker", "--to", &key]);
    relay.json(&["fleet", "import", &key]);
    admin.kill();
    let token = issuer.token(&rule, &json!({}));
    let mut other = workload(&wider, "b", &token);
    assert_eq!(workload(&rule, "a", &token).json(&["up"])["fleet"]["state"], "member");
    other.spawn(&["daemon", "run"]);
    until_logged(&other, "no member whose key may admit this agent is connected");
}

#[test]
fn doctor_names_an_issuer_whose_keys_cannot_be_fetched_and_the_list_shows_its_authority() {
    let (fleet, closed) = (Fleet::new(), ReservedPort::any());
    let (admin, url) = (&fleet.admin, format!("https://{}", closed.address()));
    let ca = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/evidence/nitro.pem");
    let rule = admin.json(&["fleet", "trust-issuer", &url, "--claim", "sub=worker", "--ca", ca]);
    let listed = admin.run(&["fleet", "issuers"]).stdout;
    assert!(listed.contains(&text(&rule["authorities"][0])), "{listed}");
    let is_reported = || admin.run(&["doctor"]).stdout.contains("issuer_unreachable");
    until("the issuer is reported", is_reported);
    admin.until_ok(&["fleet", "close", &text(&rule["id"])]);
    until("a closed rule is not", || !is_reported());
}
