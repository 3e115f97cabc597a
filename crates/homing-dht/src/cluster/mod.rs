//! Clusters: sizes a node's leafset from member counts, with hysteresis.
//!
//! A *cluster* is a leaf of the prefix trie over node IDs: all live nodes that share their first
//! *depth* bits. Members all know each other and use ordinary Kademlia buckets outside the cluster.
//! Only the leafset size differs from Kademlia, so both modes interoperate and a split or merge
//! moves no records.
//!
//! ```text
//!              region P (depth d)           split: the cluster at P has more than S members, both halves ≥ S/4
//!             ╱                  ╲
//!   cluster P0 (d+1)     cluster P1 (d+1)   merge: |P0| + |P1| < S/2, neither divided further
//! ```
//! Clusters have no messages or timers of their own. Each leafset exchange carries a [`Leaf`] and
//! calls [`Topology::decide`], which applies a change once it has been due for the dwell time.
//!
//! **Invariants**
//!
//! 1. *Gap.* At least S/2 + 2 joins and leaves in a region separate two changes of that region,
//!    even under attack. Proof: a split needs |P| ≥ S + 1, a merge needs |P| ≤ S/2 − 1, the two
//!    alternate, and each event changes |P| by one.
//! 2. *Fresh leaves.* Each half of a split has at most S + 1 − S/4 members, so it needs S/4 more
//!    joins to split again, however IDs are chosen.
//! 3. The depth changes one step at a time, when the local count and the median peer report agree,
//!    or when most peers have used another depth for longer. A lying minority has no effect.
//! 4. A wrong depth wastes bandwidth but never loses a record.
//!
//! **Roles.** A new member is a *spare* and receives no records until the settling time has passed.
//! Records are stored on the k closest *core* members, any one of which can replicate them. Young
//! nodes are the most likely to leave (Stutzbach & Rejaie, IMC 2006), so this saves transfers.
//!
//! Based on PeerCube (SASO 2008) and eQuus (P2P 2006).

mod bounds;
mod topology;

pub use bounds::{Bounds, Changes, Leaf, Unbounded};
pub use topology::{Census, Change, Topology};

#[cfg(test)]
mod tests;
#[cfg(test)]
mod trie;
