//! Reduces a JSON string of any length to a number that does not depend on its escapes.

/// The prime of 64-bit FNV-1a. The digest only routes, so it need not resist forgery.
const PRIME: u64 = 0x100_0000_01b3;

/// Hashes the ASCII characters of a string. The others have too many spellings, and are left out.
#[derive(Clone, Debug, Default)]
pub(super) struct Digest {
    hash: u64,
    escape: Escape,
}

#[derive(Clone, Copy, Debug, Default)]
enum Escape {
    #[default]
    None,
    Begun,
    /// The value of a `\u` escape so far, and the number of its digits.
    Unit(u16, u8),
}

impl Digest {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            let digit = || char::from(byte).to_digit(16).unwrap_or_default() as u16;
            match (std::mem::take(&mut self.escape), byte) {
                (Escape::None, b'\\') => self.escape = Escape::Begun,
                (Escape::None, _) => self.add(byte.into()),
                (Escape::Begun, b'u') => self.escape = Escape::Unit(0, 0),
                (Escape::Begun, _) => self.add(unescaped(byte).into()),
                (Escape::Unit(unit, 3), _) => self.add(unit * 16 + digit()),
                (Escape::Unit(unit, digits), _) => {
                    self.escape = Escape::Unit(unit * 16 + digit(), digits + 1);
                }
            }
        }
    }

    pub(super) fn finish(self) -> u64 {
        self.hash
    }

    fn add(&mut self, unit: u16) {
        if unit < 0x80 {
            self.hash = (self.hash ^ u64::from(unit)).wrapping_mul(PRIME);
        }
    }
}

fn unescaped(letter: u8) -> u8 {
    match letter {
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        other => other,
    }
}
