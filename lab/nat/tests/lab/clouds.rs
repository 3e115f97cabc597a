//! Fleets without a relay, on machines whose private addresses a cloud maps to public ones.

use std::cell::Cell;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::PortRestricted;
use homing_nat_lab::topology::{Lab, Router};
use homing_testing::daemon::MULTICAST_DNS;
use homing_testing::web::Server;
use serde_json::Value;

use crate::harness::{Notes, Scenario};
use crate::members::{Caller, EXPOSE_WEB, invite, serve, wait};
use crate::world::{Machine, status};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::sixty_members_in_three_clouds_are_all_replaced_without_a_relay",
        needs_binary: true,
        run: all_replaced,
    },
    Scenario {
        name: "a_token_leads_to_members_in_other_clouds_while_the_founder_is_off",
        needs_binary: true,
        run: founder_off,
    },
    Scenario {
        name: "only_a_cloud_machine_whose_port_is_open_serves_the_dht",
        needs_binary: true,
        run: closed_port,
    },
    Scenario { name: "a_removed_member_is_no_contact_any_more", needs_binary: true, run: removed },
    Scenario {
        name: "neighbours_in_a_cloud_use_their_private_addresses",
        needs_binary: true,
        run: neighbours,
    },
    Scenario {
        name: "cloud_machines_stand_in_before_older_ones_behind_nats",
        needs_binary: true,
        run: open_stand_ins,
    },
];

const MEMBERS: usize = 60;
const PORT: u16 = 41_641;
const NAME: &str = "fleet.lab.test";
/// The share of first calls that must succeed.
const SUCCESS_MIN: f64 = 0.99;

struct Clouds {
    lab: Lab,
    gateways: Vec<Router>,
    /// The address that [`NAME`] has.
    named: Cell<Ipv4Addr>,
}

struct Member {
    caller: Caller,
    public: Ipv4Addr,
    _server: Server,
}

impl Clouds {
    fn new() -> Result<Self> {
        let lab = Lab::new()?;
        let gateways = (0..3).map(|_| lab.router(PortRestricted, lab.public()));
        let gateways = gateways.collect::<Result<_>>()?;
        Ok(Self { lab, gateways, named: Cell::new(Ipv4Addr::UNSPECIFIED) })
    }

    /// Starts a member that knows its public address, and founds a fleet there.
    fn founder(&self) -> Result<Member> {
        let mut founder = self.rent(0, "founder", Some(PORT))?;
        founder.start(&["--set", &format!("public_address={}", founder.place())])?;
        founder.agent().json(&["fleet", "create", "lab"])?;
        Ok(founder)
    }

    /// Prepares a machine in one of the clouds. Its security group admits `port`.
    fn rent(&self, cloud: usize, name: &str, port: Option<u16>) -> Result<Member> {
        let gateway = &self.gateways[cloud % self.gateways.len()];
        let host = self.lab.host(gateway.lan())?;
        let public = gateway.map_address(&host, port)?;
        host.namespace().hosts(&format!("{} {NAME}\n", self.named.get()))?;
        let mut agent = Agent::new(&host, name)?;
        agent.variables.push((MULTICAST_DNS, "false".into()));
        agent.configure(&format!(
            "listen = \"0.0.0.0:{PORT}\"\n[dht]\nmode = \"cluster\"\ncluster_size = 16\n"
        ))?;
        let machine = Machine { agent, host, routers: Vec::new() };
        Ok(Member { _server: serve(&machine, name)?, public, caller: Caller::on(machine)? })
    }

    fn start(&self, cloud: usize, name: &str, flags: &[&str]) -> Result<Member> {
        let mut member = self.rent(cloud, name, Some(PORT))?;
        member.start(flags)?;
        Ok(member)
    }

    /// Kills a member's host, and starts it in `cloud` with only its key and a token.
    fn replace(&self, member: &mut Member, cloud: usize, token: &str) -> Result<()> {
        let mut next = self.rent(cloud, member.agent().name(), Some(PORT))?;
        next.agent().copy_key_of(member.agent())?;
        member.caller.machine.agent.kill()?;
        next.start(&["--join", token])?;
        *member = next;
        Ok(())
    }

    fn point_name_at(&self, target: Ipv4Addr, members: &[Member]) -> Result<()> {
        self.named.set(target);
        let entry = format!("{target} {NAME}\n");
        members.iter().try_for_each(|it| it.caller.machine.host.namespace().hosts(&entry))
    }
}

impl Member {
    fn agent(&self) -> &Agent {
        self.caller.agent()
    }

    fn start(&mut self, flags: &[&str]) -> Result<()> {
        self.caller.machine.agent.start(&[], &[&EXPOSE_WEB[..], flags].concat())
    }

