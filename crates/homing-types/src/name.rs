//! Agent names and service names.

use std::str::FromStr;

use crate::limits::{NAME_BYTES_MAX, SERVICE_BYTES_MAX};

/// Implements accessors and serialisation for a string newtype, validating input with its
/// [`FromStr`].
macro_rules! text_form {
    ($name:ident) => {
        impl $name {
            /// Returns the value as a string slice.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{}({})", stringify!($name), self.0)
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl<C> minicbor::Encode<C> for $name {
            fn encode<W: minicbor::encode::Write>(
                &self,
                e: &mut minicbor::Encoder<W>,
                _: &mut C,
            ) -> Result<(), minicbor::encode::Error<W::Error>> {
                e.str(&self.0)?.ok()
            }
        }

        impl<'b, C> minicbor::Decode<'b, C> for $name {
            fn decode(
                d: &mut minicbor::Decoder<'b>,
                _: &mut C,
            ) -> Result<Self, minicbor::decode::Error> {
                d.str()?.parse().map_err(minicbor::decode::Error::message)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(&self.0)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(d)?
                    .parse()
                    .map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use text_form;

macro_rules! label {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl FromStr for $name {
            type Err = LabelError;
            fn from_str(text: &str) -> Result<Self, LabelError> {
                check_label($what, text, $max)?;
                Ok(Self(text.to_owned()))
            }
        }

        text_form!($name);
    };
}

label!(
    /// 1–63 characters, a lowercase DNS label (RFC 1035 §2.3.1, RFC 1123 §2.1): letters, digits and
    /// inner hyphens. An agent claims it in its signed record; it does not prove identity.
    Name,
    "name",
    NAME_BYTES_MAX
);
label!(
    /// A named service of an agent, or a port written as a decimal number: `mcp`, `ssh`, `8080`.
    Service,
    "service",
    SERVICE_BYTES_MAX
);

impl Service {
    /// The built-in service that serves the agent card to all trusted peers.
    pub const CARD: &str = "card";

    /// The built-in service from which any trusted peer can fetch the files sent to it.
    pub const FILES: &str = "files";
    /// The built-in service that serves content by CID to peers whose grant includes it.
    pub const CONTENT: &str = "content";
    /// Permission to send messages to the agent.
    pub const MESSAGE: &str = "message";
    /// Permission to ping the agent.
    pub const PING: &str = "ping";
    /// Permission to subscribe to the agent's topics.
    pub const TOPIC: &str = "topic";

    /// Permission to send packets to the agent's network interface.
    pub const TUN: &str = "tun";
    /// Permission to view the agent's web console.
    pub const CONSOLE: &str = "console";
    /// Permission to make changes in the agent's web console.
    pub const CONSOLE_ADMIN: &str = "console-admin";

    /// Returns whether this is one of the web console's services.
    #[must_use]
    pub fn is_console(&self) -> bool {
        [Self::CONSOLE, Self::CONSOLE_ADMIN].contains(&self.as_str())
    }

    /// The built-in service through which trusted peers request attestation evidence.
    pub const ATTEST: &str = "homing-attest";

    /// Returns whether every trusted peer may use this service, regardless of scope.
    #[must_use]
    pub fn is_for_all_trusted(&self) -> bool {
        [Self::CARD, Self::FILES, Self::ATTEST].contains(&self.as_str())
    }

    /// Returns whether the name is built in. Exposing a program under it would let an unrelated
    /// permission grant access.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.is_for_all_trusted()
            || [Self::CONTENT, Self::MESSAGE, Self::TOPIC, Self::TUN].contains(&self.as_str())
    }
}

/// An error parsing a name or service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// The input is empty.
    #[error("a {what} cannot be empty")]
    Empty {
        /// The kind of label: `name` or `service`.
        what: &'static str,
    },
    /// The input exceeds the size limit.
    #[error("a {what} must be at most {max} characters long, got {len}")]
    Long {
        /// The kind of label: `name` or `service`.
        what: &'static str,
        /// The length of the input.
        len: usize,
        /// The maximum length.
        max: usize,
    },
    /// The input contains an invalid character.
    #[error("a {what} may contain only a-z, 0-9 and inner hyphens, found {found:?}")]
    Character {
        /// The kind of label: `name` or `service`.
        what: &'static str,
        /// The first invalid character.
        found: char,
    },
    /// The label starts or ends with a hyphen.
    #[error("a {what} cannot start or end with a hyphen")]
    Hyphen {
        /// The kind of label: `name` or `service`.
        what: &'static str,
    },
}

fn check_label(what: &'static str, text: &str, max: usize) -> Result<(), LabelError> {
    if text.is_empty() {
        return Err(LabelError::Empty { what });
    }
    if text.len() > max {
        return Err(LabelError::Long { what, len: text.chars().count(), max });
    }
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if let Some(found) = text.chars().find(|c| !allowed(*c)) {
        return Err(LabelError::Character { what, found });
    }
    if text.starts_with('-') || text.ends_with('-') {
        return Err(LabelError::Hyphen { what });
    }
    Ok(())
}
