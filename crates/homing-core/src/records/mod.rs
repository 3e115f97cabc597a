//! Agent records: [`cache`] stores those of other identities, and [`own`] decides when to sign this
//! agent's next one.

pub(crate) mod cache;
pub(crate) mod own;
#[cfg(test)]
mod tests;