    fn call(&self, target: &str) -> Result<String, String> {
        self.caller.client().get(&format!("/@{target}/web/work"))
    }

    fn place(&self) -> String {
        format!("{}:{PORT}", self.public)
    }

    fn role(&self) -> Result<Value> {
        Ok(self.agent().json(&["dht", "stats"])?["role"].take())
    }

    /// Waits until it serves the DHT at its public address.
    fn until_serving(&self) -> Result<()> {
        wait(&format!("{} serves at its public address", self.agent().name()), || {
            let info = self.agent().json(&["info"])?;
            ensure!(info["direct"][0] == self.place() && info["dht"]["role"] == "server", "{info}");
            Ok(())
        })
    }

    fn contacts(&self) -> Result<Vec<String>> {
        let listed = self.agent().json(&["dht", "peers"])?;
        let peers = listed["peers"].as_array().context("a list of peers")?;
        Ok(peers.iter().filter_map(|it| it["place"].as_str().map(str::to_owned)).collect())
    }
}

fn all_replaced(notes: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let mut members = vec![clouds.start(0, "m0", &[])?];
    clouds.point_name_at(members[0].public, &members)?;
    let founder = members[0].agent();
    founder.json(&["fleet", "create", "lab"])?;
    let entry = format!("{NAME}:{PORT}");
    let invited = founder.json(&["fleet", "invite", "lab", "--tag", "worker", "--peer", &entry])?;
    let token = invited["token"].as_str().context("a token")?;
    for index in 1..MEMBERS {
        members.push(clouds.start(index, &format!("m{index}"), &["--join", token])?);
    }
    members.iter().try_for_each(Member::until_serving)?;
    members[1].agent().json(&["publish", "model", "/weights/7"])?;
    let reference = format!("{}/model", members[1].agent().node_id()?);

    let mut failures = Vec::new();
    for index in 0..MEMBERS {
        // The name moves on before its member's turn, and so always points at one that runs.
        if clouds.named.get() == members[index].public {
            clouds.point_name_at(members[(index + 20) % MEMBERS].public, &members)?;
        }
        clouds.replace(&mut members[index], index + 1, token)?;
        let (moved, other) = (&members[index], &members[(index + 31) % MEMBERS]);
        let far = &members[(index + 47) % MEMBERS];
        let calls = [
            (moved, far.agent().name()),
            (moved, "tag:worker"),
            (other, moved.agent().name()),
            (other, "tag:worker"),
        ];
        for (caller, target) in calls {
            let failure = caller.call(target).err();
            failures
                .extend(failure.map(|it| format!("{} to {target}: {it}", caller.agent().name())));
        }
    }
    let calls = 4 * MEMBERS;
    notes.add(format!("{} of {calls} first calls failed", failures.len()));
    ensure!(failures.len() as f64 <= (1.0 - SUCCESS_MIN) * calls as f64, "{failures:#?}");

    members.iter().try_for_each(Member::until_serving)?;
    let found = members[MEMBERS - 1].agent().run(&["resolve", &reference, "-o", "name"])?;
    ensure!(found.stdout.trim() == "/weights/7", "the reference: {}", found.describe());
    outsiders_learn_nothing(&clouds, &members[30], &members[5])
}

/// Has an agent and a registry join through `known`, and look for `sought`.
fn outsiders_learn_nothing(clouds: &Clouds, known: &Member, sought: &Member) -> Result<()> {
    let (place, id) = (known.place(), sought.agent().node_id()?);
    for role in [&[][..], &["--set", "registry.enabled=true"]] {
        let outsider = clouds.start(0, "outsider", &[&["--peer", &place], role].concat())?;
        // This shows that it is linked, because the member has dialled it back.
        outsider.until_serving()?;
        for command in [&["resolve", &id][..], &["dht", "lookup", &id]] {
            let answer = outsider.agent().run(&[command, &["--timeout", "3s"]].concat())?;
            ensure!(!answer.ok(), "an outsider has found a member: {}", answer.stdout);
        }
        let contacts = outsider.contacts()?;
        ensure!(contacts.is_empty(), "an outsider has the contacts {contacts:?}");
    }
    Ok(())
}

