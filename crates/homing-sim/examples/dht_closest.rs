//! Times the selection of the 20 closest contacts: `cargo run --release -p homing-sim --example
//! dht_closest`.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use std::hint::black_box;
use std::time::Instant;

use homing_dht::Contact;
use homing_dht::table::Table;
use homing_sim::dht::value::SimLocator;
use homing_types::{Mono, NodeId};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

fn random(rng: &mut ChaCha8Rng) -> NodeId {
    let mut id = NodeId([0; 32]);
    rng.fill_bytes(&mut id.0);
    id
}

fn main() {
    let mut rng = ChaCha8Rng::from_seed([5; 32]);
    for k in [20, 5_000] {
        let mut table = Table::new(random(&mut rng), k, false);
        for handle in 0..5_000 {
            let contact = Contact { id: random(&mut rng), place: SimLocator { handle, group: 0 } };
            table.admit(&contact, Mono(1));
        }
        let targets: Vec<_> = (0..1_000).map(|_| random(&mut rng)).collect();
        let mut fastest = f64::MAX;
        for _ in 0..20 {
            let start = Instant::now();
            for target in &targets {
                black_box(table.closest(target, 20, None));
            }
            fastest = fastest.min(start.elapsed().as_secs_f64() * 1e9 / targets.len() as f64);
        }
        println!("closest 20 of {} contacts (5000 offered): {fastest:.0} ns", table.len());
    }
}
