//! The choices that wrap a handshake or an approval.

use homing_types::permit::GrantLimits;
use homing_types::statement::SignedStatement;
use homing_types::{Scope, Service};

use crate::io::{Command, Failure, PeerRef, TrustState};
use crate::view::RequestView;

/// What the commands around a handshake or an approval add to a consent.
#[derive(Default)]
pub(crate) struct GrantOptions {
    pub beyond_policy: bool,
    pub limits: Option<GrantLimits>,
    pub answers: Answers,
    pub offer: Option<Vec<Service>>,
    pub is_dry_run: bool,
}

/// The requests that an approval may answer.
#[derive(Default, PartialEq, Eq)]
pub(crate) enum Answers {
    /// Whichever is pending.
    #[default]
    Any,
    /// The one with this ID.
    Only(String),
    /// None: the approval changes a grant that is in force.
    Nothing,
}

impl Answers {
    /// Fails if the approval would act on terms that its author has not seen.
    pub(super) fn check(
        &self,
        peer: &PeerRef,
        state: TrustState,
        request: Option<&RequestView>,
    ) -> Result<(), Failure> {
        match (self, request) {
            (Self::Any, _) => Ok(()),
            (Self::Only(id), Some(request)) if *id == request.id => Ok(()),
            // This takes nothing from a request, and keeps an approval safe to repeat.
            (Self::Nothing, _) | (_, None) if state == TrustState::Mutual => Ok(()),
            (_, None) => Err(Failure::NoRequest { what: peer.to_string() }),
            (_, Some(_)) => Err(Failure::RequestChanged { what: peer.to_string() }),
        }
    }
}

impl GrantOptions {
    /// Separates a command from the options around it.
    pub(crate) fn split(command: &Command) -> (&Command, Self) {
        match command {
            Command::BeyondPolicy(inner) => {
                let (command, options) = Self::split(inner);
                (command, Self { beyond_policy: true, ..options })
            }
            Command::Limited(limits, inner) => {
                let (command, options) = Self::split(inner);
                (command, Self { limits: Some(limits.clone()), ..options })
            }
            Command::Offering(offer, inner) => {
                let (command, options) = Self::split(inner);
                (command, Self { offer: Some(offer.clone()), ..options })
            }
            Command::Answering(id, inner) => {
                let (command, options) = Self::split(inner);
                let answers = id.clone().map_or(Answers::Nothing, Answers::Only);
                (command, Self { answers, ..options })
            }
            Command::DryRun(inner) => {
                let (command, options) = Self::split(inner);
                (command, Self { is_dry_run: true, ..options })
            }
            _ => (command, Self::default()),
        }
    }

    /// Returns the limits of a new consent. Those of our `earlier` statement, and over them those
    /// of the `request` that it answers, stay until the user replaces them.
    pub(super) fn limits_for(
        &self,
        scope: &Scope,
        earlier: Option<&SignedStatement>,
        request: Option<&RequestView>,
    ) -> GrantLimits {
        let is_cleared = self.limits.as_ref().is_some_and(GrantLimits::is_empty);
        let asked = request.map(|request| &request.limits);
        let kept =
            earlier.map(SignedStatement::limits).into_iter().chain(asked).flat_map(Clone::clone);
        let mut limits: GrantLimits =
            kept.filter(|(service, _)| !is_cleared && scope.covers(service)).collect();
        limits.extend(self.limits.clone().unwrap_or_default());
        limits.retain(|_, limits| !limits.is_empty());
        limits
    }
}
