//! Parser for the `filter` parameter of ARD's `GET /agents` (ARD 0.9, appendix A).
//!
//! ```text
//! filter = [ term { "AND" term } ]
//! term   = field ( "=" | ":" | ">" | ">=" ) ( 'value' | "value" | value )
//! ```
//! The specification gives examples but no grammar. The meaning of the fields is defined in `ard`.

/// Maximum terms in one filter.
pub const TERMS_MAX: usize = 20;

/// One condition of a filter.
#[derive(Debug, PartialEq, Eq)]
pub struct Term<'t> {
    /// The field name.
    pub field: &'t str,
    /// The comparison operator as written.
    pub operator: &'static str,
    /// The value without quotes.
    pub value: &'t str,
}

/// Splits a filter into terms. Returns `None` if it is malformed or exceeds [`TERMS_MAX`].
#[must_use]
pub fn parse(text: &str) -> Option<Vec<Term<'_>>> {
    let (mut terms, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        if !terms.is_empty() {
            let (word, after) = rest.split_once(' ')?;
            rest =
                (word.eq_ignore_ascii_case("and") && terms.len() < TERMS_MAX).then_some(after)?;
        }
        let (field, after) = rest.split_at(rest.find(['=', ':', '>'])?);
        let operator = [">=", ">", "=", ":"].into_iter().find(|o| after.starts_with(o))?;
        let after = after[operator.len()..].trim_start();
        let (value, after) = match after.chars().next()? {
            quote @ ('\'' | '"') => after[1..].split_once(quote)?,
            _ => after.split_once(' ').unwrap_or((after, "")),
        };
        terms.push(Term { field: field.trim(), operator, value });
        rest = after.trim_start();
    }
    Some(terms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn quoted_values_round_trip(values in prop::collection::vec("( AND |[=>\"é a])*", 0..5)) {
            let terms: Vec<_> = values.iter().map(|value| format!("tags = '{value}'")).collect();
            let text = terms.join(" AND ");
            let parsed: Vec<_> = parse(&text).unwrap().iter().map(|term| term.value).collect();
            prop_assert_eq!(parsed, values);
        }

        #[test]
        fn a_dangling_conjunction_is_rejected(text in "a ?(=|>=|:) ?(é|'é a')") {
            prop_assert_eq!(parse(&text).map(|terms| terms.len()), Some(1));
            let dangling = text + " AND";
            prop_assert_eq!(parse(&dangling), None);
        }
    }
}
