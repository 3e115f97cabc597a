//! JSON with comments and trailing commas.

use jsonc_parser::tokens::Token;
use jsonc_parser::{CollectOptions, ParseOptions};

/// JSON with comments and trailing commas, as editors use it for their settings.
pub const JSONC: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

/// Blanks out comments and trailing commas. Positions are preserved, and plain JSON is unchanged.
///
/// # Errors
/// Fails if the text has any other syntax error.
pub fn strip_comments(text: &str) -> Result<String, jsonc_parser::errors::ParseError> {
    let collect = CollectOptions { tokens: true, ..CollectOptions::default() };
    let tokens = jsonc_parser::parse_to_ast(text, &collect, &JSONC)?.tokens.unwrap_or_default();
    let blank = |byte: u8| if b"\t\r\n".contains(&byte) { byte } else { b' ' };
    let mut plain: Vec<u8> = text.bytes().map(blank).collect();
    for (i, token) in tokens.iter().enumerate() {
        let next = tokens.get(i + 1).map(|next| &next.token);
        let last = matches!(next, Some(Token::CloseBrace | Token::CloseBracket));
        if !(last && matches!(token.token, Token::Comma)) {
            let range = token.range.start..token.range.end;
            plain[range.clone()].copy_from_slice(&text.as_bytes()[range]);
        }
    }
    Ok(String::from_utf8(plain).expect("tokens consist of whole characters"))
}
