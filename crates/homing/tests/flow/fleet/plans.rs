//! Takes each guarded change through the command line, the API and the console.

use std::io::{Read, Write};
use std::net::TcpStream;

use homing_testing::until;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use super::{Fleet, invite, member, set_policy, text, until_members, write};
use crate::support::{Home, agent, establish_trust};

const OPEN: &str = r#"default = "deny"
[[rule]]
from = ["worker", "w2"]
to = "*"
services = ["db"]
"#;
const CLOSED: &str = "default = \"deny\"\n";

/// A browser without scripts that is signed in to an agent's console.
struct Browser {
    host: String,
    cookie: String,
}

impl Browser {
    fn of(home: &Home) -> Self {
        let link = text(&home.json(&["console"])["url"]);
        let (host, path) = link.trim_start_matches("http://").split_once('/').unwrap();
        let mut browser = Self { host: host.to_owned(), cookie: String::new() };
        let response = browser.exchange(&format!("GET /{path}"), "");
        browser.cookie = between(&response, "set-cookie: ", ";").to_owned();
        browser
    }

    fn exchange(&self, line: &str, body: &str) -> String {
        let Self { host, cookie } = self;
        let mut stream = TcpStream::connect(host).unwrap();
        let length = body.len();
        let head = format!("Host: {host}\r\nCookie: {cookie}\r\nContent-Length: {length}");
        write!(stream, "{line} HTTP/1.0\r\n{head}\r\n\r\n{body}").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    fn open(&self, path: &str) -> String {
        self.exchange(&format!("GET {path}"), "")
    }

    /// Submits a form, and returns the page that follows, with its quotation marks unescaped.
    fn submit(&self, action: &str, fields: &[(&str, &str)]) -> String {
        let csrf = field(&self.open("/agents"), "csrf");
        let body =
            Serializer::new(String::new()).extend_pairs(fields).append_pair("csrf", &csrf).finish();
        let mut page = self.exchange(&format!("POST {action}"), &body);
        if page.contains("\r\nlocation: ") {
            page = self.open(between(&page, "location: ", "\r"));
        }
        let visible: String =
            page.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect();
        format!("{visible}\n{page}").replace("&quot;", "\"")
    }
}

#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split(end).next().unwrap()
}

#[track_caller]
fn field(page: &str, name: &str) -> String {
    between(page, &format!("name=\"{name}\" value=\""), "\"").to_owned()
}

fn api(home: &Home, path: &str, body: &Value) -> Value {
    let done = home.run(&["api", path, "--data", &body.to_string(), "--json"]);
    if done.code == 0 { serde_json::from_str(&done.stdout).unwrap() } else { done.error() }
}

/// Asserts that the command and the request have one plan, and returns the first entry of its `list`.
#[track_caller]
fn same_plan(home: &Home, command: &[&str], (path, body): (&str, &Value), list: &str) -> String {
    let printed = home.json(&[command, &["--dry-run"]].concat());
    let mut dry_run = body.clone();
    dry_run["dry_run"] = true.into();
    let answered = api(home, path, &dry_run)["plan"].take();
    for part in ["changed", "changes", "gains", "losses", "undoes", "warnings", "basis"] {
        assert_eq!(printed[part], answered[part], "{part}");
    }
    text(&printed[list][0])
}

#[track_caller]
fn same_refusal(home: &Home, command: &[&str], (path, body): (&str, &Value), code: &str) -> String {
    let (printed, answered) = (home.failure(command), api(home, path, body));
    assert_eq!((&printed["code"], &answered["code"]), (&json!(code), &json!(code)));
    assert_eq!(printed["why"], answered["why"]);
    text(&printed["message"])
}

#[test]
fn an_outdated_policy_needs_consent_on_every_route() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    set_policy(admin, OPEN);
    let (key, other) = (admin.path("ops.key").display().to_string(), Home::new());
    admin.json(&["fleet", "delegate", "ops", "--to", &key]);
    other.json(&["fleet", "import", &key]);
    set_policy(&other, CLOSED);
    admin.until_json(&["fleet", "policy", "show"], |policy| policy["rules"] == json!([]));

    let file = write(admin, "outdated.toml", OPEN);
    let command = ["fleet", "policy", "set", &file];
    let request = ("/v1/fleets/policy", &json!({"policy": OPEN}));
    let undone = same_plan(admin, &command, request, "undoes");
    same_refusal(admin, &command, request, "would_undo");

    let browser = Browser::of(admin);
    let editor = browser.open("/policy/edit");
    let (id, base) = (field(&editor, "fleet"), field(&editor, "base"));
    let draft = [("fleet", id.as_str()), ("base", &base), ("policy", OPEN)];
    let preview = browser.submit("/policy/edit", &draft);
    assert!(preview.to_lowercase().contains(&undone.to_lowercase()), "{undone}: {preview}");
    assert_eq!(admin.json(&["fleet", "policy", "show"])["rules"], json!([]));

    let sign = field(&preview, "sign");
    let signed = browser.submit("/policy/edit", &[&draft[..], &[("sign", &sign)]].concat());
    assert!(signed.contains("Signed the new policy"), "{signed}");
    assert_eq!(admin.json(&command)["changed"], false);
}

