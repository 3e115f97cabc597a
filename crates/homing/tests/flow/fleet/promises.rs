//! A seeded history of saves, fetches and events on real daemons, which are killed along the way.
//!
//! The model knows only what the commands have reported. Whatever was reported as done must be read
//! back, and whatever is gone must have been agreed to or reported.

use std::fs;

use homing_testing::until;
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, text};
use crate::support::Home;

/// Events of this size fill a subscriber's queue within two bursts.
const EVENT_BYTES: usize = 32_000;
const BURST: usize = 80;

#[derive(Clone, Copy, Debug)]
enum Act {
    Save,
    SaveEmptyFolder,
    Fetch,
    Edit,
    Tidy,
    Burst,
    ReadEvents,
    RestartPublisher,
    ToggleKeeper,
    ToggleReader,
}

/// A daemon that can be switched off.
struct Host {
    home: Home,
    is_up: bool,
}

impl Host {
    fn set_up(&mut self, is_up: bool) {
        match (self.is_up, is_up) {
            (true, false) => self.home.kill(),
            (false, true) => self.home.start(&LOOPBACK),
            _ => {}
        }
        self.is_up = is_up;
    }
}

struct World {
    _fleet: Fleet,
    publisher: Host,
    keeper: Host,
    reader: Host,
    /// The last version whose save has succeeded.
    saved: String,
    saves: usize,
    /// What the reader's user has written into its copy.
    edit: Option<String>,
    /// The events that were accepted for the reader and are unread, and the number that were refused.
    accepted: Vec<String>,
    refused: u64,
    events: usize,
}

