//! Puts a sealed note into a TXT record under a random name. A question has it as a known answer.

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// RFC 1035 §3.3.
const STRING_BYTES_MAX: usize = 255;
/// Nobody needs to cache a note, but zero would mean a withdrawal (RFC 6762 §10.1).
const TTL_S: u32 = 1;
const ID_DIGITS: usize = 16;

pub(super) fn encode(id: u64, is_answer: bool, sealed: &[u8]) -> Option<Vec<u8>> {
    let name = Name::from_ascii(format!("{id:0ID_DIGITS$x}.local.")).ok()?;
    let kind = if is_answer { MessageType::Response } else { MessageType::Query };
    let mut message = Message::new(0, kind, OpCode::Query);
    message.metadata.authoritative = is_answer;
    if !is_answer {
        message.add_query(Query::query(name.clone(), RecordType::TXT));
    }
    let text = TXT::try_new(sealed.chunks(STRING_BYTES_MAX)).ok()?;
    message.add_answer(Record::from_rdata(name, TTL_S, RData::TXT(text)));
    message.to_vec().ok()
}

/// Returns the sealed note, unless the packet belongs to another program.
pub(super) fn decode(packet: &[u8]) -> Option<Vec<u8>> {
    let message = Message::from_vec(packet).ok()?;
    let [record] = message.answers.as_slice() else { return None };
    let RData::TXT(text) = &record.data else { return None };
    let is_note = record.name.iter().map(<[u8]>::len).eq([ID_DIGITS, "local".len()]);
    is_note.then(|| text.txt_data.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_packet_gives_its_note_back() {
        for is_answer in [false, true] {
            let packet = encode(7, is_answer, &[9; 600]).unwrap();
            assert_eq!(decode(&packet), Some(vec![9; 600]));
            assert!((0..packet.len()).all(|length| decode(&packet[..length]).is_none()));
        }
    }
}
