//! Agent records: [`known`] stores those of other identities, and [`own`] decides when to sign this
//! agent's next one.

pub(crate) mod known;
pub(crate) mod own;
#[cfg(test)]
mod tests;
