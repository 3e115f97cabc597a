//! Expands `macro_rules!` macros, so that the items they define are listed like any others.
//!
//! Repetitions are greedy and there is no hygiene, which is enough for code that compiles.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::parse::discouraged::Speculative;
use syn::parse::{Parse, ParseStream, Parser};

/// An element of either side of a rule.
enum Part {
    Token(TokenTree),
    Group(Delimiter, Vec<Part>),
    Variable(String),
    Repetition { parts: Vec<Part>, separator: Option<TokenTree>, operator: char },
}

/// What each variable matched, by its name and its index in each enclosing repetition.
type Captures = BTreeMap<(String, Vec<usize>), TokenStream>;

/// Applies the first of a macro's rules that matches the input.
pub fn expand(rules: &TokenStream, input: &TokenStream) -> Option<TokenStream> {
    let sides = parts(rules.clone()).into_iter().filter_map(|part| match part {
        Part::Group(_, parts) => Some(parts),
        _ => None,
    });
    sides.collect::<Vec<_>>().as_chunks().0.iter().find_map(|[pattern, body]| {
        let matcher = |input: ParseStream| capture(pattern, input, &[]);
        Some(substitute(body, &matcher.parse2(input.clone()).ok()?, &[]))
    })
}

fn parts(tokens: TokenStream) -> Vec<Part> {
    let mut tokens = tokens.into_iter().peekable();
    let mut found = Vec::new();
    while let Some(token) = tokens.next() {
        found.push(match token {
            TokenTree::Group(group) => Part::Group(group.delimiter(), parts(group.stream())),
            TokenTree::Punct(sign) if sign.as_char() == '$' => match tokens.next() {
                Some(TokenTree::Group(group)) => {
                    let separator = tokens.next_if(|next| !"*+?".contains(&next.to_string()));
                    let Some(TokenTree::Punct(operator)) = tokens.next() else { break };
                    let operator = operator.as_char();
                    Part::Repetition { parts: parts(group.stream()), separator, operator }
                }
                Some(TokenTree::Ident(name)) if name != "crate" => Part::Variable(name.to_string()),
                Some(other) => Part::Token(other),
                None => break,
            },
            other => Part::Token(other),
        });
    }
    found
}

fn capture(pattern: &[Part], input: ParseStream, indices: &[usize]) -> syn::Result<Captures> {
    let mismatch = || input.error("the rule does not match");
    let mut captures = Captures::new();
    let mut pattern = pattern.iter();
    while let Some(part) = pattern.next() {
        match part {
            Part::Token(token) if consume(input, token) => {}
            Part::Token(_) => return Err(mismatch()),
            Part::Group(delimiter, parts) => match input.parse()? {
                TokenTree::Group(group) if group.delimiter() == *delimiter => {
                    let matcher = |inner: ParseStream| capture(parts, inner, indices);
                    captures.extend(matcher.parse2(group.stream())?);
                }
                _ => return Err(mismatch()),
            },
            Part::Variable(name) => {
                // The kind follows a colon.
                let Some(Part::Token(kind)) = pattern.nth(1) else { return Err(mismatch()) };
                let tokens = fragment(&kind.to_string(), input)?;
                captures.insert((name.clone(), indices.to_vec()), tokens);
            }
            Part::Repetition { parts, separator, operator } => {
                let mut count = 0;
                while !input.is_empty() && (count == 0 || *operator != '?') {
                    let ahead = input.fork();
                    if count > 0 && separator.as_ref().is_some_and(|sign| !consume(&ahead, sign)) {
                        break;
                    }
                    let indices = [indices, &[count]].concat();
                    let Ok(inner) = capture(parts, &ahead, &indices) else { break };
                    captures.extend(inner);
                    input.advance_to(&ahead);
                    count += 1;
                }
                if count == 0 && *operator == '+' {
                    return Err(mismatch());
                }
            }
        }
    }
    Ok(captures)
}

/// Reads a token and returns whether it is the expected one.
fn consume(input: ParseStream, expected: &TokenTree) -> bool {
    input.parse::<TokenTree>().is_ok_and(|token| token.to_string() == expected.to_string())
}

fn fragment(kind: &str, input: ParseStream) -> syn::Result<TokenStream> {
    fn read<T: Parse + ToTokens>(input: ParseStream) -> syn::Result<TokenStream> {
        input.parse().map(T::into_token_stream)
    }
    match kind {
        "expr" => read::<syn::Expr>(input),
        "ident" => read::<syn::Ident>(input),
        "item" => read::<syn::Item>(input),
        "literal" => read::<syn::Lit>(input),
        "meta" => read::<syn::Meta>(input),
        "path" | "ty" => read::<syn::Type>(input),
        "vis" => read::<syn::Visibility>(input),
        _ => read::<TokenTree>(input),
    }
}

fn substitute(template: &[Part], captures: &Captures, indices: &[usize]) -> TokenStream {
    let mut output = TokenStream::new();
    for part in template {
        match part {
            Part::Token(token) => token.to_tokens(&mut output),
            Part::Group(delimiter, parts) => {
                Group::new(*delimiter, substitute(parts, captures, indices)).to_tokens(&mut output);
            }
            Part::Variable(name) => {
                // A variable may be used in more repetitions than it was matched in.
                let at = |depth: usize| captures.get(&(name.clone(), indices[..depth].to_vec()));
                (0..=indices.len()).find_map(at).to_tokens(&mut output);
            }
            Part::Repetition { parts, separator, .. } => {
                let rounds = (0..).map(|round| [indices, &[round]].concat());
                for indices in rounds.take_while(|indices| has_capture(parts, captures, indices)) {
                    if !indices.ends_with(&[0]) {
                        separator.to_tokens(&mut output);
                    }
                    output.extend(substitute(parts, captures, &indices));
                }
            }
        }
    }
    output
}

/// Returns whether any variable of `template` matched in this round of a repetition.
fn has_capture(template: &[Part], captures: &Captures, indices: &[usize]) -> bool {
    template.iter().any(|part| match part {
        Part::Token(_) => false,
        Part::Group(_, parts) | Part::Repetition { parts, .. } => {
            has_capture(parts, captures, indices)
        }
        Part::Variable(name) => {
            let next = captures.range((name.clone(), indices.to_vec())..).next();
            next.is_some_and(|((other, at), _)| other == name && at.starts_with(indices))
        }
    })
}
