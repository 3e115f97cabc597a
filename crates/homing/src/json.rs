//! Parses JSON leniently, accepting other encodings, comments and trailing commas.

use homing_api::exact_json::ExactJson;
use homing_api::{ApiError, Code};
use homing_mcp::scan::replace_lone_surrogates;
pub(crate) use homing_os::jsonc::{JSONC, strip_comments};
use homing_os::text_file::SAVE_AS_UTF_8;
use serde_json::Value;

/// Decodes a user's text in any supported encoding; `source` names it in the error.
pub(crate) fn decode(source: &str, bytes: &[u8]) -> Result<String, ApiError> {
    homing_types::text::decode(bytes).map(Into::into).map_err(|error| {
        ApiError::new(Code::Usage, format!("{source} is not UTF-8 text"))
            .why(error.to_string())
            .hint(SAVE_AS_UTF_8)
    })
}

/// Parses JSON that a user typed or saved; `source` names it in the error.
pub(crate) fn parse(source: &str, bytes: &[u8]) -> Result<Value, ApiError> {
    parse_exact(source, bytes).map(|json| json.to_value())
}

/// Works like [`parse`], and keeps numbers as they were written.
pub(crate) fn parse_exact(source: &str, bytes: &[u8]) -> Result<ExactJson, ApiError> {
    let invalid = |why: String| {
        ApiError::new(Code::Usage, format!("{source} is not valid JSON"))
            .why(why)
            .hint("put keys and strings in straight double quotes; in a shell: '{\"key\": 1}'")
    };
    let text = replace_lone_surrogates(&decode(source, bytes)?);
    let text = strip_comments(&text).map_err(|e| invalid(e.to_string()))?;
    text.parse::<ExactJson>().map_err(|e| invalid(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn comments_trailing_commas_and_byte_order_marks_are_accepted() {
        let text = "\u{feff}// süd\r\n{\"url\": \"http://a/*,]\", \"n\": [1, /* 2 */ ], }";
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf_16] {
            assert_eq!(parse("x", bytes).unwrap(), json!({ "url": "http://a/*,]", "n": [1] }));
        }
        let plain = "{\r\n\t\"a\" : [1.50, -2e3, \"é\"]\n}\n";
        assert_eq!(strip_comments(plain).unwrap(), plain);
        for invalid in ["", "{'a': 1}", "{a: 1}", "[1 2]", "{“a”: 1}", "{} {}"] {
            assert_eq!(parse("x", invalid.as_bytes()).unwrap_err().code, Code::Usage, "{invalid}");
        }
    }
}
