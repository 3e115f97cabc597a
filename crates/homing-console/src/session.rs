//! Sessions and the secrets that identify them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use data_encoding::BASE64URL_NOPAD;
use homing_api::ApiError;
use maud::Html;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

use crate::backend::Backend;
use crate::limits::{NOTICES_MAX, SESSIONS_MAX};

/// What a user of the console may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Sees every screen but changes nothing.
    Viewer,
    /// Also approves requests and makes the other decisions that the screens offer.
    Admin,
}

/// One user's access to one agent.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) backend: Backend,
    pub(crate) role: Role,
    /// The token that every form must send back.
    pub(crate) csrf: String,
    pub(crate) notices: Arc<Notices>,
    /// Looks up the description of a configuration key.
    pub(crate) describe: fn(&str) -> Option<&'static str>,
}

/// The results of one action, as reports or errors.
pub(crate) type Notice = Vec<Result<Html, ApiError>>;

/// Carries an action's results across the redirect that follows it.
#[derive(Default)]
pub(crate) struct Notices(Mutex<VecDeque<(String, Notice)>>);

impl Notices {
    pub(crate) fn put(&self, notice: Notice) -> String {
        let (id, mut notices) = (secret(), self.0.lock());
        notices.push_front((id.clone(), notice));
        notices.truncate(NOTICES_MAX);
        id
    }

    pub(crate) fn take(&self, id: &str) -> Option<Notice> {
        let mut notices = self.0.lock();
        let position = notices.iter().position(|(known, _)| known == id)?;
        notices.remove(position).map(|(_, notice)| notice)
    }
}

/// Values that are found by a secret and expire when they are not used.
pub(crate) struct Tokens<T> {
    lifetime: Duration,
    /// The hash of each secret, its expiry and its value; the latest expiry comes first.
    entries: VecDeque<(String, Instant, T)>,
}

impl<T: Clone> Tokens<T> {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: VecDeque::new() }
    }

    pub(crate) fn issue(&mut self, now: Instant, value: T) -> String {
        let token = secret();
        self.insert(now, &token, value);
        token
    }

    /// Returns the token's value and leaves the token as it is.
    pub(crate) fn peek(&self, now: Instant, token: &str) -> Option<&T> {
        let wanted = hash(token);
        let (_, expires, value) = self.entries.iter().find(|(known, ..)| *known == wanted)?;
        (now < *expires).then_some(value)
    }

    /// Returns the token's value and invalidates the token.
    pub(crate) fn redeem(&mut self, now: Instant, token: &str) -> Option<T> {
        let wanted = hash(token);
        let position = self.entries.iter().position(|(known, ..)| *known == wanted)?;
        let (_, expires, value) = self.entries.remove(position)?;
        (now < expires).then_some(value)
    }

    /// Returns the token's value and restarts its lifetime.
    pub(crate) fn renew(&mut self, now: Instant, token: &str) -> Option<T> {
        self.redeem(now, token).inspect(|value| self.insert(now, token, value.clone()))
    }

    pub(crate) fn any_valid(&self, now: Instant) -> bool {
        self.entries.front().is_some_and(|(_, expires, _)| now < *expires)
    }

    fn insert(&mut self, now: Instant, token: &str, value: T) {
        self.entries.push_front((hash(token), now + self.lifetime, value));
        self.entries.truncate(SESSIONS_MAX);
    }
}

/// Returns 192 random bits as text.
pub(crate) fn secret() -> String {
    let mut bytes = [0; 24];
    SystemRandom::new().fill(&mut bytes).expect("the system provides randomness");
    BASE64URL_NOPAD.encode(&bytes)
}

/// Hashes a text. Secrets are compared by their hashes, so that timing reveals nothing about them.
pub(crate) fn hash(text: &str) -> String {
    BASE64URL_NOPAD.encode(digest(&SHA256, text.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_token_expires_unless_it_is_renewed() {
        let (mut tokens, start) = (Tokens::new(2 * MINUTE), Instant::now());
        let (used, idle) = (tokens.issue(start, 1), tokens.issue(start, 2));
        assert_eq!(tokens.renew(start + MINUTE, &used), Some(1));
        assert_eq!(tokens.renew(start + 2 * MINUTE, &idle), None);
        assert_eq!(tokens.renew(start + 2 * MINUTE, &used), Some(1));
        assert!(!tokens.any_valid(start + 4 * MINUTE));
    }

    #[test]
    fn the_oldest_token_is_dropped_at_the_limit() {
        let (mut tokens, now) = (Tokens::new(MINUTE), Instant::now());
        let issued: Vec<_> = (0..=SESSIONS_MAX).map(|n| tokens.issue(now, n)).collect();
        assert_eq!(tokens.redeem(now, &issued[0]), None);
        assert_eq!(tokens.redeem(now, &issued[1]), Some(1));
    }
}
