//! Limits of the wire formats. Relations between them are asserted at compile time.

use std::time::Duration;

/// Maximum size of a signed agent record, matching the limit in BEP 44.
pub const RECORD_BYTES_MAX: usize = 1_000;
/// Maximum size of a signed trust statement.
pub const STATEMENT_BYTES_MAX: usize = 1_000;
/// Maximum size of a key certificate; one with all of today's fields has 166 bytes.
pub const CERTIFICATE_BYTES_MAX: usize = 192;
/// How far an object that a working key has signed may exceed the limit of its format. That is room
/// for three certificates, because a record has a membership, which has two signatures.
pub const CERTIFIED_EXTRA_BYTES: usize = 3 * (CERTIFICATE_BYTES_MAX + 8);
/// Maximum size of a record that a working key has signed, and so of any record.
pub const CERTIFIED_RECORD_BYTES_MAX: usize = RECORD_BYTES_MAX + CERTIFIED_EXTRA_BYTES;
/// Maximum size of a mesh message, with room for 32 records.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1_024;
/// Maximum number of records per message.
pub const RECORDS_PER_MESSAGE_MAX: usize = 32;
/// Maximum nesting depth of a CBOR value.
pub const CBOR_DEPTH_MAX: usize = 8;
/// Maximum number of items in a CBOR value, including nested ones.
pub const CBOR_ITEMS_MAX: usize = 4_096;

/// Maximum length of a name, which is a DNS label (RFC 1035 §2.3.4).
pub const NAME_BYTES_MAX: usize = 63;
/// Maximum length of a service name, more generous than RFC 6335 §5.1.
pub const SERVICE_BYTES_MAX: usize = 32;
/// Maximum length of a topic name.
pub const TOPIC_BYTES_MAX: usize = 64;
/// Maximum number of services in a record or scope.
pub const SERVICES_MAX: usize = 16;
/// Maximum number of relays in a record.
pub const RELAYS_MAX: usize = 4;
/// Maximum length of a relay URL.
pub const RELAY_URL_BYTES_MAX: usize = 128;
/// Maximum number of direct addresses in a record or message.
pub const DIRECT_ADDRESSES_MAX: usize = 16;
/// Maximum number of tags in a record.
pub const TAGS_MAX: usize = 20;
/// Maximum length of a tag.
pub const TAG_BYTES_MAX: usize = 32;
/// Maximum length of an agent card URL.
pub const CARD_URL_BYTES_MAX: usize = 256;
/// Maximum UTF-8 length of the reason in a trust request.
pub const REASON_BYTES_MAX: usize = 280;
/// Maximum length of an encoded ticket.
pub const TICKET_CHARS_MAX: usize = 4_096;

/// Maximum size of an IPNS record (IPNS specification, "Record Size Limit").
pub const IPNS_BYTES_MAX: usize = 10 * 1_024;
/// Maximum length of a published value, which appears twice in a V1+V2 record.
pub const IPNS_VALUE_BYTES_MAX: usize = 1_024;
/// Maximum length of a reference name.
pub const REFERENCE_NAME_BYTES_MAX: usize = 64;
/// Maximum size of a signed binding.
pub const BINDING_BYTES_MAX: usize = 384;
/// Maximum size of an encoded reference, including its key and binding.
pub const REFERENCE_BYTES_MAX: usize = IPNS_BYTES_MAX + BINDING_BYTES_MAX + 128;

/// Maximum lifetime of a bound reference, so that a delegate cannot sign a permanent record.
pub const REFERENCE_LIFETIME_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);
/// Maximum lifetime of an agent record.
pub const RECORD_LIFETIME_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How far in the future an `issued` time may be, to allow for clock skew.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(10 * 60);

const _: () =
    assert!(CERTIFIED_RECORD_BYTES_MAX * RECORDS_PER_MESSAGE_MAX + 1_024 < MESSAGE_BYTES_MAX);
const _: () = assert!(STATEMENT_BYTES_MAX * 2 + 1_024 < MESSAGE_BYTES_MAX);
const _: () =
    assert!(SERVICES_MAX * (SERVICE_BYTES_MAX + 2) + REASON_BYTES_MAX < STATEMENT_BYTES_MAX);
const _: () = assert!(CLOCK_SKEW_MAX.as_secs() < RECORD_LIFETIME_MAX.as_secs());
const _: () = assert!(2 * IPNS_VALUE_BYTES_MAX + 512 < IPNS_BYTES_MAX);
const _: () = assert!(5 * REFERENCE_BYTES_MAX < MESSAGE_BYTES_MAX);
