//! The results of a gossip scenario.

use std::fmt;

use serde::Serialize;

/// The time and traffic needed to deliver a set of records.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Spread {
    /// Deliveries still outstanding at the time limit.
    pub missing: usize,
    /// Honest nodes whose table is incorrect.
    pub wrong: usize,
    /// Time until the last delivery.
    pub seconds: f64,
    /// Median time for a record to reach every node, in seconds.
    pub record_p50: f64,
    /// Longest time for a record to reach every node, in seconds.
    pub record_max: f64,
    /// Bytes per node-second, overhead included.
    pub bytes_per_node_second: f64,
    /// Bytes sent per record per node.
    pub bytes_per_delivery: f64,
    /// Bytes per delivery for pushes, pulls, announcements and reconciliation.
    pub bytes_by_kind: [f64; 4],
}

/// Traffic while no records change.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Idle {
    /// Bytes per node-second, overhead included.
    pub bytes_per_node_second: f64,
    /// Bytes that one peer sends another in 30 seconds, overhead included.
    pub bytes_per_peer_30s: f64,
}

/// How quickly late joiners catch up.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Join {
    /// Joiners that received every record.
    pub complete: usize,
    /// Time until the last joiner caught up.
    pub seconds: f64,
    /// Reconciliation rounds needed by the slowest joiner, including the initial one.
    pub rounds_max: u32,
}

/// The results of a gossip scenario.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Measurements {
    /// Honest nodes at the end.
    pub honest: usize,
    /// Links at the end.
    pub links: usize,
    /// Events handled.
    pub events: u64,
    /// Propagation of the initial records.
    pub publish: Option<Spread>,
    /// Propagation during the attack.
    pub attack: Option<Spread>,
    /// The effects of the attack.
    pub harm: Option<AttackStats>,
    /// Traffic while no records change.
    pub idle: Option<Idle>,
    /// Propagation after the partition heals.
    pub heal: Option<Spread>,
    /// How quickly late joiners catch up.
    pub join: Option<Join>,
    /// Broadcast-tree counters, summed over honest nodes.
    pub repair: Repair,
}

/// Broadcast-tree counters, summed over honest nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Repair {
    /// Duplicate records received.
    pub duplicates: u64,
    /// Records resent for lack of an acknowledgement.
    pub resent: u64,
    /// Links made lazy.
    pub prunes: u64,
    /// Links made eager.
    pub grafts: u64,
    /// Reconciliation rounds started.
    pub rounds: u64,
}

/// The effects of attacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct AttackStats {
    /// Hostile records sent.
    pub sent: u64,
    /// Malicious records accepted, summed over honest nodes.
    pub accepted: u64,
    /// Number of times a peer was muted.
    pub mutes: u64,
    /// Number of equivocations reported.
    pub equivocations: u64,
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { missing, wrong, seconds, record_p50, record_max, .. } = self;
        let [push, records, have, ranges] = self.bytes_by_kind;
        write!(
            f,
            "{missing} missing, {wrong} nodes wrong, last after {seconds:.1} s (record p50 {record_p50:.2} s, max \
             {record_max:.2} s), {:.0} bytes per node-second, {:.0} per delivery ({push:.0} \
             pushed, {records:.0} pulled or repeated, {have:.0} announced, {ranges:.0} compared)",
            self.bytes_per_node_second, self.bytes_per_delivery
        )
    }
}

impl fmt::Display for Measurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} honest nodes, {} links, {} events", self.honest, self.links, self.events)?;

        for (what, spread) in
            [("publish", self.publish), ("attack", self.attack), ("heal", self.heal)]
        {
            if let Some(spread) = spread {
                writeln!(f, "{what:9} {spread}")?;
            }
        }

        if let Some(AttackStats { sent, accepted, mutes, equivocations }) = self.harm {
            writeln!(
                f,
                "harm      {sent} hostile records sent, accepted {accepted} times, {mutes} mutes, \
                 {equivocations} equivocations"
            )?;
        }

        if let Some(idle) = self.idle {
            writeln!(
                f,
                "idle      {:.1} bytes per node-second, {:.0} bytes per peer in 30 s",
                idle.bytes_per_node_second, idle.bytes_per_peer_30s
            )?;
        }

        let Repair { duplicates, resent, prunes, grafts, rounds } = self.repair;
        writeln!(
            f,
            "repair    {duplicates} duplicates, {resent} resent, {prunes} prunes, {grafts} grafts, {rounds} comparisons"
        )?;

        if let Some(join) = self.join {
            writeln!(
                f,
                "join      {} complete, the last after {:.1} s and {} rounds",
                join.complete, join.seconds, join.rounds_max
            )?;
        }

        Ok(())
    }
}