impl World {
    fn new() -> Self {
        let fleet = Fleet::new();
        let token = invite(&fleet.admin, &[]);
        let [publisher, keeper, reader] = ["publisher", "keeper", "reader"]
            .map(|name| Host { home: member(name, &token), is_up: true });
        let keep = json!({"topic": "builds", "keep": true});
        reader.home.request("/v1/topics/keep", Some(&keep)).unwrap();
        publisher.home.until_ok(&["ping", "reader"]);
        publisher.home.until_json(&["topic", "list"], |it| it["subscribers"][0].is_object());

        let mut world = Self {
            _fleet: fleet,
            publisher,
            keeper,
            reader,
            saved: String::new(),
            saves: 0,
            edit: None,
            accepted: Vec::new(),
            refused: 0,
            events: 0,
        };
        until("the first save", || world.save());
        world
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Save if self.keeper.is_up => until("a save", || self.save()),
            Act::Save => assert!(!self.save(), "a save succeeded without its keeper"),
            Act::SaveEmptyFolder => self.save_empty_folder(),
            Act::Fetch => self.fetch(),
            Act::Edit => self.edit(),
            Act::Tidy => {
                let refusal = self.publisher.home.failure(&["ref", "withdraw", "model"]);
                assert_eq!(refusal["code"], "would_undo");
            }
            Act::Burst => self.burst(),
            Act::ReadEvents => self.read_events(),
            Act::RestartPublisher => {
                [false, true].into_iter().for_each(|it| self.publisher.set_up(it))
            }
            Act::ToggleKeeper => self.keeper.set_up(!self.keeper.is_up),
            Act::ToggleReader => self.reader.set_up(!self.reader.is_up),
        }
    }

    fn save(&mut self) -> bool {
        self.saves += 1;
        let (folder, step) = (self.publisher.home.path("state"), format!("step {}", self.saves));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("weights"), &step).unwrap();

        let save = ["publish", "model", "--file", folder.to_str().unwrap(), "--keepers", "keeper"];
        let is_done = self.publisher.home.run(&save).code == 0;
        if is_done {
            self.saved = step;
        }
        is_done
    }

    fn save_empty_folder(&self) {
        let folder = self.publisher.home.path("unmounted");
        fs::create_dir_all(&folder).unwrap();
        let refusal =
            self.publisher.home.failure(&["publish", "model", "--file", folder.to_str().unwrap()]);
        assert_eq!(refusal["code"], "would_undo");
    }

    fn edit(&mut self) {
        let edit = format!("tuned after {}", self.saved);
        if fs::write(self.reader.home.path("model/weights"), &edit).is_ok() {
            self.edit = Some(edit);
        }
    }

    fn fetch(&mut self) {
        self.reader.set_up(true);
        let (reader, folder) = (&self.reader.home, self.reader.home.path("model"));
        let fetch = ["fetch", "publisher/model", "-o", folder.to_str().unwrap()];
        let weights = || fs::read_to_string(folder.join("weights")).unwrap_or_default();

        let mut command = fetch.to_vec();
        if let Some(edit) = self.edit.take() {
            reader.until_error(&fetch, "already_exists");
            assert_eq!(weights(), edit);
            command.push("--force");
        }
        until("the last save is read back", || {
            reader.run(&command).code == 0 && weights() == self.saved
        });
    }

    fn burst(&mut self) {
        for _ in 0..BURST {
            self.events += 1;
            let event = format!("{:EVENT_BYTES$}", self.events);
            let request = json!({"topic": "builds", "text": event});
            match self.publisher.home.request("/v1/topics/publish", Some(&request)) {
                Ok(_) => self.accepted.push(event.trim().to_owned()),
                Err(error) => {
                    assert!(error.to_string().contains("cannot be kept for reader"), "{error}");
                    self.refused += 1;
                }
            }
        }
    }

    /// Reads up to one more event, so that every gap lies before it.
    fn read_events(&mut self) {
        self.reader.set_up(true);
        let (mut got, mut missed) = (Vec::new(), 0);
        let mut read = |count: usize| {
            let count = count.to_string();
            let done = self.reader.home.run(&[
                "topic",
                "sub",
                "builds",
                "--count",
                &count,
                "--json",
                "--timeout",
                "2m",
            ]);
            assert_eq!(done.code, 0, "{}", done.stderr);
            for line in done.stdout.lines() {
                let message: Value = line.parse().unwrap();
                match message["missed"].as_u64() {
                    Some(count) => missed += count,
                    None => got.push(text(&message["text"]).trim().to_owned()),
                }
            }
        };
        if !self.accepted.is_empty() {
            read(self.accepted.len());
        }
        self.publisher.home.until_json(&["outbox"], |it| it["messages"] == json!([]));
        self.publisher.home.json(&["topic", "pub", "builds", "last"]);
        read(1);

        self.accepted.push("last".to_owned());
        assert_eq!(got, std::mem::take(&mut self.accepted));
        assert_eq!(missed, std::mem::take(&mut self.refused));
    }
}

fn run(acts: impl IntoIterator<Item = Act>) {
    let mut world = World::new();
    for act in acts.into_iter().chain([Act::ReadEvents]) {
        println!("{act:?}");
        world.act(act);
    }

    // The last save outlives its host.
    world.keeper.set_up(true);
    world.publisher.set_up(false);
    world.fetch();
}

/// Draws acts with a linear congruential generator.
fn draw(mut seed: u64, steps: usize) -> Vec<Act> {
    use Act::*;
    let acts = [
        Save,
        Save,
        SaveEmptyFolder,
        Fetch,
        Edit,
        Tidy,
        Burst,
        Burst,
        ReadEvents,
        RestartPublisher,
        ToggleKeeper,
        ToggleReader,
    ];
    let next = |_| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        acts[(seed >> 33) as usize % acts.len()]
    };
    (0..steps).map(next).collect()
}

#[test]
fn a_short_history_with_a_full_queue_and_an_edit() {
    use Act::*;
    run([
        Fetch,
        Edit,
        ToggleReader,
        Burst,
        Burst,
        RestartPublisher,
        Burst,
        SaveEmptyFolder,
        Tidy,
        Save,
    ]);
}

#[test]
fn seeded_histories_lose_nothing_unreported() {
    // A save waits a minute for a keeper that is off, so the histories run side by side.
    std::thread::scope(|scope| {
        for seed in [1, 2] {
            let history = std::thread::Builder::new().name(format!("seed {seed}"));
            history.spawn_scoped(scope, move || run(draw(seed, 24))).unwrap();
        }
    });
}
