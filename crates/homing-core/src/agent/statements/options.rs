//! The choices that wrap a handshake or an approval.

use homing_base::Scope;
use homing_base::permit::GrantLimits;
use homing_base::statement::SignedStatement;

use crate::io::Command;

/// What [`Command::BeyondPolicy`] and [`Command::Limited`] add to a consent.
#[derive(Default)]
pub(crate) struct GrantOptions {
    pub beyond_policy: bool,
    pub limits: Option<GrantLimits>,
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
            _ => (command, Self::default()),
        }
    }

    /// Returns the limits of a new consent. Those of the `earlier` statements stay until the user
    /// replaces them, and the last statement that has some for a service counts.
    pub(super) fn limits_for(
        &self,
        scope: &Scope,
        earlier: &[Option<&SignedStatement>],
    ) -> GrantLimits {
        let is_cleared = self.limits.as_ref().is_some_and(GrantLimits::is_empty);
        let kept = earlier.iter().flatten().flat_map(|statement| statement.limits().clone());
        let mut limits: GrantLimits =
            kept.filter(|(service, _)| !is_cleared && scope.covers(service)).collect();
        limits.extend(self.limits.clone().unwrap_or_default());
        limits.retain(|_, limits| !limits.is_empty());
        limits
    }
}
