//! Registries that are joined, or share a database, give the same answers.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use homing_testing::{postgres, skip, until};
use homing_types::ipns::{IpnsContent, validity_text};
use homing_types::{IdentityKey, IpnsRecord, ReferenceName, Wall};
use serde_json::{Value, json};

use super::support::{IPNS, Listed, Registry, card};
use crate::support::{Home, Running, agent, relay};

const OFFICIAL: &str = "io.modelcontextprotocol.registry/official";
const HOUR: Duration = Duration::from_secs(3_600);

fn ipns(key: &IdentityKey, sequence: u64, lifetime: Duration) -> IpnsRecord {
    let now = Wall::default().after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap());
    let (value, validity) = (b"/ipfs/bafkqaaly".to_vec(), validity_text(now.after(lifetime)));
    IpnsContent { value, sequence, validity, ttl: Duration::ZERO }.sign(key).unwrap()
}

fn put(at: &Registry, record: &IpnsRecord) -> u16 {
    at.send(&format!("PUT /routing/v1/ipns/{}", record.name()), IPNS, record.bytes()).0
}

fn serves(at: &Registry, record: &IpnsRecord) -> bool {
    at.get(&format!("/routing/v1/ipns/{}", record.name())).1 == record.bytes()
}

/// Waits until `other` describes an agent as `first` does, apart from how and when it came.
#[track_caller]
fn agree(first: &Registry, other: &Registry, agent: &Listed, word: &str) {
    let signed = |entity: &Value| {
        let mut fields = entity.as_object().unwrap().clone();
        fields.retain(|name, _| !["found", "source", "registered", "updated"].contains(&&**name));
        fields
    };
    let wanted = signed(&first.json(&agent.path()));
    other.until(&agent.path(), |entity| signed(entity) == wanted);
    assert_eq!(other.get(&format!("{}/card", agent.path())), (200, agent.card.clone()));
    assert_eq!(other.search(&json!({"query": word})), std::slice::from_ref(&agent.id));
    let servers = format!("/v0.1/servers?search={}", agent.id);
    let [here, there] = [first, other].map(|it| it.json(&servers)["servers"][0]["server"].clone());
    assert!(here.is_object() && here == there, "{here} {there}");
}

#[track_caller]
fn knows_withdrawal(at: &Registry, agent: &Listed) {
    at.until(&agent.path(), |answer| answer["status"] == 410);
    let list = at.json(&format!("/v0.1/servers?include_deleted=true&search={}", agent.id));
    assert_eq!(list["servers"][0]["_meta"][OFFICIAL]["status"], "deleted", "{list}");
}

#[test]
fn a_chain_of_three_agrees_and_outlives_each_of_its_registries() {
    let first = Registry::start(&[]);
    // This card needs three messages.
    let oracle = Listed::register("oracle", &"hurricanes ".repeat(10_000), &first);
    oracle.beat(&first);
    let key = IdentityKey::from_seed([7; 32]);
    let [early, late] = [1, 2].map(|sequence| ipns(&key, sequence, HOUR));
    assert_eq!(put(&first, &early), 200);
    let second = Registry::start(&["--peer", &first.ticket()]);
    let third = Registry::start(&["--peer", &second.ticket()]);
    agree(&first, &third, &oracle, "hurricanes");
    oracle.beat(&third);
    agree(&third, &first, &oracle, "hurricanes");

    // The ends have found each other, so they do without the one that joined them.
    let first_id = first.home.node_id();
    third.until("/v1/network/peers", |peers| peers.to_string().contains(&first_id));
    let second = second.kill();
    let pilot = Listed::register("pilot", "harbours", &third);
    agree(&third, &first, &pilot, "harbours");
    assert_eq!(put(&first, &late), 200);
    oracle.withdraw(&first);
    knows_withdrawal(&third, &oracle);
    until("the third has the later record", || serves(&third, &late));

    // One that was off comes back on another port and without a flag, when the first is gone.
    drop(first);
    std::fs::remove_file(second.path("last-port")).unwrap();
    let second = Registry::start_in(second, &[]);
    agree(&third, &second, &pilot, "harbours");
    knows_withdrawal(&second, &oracle);
    until("the second has the later record", || serves(&second, &late));
    assert_eq!(put(&second, &early), 409);
}