fn founder_off(_: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let mut founder = clouds.founder()?;
    let first = invite(founder.agent(), "client")?;
    let one = clouds.start(1, "one", &["--join", &first])?;
    let two = clouds.start(2, "two", &["--join", &first])?;
    wait("both members stand in", || {
        let status = founder.agent().json(&["status"])?;
        ensure!(status["stand_ins"].as_array().is_some_and(|all| all.len() == 2), "{status}");
        Ok(())
    })?;
    let token = invite(founder.agent(), "worker")?;
    founder.caller.machine.agent.kill()?;

    let mut worker = clouds.start(0, "worker", &["--join", &token])?;
    wait("the new member is reached", || one.call("worker"))?;
    clouds.replace(&mut worker, 1, &token)?;
    wait("the moved member is reached", || two.call("tag:worker"))?;
    outsiders_learn_nothing(&clouds, &one, &two)?;

    let mut open = clouds.rent(2, "open", Some(PORT))?;
    open.start(&["--join", &token, "--set", "dht.open=true"])?;
    let guest = clouds.start(0, "guest", &["--peer", &open.place()])?;
    wait("an open member answers an outsider", || guest.agent().json(&["dht", "lookup", "two"]))?;
    Ok(())
}

fn closed_port(_: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let seed = clouds.start(0, "seed", &[])?;
    let mut closed = clouds.rent(1, "closed", None)?;
    let claim = format!("public_address={}", closed.place());
    closed.start(&["--peer", &seed.place(), "--set", &claim])?;
    let open = clouds.start(2, "open", &["--peer", &seed.place()])?;
    open.until_serving()?;
    // The seed has now been dialled back by two strangers.
    seed.until_serving()?;
    wait("the client's record is stored", || open.agent().json(&["dht", "lookup", "closed"]))?;
    wait("the client knows both servers at their public addresses", || {
        let (mut contacts, mut expected) = (closed.contacts()?, [seed.place(), open.place()]);
        contacts.sort();
        expected.sort();
        ensure!(contacts == expected, "{contacts:?}");
        Ok(())
    })?;
    ensure!(closed.role()? == "client", "a machine that nobody can dial serves the DHT");
    ensure!(seed.contacts()? == [open.place()], "the seed has {:?}", seed.contacts()?);
    Ok(())
}

fn removed(_: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let founder = clouds.founder()?;
    let token = invite(founder.agent(), "worker")?;
    let stays = clouds.start(1, "stays", &["--join", &token])?;
    let goes = clouds.start(2, "goes", &["--join", &token])?;
    for member in [&founder, &stays] {
        wait("it is a contact", || {
            ensure!(member.contacts()?.contains(&goes.place()));
            Ok(())
        })?;
    }
    founder.agent().json(&["fleet", "remove", "goes", "--yes"])?;
    ensure!(founder.contacts()? == [stays.place()], "a newcomer would be led to it");
    wait("the other member has forgotten it", || {
        ensure!(stays.contacts()? == [founder.place()]);
        Ok(())
    })
}

fn neighbours(_: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let founder = clouds.founder()?;
    let token = invite(founder.agent(), "worker")?;
    let one = clouds.start(1, "one", &["--join", &token])?;
    let two = clouds.start(1, "two", &["--join", &token])?;
    one.until_serving()?;
    two.until_serving()?;

    let private = format!("{}:{PORT}", two.caller.machine.host.address());
    wait("the call takes the private path", || {
        one.call("two").map_err(anyhow::Error::msg)?;
        let path = &status(one.agent(), "two")?["path"];
        ensure!(path["remote"] == private, "{path}");
        Ok(())
    })?;

    let info = one.agent().json(&["info"])?;
    ensure!(!info["health"].to_string().contains("no_relay"), "it is told to get a relay: {info}");

    // The public path is still there when the private one fails.
    let host = &two.caller.machine.host;
    host.namespace().nft(&format!(
        "table ip cut {{ chain arrive {{ type filter hook input priority 0; ip saddr {} drop; }}; }}",
        one.caller.machine.host.address()
    ))?;
    wait("the call takes the public path", || one.call("two")).map(drop)
}

fn open_stand_ins(_: &mut Notes) -> Result<()> {
    let clouds = Clouds::new()?;
    let relay_host = clouds.lab.host(clouds.lab.public())?;
    let relay = Relay::start(&relay_host)?;
    let mut founder = clouds.rent(0, "founder", None)?;
    founder.start(&["--relay", relay.url()])?;
    founder.agent().json(&["fleet", "create", "lab"])?;
    let token = invite(founder.agent(), "worker")?;

    let mut members = Vec::new();
    for (name, port) in [("a", None), ("b", None), ("c", None), ("d", None), ("open", Some(PORT))] {
        members.push(clouds.rent(1, name, port)?);
        members.last_mut().context("a member")?.start(&["--join", &token])?;
    }
    wait("the youngest member stands in", || {
        let stand_ins = &founder.agent().json(&["status"])?["stand_ins"];
        ensure!(stand_ins.to_string().contains(&members[4].place()), "{stand_ins}");
        Ok(())
    })
}
