//! `NAME.FLEET` in the gateway and DNS, the caller's tags in services, and fleets in searches.

use std::io::{Read, Write};
use std::net::TcpStream;

use homing_testing::until;
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, ping, text, until_members};
use crate::flow::dns::dig;
use crate::flow::expose::{Web, seen};
use crate::support::{Home, agent, listening};

/// Returns the body of a successful response.
fn get(server: &str, target: &str) -> Result<String, Value> {
    let host = target.strip_prefix("http://").map_or(server, |rest| rest.trim_end_matches('/'));
    let mut stream = TcpStream::connect(server).unwrap();
    write!(stream, "GET {target} HTTP/1.0\r\nHost: {host}\r\nHoming-Peer-Tags: admin\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
        _ => Err(response.into()),
    }
}

#[test]
fn a_member_name_works_everywhere_and_services_see_the_callers_tags() {
    let Fleet { admin, url, .. } = &Fleet::new();
    let _namesake = agent("laptop", url);
    let token = invite(admin, &["--tag", "worker,gpu"]);
    let mut worker = Home::new();
    let flags = ["--hostname", "worker-3", "--join", &token, "--set", "dns.listen=127.0.0.1:0"];
    worker.start(&[&flags[..], &LOOPBACK].concat());
    for name in
        ["laptop.research", "laptop", "agent://Laptop.Research/", "laptop.research.agent.internal"]
    {
        assert_eq!(worker.until_ok(&["resolve", name])["node_id"], admin.node_id(), "{name}");
    }

    worker.json(&["wait", "direct", "laptop.research", "--timeout", "60s"]);
    assert!(worker.run(&["status", "laptop.research"]).stdout.contains("fleet policy"));

    let web = Web::start(&admin.path("gate"));
    admin.json(&["expose", &web.port.to_string(), "--name", "http"]);
    let info = worker.json(&["info"]);
    let hosts = ["laptop.research.agent.internal", "http.laptop.research.agent.internal"];
    let urls = hosts.map(|host| format!("http://{host}/"));
    for target in ["/@laptop.research/http/", &urls[0], &urls[1]] {
        let body = until("the gateway answers", || get(&text(&info["gateway"]["listen"]), target));
        let header = |name| seen(&body, &format!("homing-peer-{name}")).unwrap();
        assert_eq!(
            ["fleet", "member", "tags"].map(header),
            ["research", "worker-3.research", "gpu,worker"]
        );
    }

    let _listener =
        listening(admin, &["whoami", "--exec", "echo $HOMING_PEER_MEMBER $HOMING_PEER_TAGS"]);
    let answer = worker.run(&["connect", "laptop.research", "whoami", "--timeout", "30s"]);
    assert_eq!(answer.stdout, "worker-3.research gpu,worker\n", "{answer:?}");

    for host in hosts {
        let Some(found) = dig(text(&info["dns"]).parse().unwrap(), &["+short", "AAAA", host])
        else {
            return;
        };
        assert_eq!(found.trim(), admin.json(&["info"])["address"]);
    }
}

#[test]
fn commands_that_contact_nobody_accept_every_name_of_a_member() {
    let Fleet { admin, .. } = &Fleet::new();
    let db = member("db-1", &invite(admin, &[]));
    until_members(admin, 2);
    admin.until_ok(&["name", "alias", "store", "db-1.research"]);
    for name in ["db-1", "db-1.research", "store"] {
        assert_eq!(admin.until_ok(&["trust", "show", name])["node_id"], db.node_id());
        admin.until_ok(&["audit", "history", name]);
        let log = admin.until_ok(&["api", &format!("/v1/audit?subject={name}")]);
        assert_eq!(log["entries"][0]["subject"], db.node_id(), "{name}");
        admin.until_ok(&["fleet", "policy", "test", "laptop", name, "web"]);
    }

    admin.until_ok(&["name", "alias", "laptop", "db-1.research"]);
    assert_eq!(admin.failure(&["fleet", "remove", "laptop"])["code"], "ambiguous_name");
    assert_eq!(admin.until_ok(&["fleet", "remove", "store"])["removed"], json!([db.node_id()]));
}

#[test]
fn pooled_requests_follow_a_name_to_its_new_holder() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let gateway = text(&admin.json(&["info"])["gateway"]["listen"]);
    let mut members = Vec::new();
    for page in ["old", "new"] {
        let api = member("api", &token);
        std::fs::create_dir(api.path("site")).unwrap();
        std::fs::write(api.path("site/index.html"), page).unwrap();
        api.json(&["expose", &api.path("site").display().to_string(), "--name", "web"]);
        members.push(api);
        // Asking again and again keeps a pooled stream from ever becoming idle.
        until("the newest member answers", || match get(&gateway, "/@api.research/web/")? {
            body if body == page => Ok(()),
            body => Err(Value::from(body)),
        });
    }
}

#[test]
fn searches_show_a_membership_only_while_it_is_valid() {
    let mut registry = Home::new();
    let role = ["--set", "registry.enabled=true", "--set", "registry.listen=127.0.0.1:0"];
    registry.start(&[&role[..], &LOOPBACK].concat());
    let server = text(&registry.json(&["info"])["serving_registry"]["listen"]);
    let id = text(&registry.json(&["fleet", "create", "research"])["id"]);
    let worker = member("worker-3", &invite(&registry, &["--tag", "gpu"]));
    ping(&registry, "worker-3.research");

    let find = ["find", "--fleet", "research", "--tag", "gpu"];
    let list = format!("/v1/entities?fleet={id}&tags=gpu");
    let entity = format!("/v1/entities/{}", worker.node_id());
    let until_value = |target: &str, pointer, expected: Option<Value>| {
        until("the name resolves", || {
            let value: Value = serde_json::from_str(&get(&server, target)?).unwrap();
            if value.pointer(pointer) == expected.as_ref() { Ok(()) } else { Err(value) }
        });
    };
    until_value(&list, "/items/0/fleets/0/tags", Some(json!(["gpu"])));
    until_value(&entity, "/fleets/0/id", Some(json!(id)));
    worker.until_json(&find, |found| found["hits"][0]["name"] == "worker-3");

    // A stopped member cannot take the membership out of its record.
    drop(worker);
    registry.json(&["fleet", "remove", "worker-3"]);
    until_value(&list, "/items/0", None);
    until("the former member is not shown", || {
        get(&server, &entity).is_err_and(|answer| answer.to_string().contains("not_found"))
    });
    assert_eq!(registry.json(&find)["hits"], json!([]));
}

#[test]
fn a_member_that_returns_with_only_its_key_shows_its_name() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let mut worker = member("worker", &token);
    until_members(admin, 2);
    worker.kill();
    let mut restored = worker.with_same_key();
    restored.start(&[&["--join", &token], &LOOPBACK[..]].concat());
    restored.until_json(&["info"], |info| info["name"] == "worker");
    assert_eq!(restored.json(&["status"])["agent"]["name"], "worker");
}
