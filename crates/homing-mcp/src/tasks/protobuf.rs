//! Splits a message of Protocol Buffers into its fields, which keep their bytes.
//!
//! See <https://protobuf.dev/programming-guides/encoding/>.

use super::screen::Unreadable;

/// The fields of one message, which bounds the memory for reading it.
const FIELDS_MAX: usize = 65_536;

pub(super) struct Field<'a> {
    pub(super) number: u64,
    /// The content of a string or message, and otherwise empty.
    pub(super) content: &'a [u8],
    /// The field as it was written.
    pub(super) bytes: &'a [u8],
}

pub(super) fn fields(mut rest: &[u8]) -> Result<Vec<Field<'_>>, Unreadable> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        all.push(take_field(&mut rest).filter(|_| all.len() < FIELDS_MAX).ok_or(Unreadable)?);
    }
    Ok(all)
}

/// Returns the first string with this number, in a message that may be cut short.
pub(super) fn text(mut rest: &[u8], number: u64) -> Option<&str> {
    let field = std::iter::from_fn(|| take_field(&mut rest)).find(|it| it.number == number)?;
    str::from_utf8(field.content).ok().filter(|text| !text.is_empty())
}

/// Returns the number of the first field, and as much of its content as there is.
pub(super) fn first(mut rest: &[u8]) -> Option<(u64, &[u8])> {
    let key = take_varint(&mut rest).filter(|key| key & 7 == 2)?;
    let length = usize::try_from(take_varint(&mut rest)?).ok()?;
    Some((key >> 3, rest.get(..length).unwrap_or(rest)))
}

pub(super) fn put_bytes(message: &mut Vec<u8>, number: u64, content: &[u8]) {
    put_varint(message, (number << 3) | 2);
    put_varint(message, content.len() as u64);
    message.extend_from_slice(content);
}

pub(super) fn put_number(message: &mut Vec<u8>, number: u64, value: u64) {
    put_varint(message, number << 3);
    put_varint(message, value);
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Option<Field<'a>> {
    let start = *rest;
    // Some parsers drop the high bits of a longer key, and would see another field.
    let key = take_varint(rest).filter(|key| u32::try_from(*key).is_ok())?;
    let length = match key & 7 {
        0 => take_varint(rest).map(|_| 0)?,
        1 => 8,
        2 => usize::try_from(take_varint(rest)?).ok()?,
        5 => 4,
        _ => return None,
    };
    let value = rest.split_off(..length)?;
    let content = if key & 7 == 2 { value } else { &[] };
    Some(Field { number: key >> 3, content, bytes: &start[..start.len() - rest.len()] })
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(10).position(|byte| *byte < 0x80)?;
    let bytes = rest.split_off(..=last)?.iter().rev();
    Some(bytes.fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f)))
}

fn put_varint(message: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        message.push(value as u8 | 0x80);
        value >>= 7;
    }
    message.push(value as u8);
}
