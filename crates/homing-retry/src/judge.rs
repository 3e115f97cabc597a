//! Decides whether a peer that has not answered is slow or gone, or whether the caller is cut off.
//!
//! The daemon and the simulator gather the [`Evidence`], and [`judge`] weighs it. Not here: how long
//! the call then goes on ([`crate::Attempt`]).

use std::time::Duration;

use crate::attempt::Setback;
use crate::limits::SILENCE_MIN;

/// What a caller knows when a period of its wait has ended.
///
/// A caller may leave out what is costly to find out, and add it only if the judgement needs it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// What the core or the peer has said, or `None` if a stream has had no answer.
    pub reported: Option<Setback>,
    /// How long the call has waited for this peer.
    pub waited: Duration,
    /// Whether an attestation exchange with the peer holds up its calls.
    pub is_attesting: bool,
    /// Whether the peer has accepted another stream in this period, or is the caller itself.
    pub has_accepted_another: bool,
    /// Whether the core takes the peer, its relay or this agent to be overloaded.
    pub core_says_busy: bool,
    /// Whether the peer's transport has acknowledged packets in this period, while it had a link.
    pub has_acknowledged: bool,
    /// Whether the caller reaches no relay and hears no peer.
    pub is_isolated: bool,
    /// Whether the core still has a link to the peer, or the peer is the caller itself.
    pub has_link: bool,
}

/// The likeliest reason why a peer has not taken a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The one in [`Evidence::reported`].
    Reported(Setback),
    /// The hardware has not produced its evidence yet.
    Attestation,
    /// The caller has not waited long enough to tell.
    ShortTimeout,
    /// The peer accepts streams, and this one waits for its turn.
    Queue,
    /// The peer is alive, but it or the way to it is overloaded.
    Overload,
    /// Nothing shows that the peer is alive.
    Silence,
}

/// The result of [`judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// What the evidence says about the peer.
    pub cause: Cause,
    /// What the attempt is told: the cause's setback, or [`Setback::CutOff`].
    pub setback: Setback,
}

impl Cause {
    /// Returns the setback that this is for a caller whose own network works.
    #[must_use]
    pub fn setback(self) -> Setback {
        match self {
            Self::Reported(setback) => setback,
            Self::Attestation | Self::Queue | Self::Overload => Setback::Busy,
            Self::ShortTimeout | Self::Silence => Setback::Silent,
        }
    }
}

/// Weighs the evidence.
#[must_use]
pub fn judge(evidence: &Evidence) -> Judgement {
    let cause = if let Some(setback) = evidence.reported {
        Cause::Reported(setback)
    } else if evidence.is_attesting {
        Cause::Attestation
    } else if evidence.waited < SILENCE_MIN {
        Cause::ShortTimeout
    } else if evidence.has_accepted_another {
        Cause::Queue
    } else if evidence.core_says_busy || evidence.has_acknowledged {
        // The core knows only the link, which a crowded host can neglect while it reads the streams.
        Cause::Overload
    } else {
        Cause::Silence
    };
    // To a caller without a network, every peer seems busy or silent. Its call would wait up to two
    // minutes for a busy one, and then blame the peer. So the call ends at once, unless there is
    // still a link: the core ends that within seconds if nobody answers on it.
    let is_delay = matches!(cause.setback(), Setback::Busy | Setback::Silent);
    let is_cut_off = is_delay && evidence.is_isolated && !evidence.has_link;
    Judgement { cause, setback: if is_cut_off { Setback::CutOff } else { cause.setback() } }
}

#[cfg(test)]
mod tests {
    use super::Cause::{Attestation, Overload, Queue, Reported, ShortTimeout, Silence};
    use super::*;
    use crate::Setback::{Busy, CutOff, Draining, Final, Missing, Silent};

    #[test]
    fn a_peer_is_gone_only_if_nothing_else_explains_its_silence() {
        let quiet = Evidence { waited: SILENCE_MIN, ..Evidence::default() };
        let early = Evidence { waited: SILENCE_MIN - Duration::from_millis(1), ..quiet };
        let isolated = Evidence { is_isolated: true, ..quiet };
        let told = |setback, evidence| Evidence { reported: Some(setback), ..evidence };
        for (evidence, cause, setback) in [
            (quiet, Silence, Silent),
            (Evidence { has_link: true, ..quiet }, Silence, Silent),
            (Evidence { core_says_busy: true, ..quiet }, Overload, Busy),
            (Evidence { has_acknowledged: true, ..quiet }, Overload, Busy),
            (Evidence { has_accepted_another: true, core_says_busy: true, ..quiet }, Queue, Busy),
            (early, ShortTimeout, Silent),
            (Evidence { has_accepted_another: true, ..early }, ShortTimeout, Silent),
            (Evidence { is_attesting: true, ..early }, Attestation, Busy),
            (told(Busy, early), Reported(Busy), Busy),
            (told(Silent, Evidence { has_acknowledged: true, ..quiet }), Reported(Silent), Silent),
            (isolated, Silence, CutOff),
            (Evidence { core_says_busy: true, ..isolated }, Overload, CutOff),
            (Evidence { has_link: true, ..isolated }, Silence, Silent),
            (told(Busy, isolated), Reported(Busy), CutOff),
            (told(Busy, Evidence { has_link: true, ..isolated }), Reported(Busy), Busy),
            (told(Silent, isolated), Reported(Silent), CutOff),
            (told(Missing, isolated), Reported(Missing), Missing),
            (told(Draining, isolated), Reported(Draining), Draining),
            (told(Final, isolated), Reported(Final), Final),
        ] {
            assert_eq!(judge(&evidence), Judgement { cause, setback }, "{evidence:?}");
        }
    }
}