#[test]
fn a_member_is_changed_on_the_same_terms_on_every_route() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    set_policy(admin, OPEN);
    let worker = member("worker", &invite(admin, &["--tag", "production"]));
    until_members(admin, 2);
    let (browser, id) = (Browser::of(admin), worker.node_id());

    // A form that was left open must not give a removed tag back.
    let basis = field(&browser.open(&format!("/fleet/retag?id={id}")), "basis");
    assert_eq!(admin.json(&["fleet", "retag", "worker", "staging", "--dry-run"])["basis"], basis);
    admin.json(&["fleet", "retag", "worker", "staging"]);
    let command = ["fleet", "retag", "worker", "production,backup", "--basis", &basis];
    let body = json!({"member": "worker", "tags": ["production", "backup"], "basis": basis});
    let refusal = same_refusal(admin, &command, ("/v1/fleets/assign", &body), "stale_sequence");
    let form =
        [("fleet", "research"), ("id", &id), ("tags", "production, backup"), ("basis", &basis)];
    let page = browser.submit("/fleet/retag", &form).to_lowercase();
    assert!(page.contains(&refusal), "{page}");

    // An invitation must not take a running member's name unasked.
    let command = ["fleet", "invite", "--name", "worker"];
    let request = ("/v1/fleets/invite", &json!({"name": "worker"}));
    let undone = same_plan(admin, &command, request, "undoes");
    same_refusal(admin, &command, request, "would_undo");
    let form = [("fleet", "research"), ("name", "worker"), ("validity", "30d")];
    let page = browser.submit("/invite", &form);
    assert!(page.contains(&undone) && !page.contains("Created invitation"), "{page}");

    // A rename takes the member out of the rules for its name.
    let request = ("/v1/fleets/assign", &json!({"member": "worker", "name": "w2"}));
    let change = same_plan(admin, &["fleet", "rename", "worker", "w2"], request, "changes");
    let page =
        browser.submit("/fleet/rename", &[("fleet", "research"), ("id", &id), ("new_name", "w2")]);
    assert!(page.contains("w2"), "{change}: {page}");

    until("the retag is in the audit log", || {
        admin.run(&["audit", "log"]).stdout.contains("tag:staging")
    });
}

#[test]
fn an_old_view_of_a_grant_cannot_undo_its_revocation_on_any_route() {
    let fleet = Fleet::new();
    let (owner, guest) = (&fleet.admin, agent("guest", &fleet.url));
    establish_trust(&guest, owner, "laptop");
    let (browser, id) = (Browser::of(owner), guest.node_id());
    let basis = field(&browser.open(&format!("/agents/{id}")), "basis");

    let request = ("/v1/trust/revoke", &json!({"peer": id}));
    let lost = same_plan(owner, &["trust", "revoke", &id], request, "losses");
    assert_eq!(lost, "guest: all services");
    assert_eq!(owner.json(&["trust", "show", &id])["trust"]["state"], "mutual");
    owner.json(&["trust", "revoke", &id, "--yes"]);
    guest.until_json(&["trust", "show", "laptop"], |it| it["trust"]["state"] == "revoked_by_peer");
    guest.json(&["handshake", "laptop"]);
    owner.until_json(&["pending"], |pending| pending["requests"][0]["was_refused"] == true);

    let command = ["approve", &id, "--allow", "db", "--basis", &basis];
    let body = json!({"peer": id, "services": ["db"], "basis": basis});
    let refusal = same_refusal(owner, &command, ("/v1/approve", &body), "stale_sequence");
    let page = browser.submit("/grant", &[("peer", &id), ("services", "db"), ("basis", &basis)]);
    assert!(page.to_lowercase().contains(&refusal), "{page}");
}