#[test]
fn a_registry_prints_how_to_join_it_and_explains_its_http_port() {
    let home = Home::new();
    let mut command = home.command(&["registry", "serve", "--listen", "127.0.0.1:0"]);
    let mut first = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(first.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let printed = lines.find(|line| line.contains("homing registry serve")).unwrap();
    let flags: Vec<_> = printed.split_whitespace().skip(3).collect();
    let second = Registry::start(&flags);
    let id = home.node_id();
    second.until("/v1/network/peers", |peers| peers.to_string().contains(&id));

    let url = format!("http://{}", second.listen);
    let refused = Home::new().failure(&["registry", "serve", "--peer", &url]).to_string();
    assert!(refused.contains(&second.listen) && refused.contains("ticket"), "{refused}");
    let warned = Registry::start(&["--peer", &second.listen]);
    let log = std::fs::read_to_string(warned.home.path("run.log")).unwrap();
    assert!(log.contains(&format!("{} is a registry's HTTP port", second.listen)), "{log}");
}

#[test]
fn a_registry_that_has_only_a_url_is_copied_and_its_hits_can_be_opened() {
    let first = Registry::start(&[]);
    let second = Registry::start(&["--registry", &format!("http://{}", first.listen)]);
    let oracle = Listed::register("oracle", "hurricanes", &first);
    let hits = second.search(&json!({"query": "hurricanes", "federated": true}));
    assert_eq!(hits, std::slice::from_ref(&oracle.id));
    assert_eq!(second.get(&format!("{}/card", oracle.path())), (200, oracle.card.clone()));
    oracle.beat(&first);
    agree(&first, &second, &oracle, "hurricanes");
    oracle.withdraw(&first);
    knows_withdrawal(&second, &oracle);
}

#[test]
fn another_registry_shows_only_the_published_members() {
    let (_relay, url) = relay();
    let admin = agent("admin", &url);
    admin.json(&["fleet", "create", "research"]);
    let token = |tag: &str| {
        let invitation = admin.json(&["fleet", "invite", "research", "--tag", tag]);
        invitation["token"].as_str().unwrap().to_owned()
    };
    let inside = Registry::start(&["--join", &token("registry"), "--publish", "tag:shop"]);
    let [secret, shop] = ["secret", "shop"].map(|name| {
        let mut home = Home::new();
        let file = home.path("own-card.json").display().to_string();
        std::fs::write(&file, card(&format!("{name}word"))).unwrap();
        home.start(&["--hostname", name, "--join", &token(name), "--card", &file]);
        let path = format!("/v1/entities/{}", home.node_id());
        inside.until(&path, |entity| entity["summary"] == format!("{name}word"));
        (home, path)
    });
    let outside = Registry::start(&["--peer", &inside.ticket()]);
    // This comes last in the journal, so everything before it has been read.
    let oracle = Listed::register("oracle", "hurricanes", &inside);
    agree(&inside, &outside, &oracle, "hurricanes");
    outside.until(&shop.1, |entity| entity["summary"] == "shopword");
    assert!(outside.search(&json!({"query": "secretword", "federated": true})).is_empty());
    // Its node has heard of every member, and a lookup does not bring one in either.
    outside.home.until_ok(&["resolve", &secret.0.node_id()]);
    assert_eq!(outside.get(&secret.1).0, 404);
    assert_eq!(outside.get(&format!("{}/card", secret.1)).0, 404);
    assert!(!outside.json("/v1/entities").to_string().contains("secret"));
}

#[test]
fn an_ipns_name_does_not_return_after_its_end_or_its_withdrawal() {
    let registry = Registry::start(&[]);
    let key = IdentityKey::from_seed([8; 32]);
    let (old, last) = (ipns(&key, 1, HOUR), ipns(&key, 2, Duration::from_secs(3)));
    assert_eq!([put(&registry, &old), put(&registry, &last)], [200, 200]);
    let registry = Registry::start_in(registry.kill(), &[]);
    until("the last record has expired", || !serves(&registry, &last));
    assert_eq!(put(&registry, &old), 409);
    assert!(!serves(&registry, &old));

    let mut owner = Home::new();
    owner.start(&["--peer", &registry.ticket()]);
    let identity = homing_home::identity_file::load(&owner.path("identity.json")).unwrap();
    let key = "model".parse::<ReferenceName>().unwrap().derive_key(&identity, 0);
    let delegated = ipns(&key, u64::MAX / 2, HOUR);
    let has = |value: &str| {
        let (_, bytes) = registry.get(&format!("/routing/v1/ipns/{}", delegated.name()));
        IpnsRecord::verify_expired(&bytes, delegated.name())
            .is_ok_and(|it| it.value_text() == value)
    };
    owner.json(&["publish", "model", "/ipfs/bafkqaaly"]);
    until("the registry has the reference", || has("/ipfs/bafkqaaly"));
    owner.json(&["ref", "withdraw", "model", "--yes"]);
    until("the registry has the withdrawal", || has("/ipfs/bafkqaaa"));
    assert_eq!(put(&registry, &delegated), 409);
    assert!(has("/ipfs/bafkqaaa"));
}

#[test]
fn a_record_that_was_looked_up_follows_its_agent() {
    let (mut seed, mut worker) = (Home::new(), Home::new());
    seed.start(&["--listen", "127.0.0.1:0"]);
    let ticket = seed.json(&["info"])["ticket"].as_str().unwrap().to_owned();
    worker.start(&["--listen", "127.0.0.1:0", "--peer", &ticket]);
    let registry = Registry::start(&["--peer", &ticket]);
    let id = worker.node_id();
    registry.until(&format!("/v1/entities/{id}"), |entity| entity["status"] == "active");
    worker.json(&["expose", "9", "--name", "brand-new"]);
    registry.until("/v1/entities?services=brand-new", |page| page["items"][0]["node_id"] == id);
}

#[test]
fn instances_on_one_postgresql_agree_and_join_another_registry() {
    let folder = match postgres::start_cluster(false) {
        Ok(folder) => folder.display().to_string().replace('/', "%2F"),
        Err(reason) => return skip("registries on PostgreSQL", &reason),
    };
    let database = format!("postgres://postgres@localhost/postgres?host={folder}");
    let [one, other] = [(); 2].map(|()| Registry::start(&["--database", &database]));
    let oracle = Listed::register("oracle", "hurricanes", &one);
    agree(&one, &other, &oracle, "hurricanes");
    // The other has cached its answer by now.
    oracle.beat(&one);
    agree(&one, &other, &oracle, "hurricanes");
    let key = IdentityKey::from_seed([9; 32]);
    let [early, late] = [1, 2].map(|sequence| ipns(&key, sequence, HOUR));
    assert_eq!(put(&one, &late), 200);
    assert!(serves(&other, &late));
    assert_eq!(put(&other, &early), 409);

    drop(one);
    let embedded = Registry::start(&["--peer", &other.ticket()]);
    agree(&other, &embedded, &oracle, "hurricanes");
    until("the third has the record", || serves(&embedded, &late));
    let pilot = Listed::register("pilot", "harbours", &embedded);
    agree(&embedded, &other, &pilot, "harbours");
    oracle.withdraw(&embedded);
    knows_withdrawal(&other, &oracle);
}
