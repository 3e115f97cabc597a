//! The entry point for fuzzing header files.

use memchr::memmem;

use super::mask::Mask;
use super::syntax;

/// Parses `file`, and masks `response` in pieces of `size` bytes.
///
/// # Panics
/// If a secret remains, or the result depends on the pieces.
pub fn check_masking(file: &[u8], response: &[u8], size: usize) {
    let Ok(headers) = syntax::parse(file) else { return };
    let masked = |size| {
        let mut mask = Mask::new(&headers);
        let passed: Vec<_> = response.chunks(size).flat_map(|piece| mask.push(piece)).collect();
        [passed, mask.finish()].concat()
    };
    let whole = masked(usize::MAX);
    assert_eq!(masked(size), whole);
    assert_eq!(whole.len(), response.len());
    let secrets = Mask::new(&headers).secrets;
    let is_in = |text: &[u8], secret: &str| memmem::find(text, secret.as_bytes()).is_some();
    assert!(secrets.iter().all(|it| it.contains('*') || !is_in(&whole, it)));
    assert!(whole == response || secrets.iter().any(|it| is_in(response, it)));
}
