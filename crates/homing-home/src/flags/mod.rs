//! The flags that the command line shares with the declarations in the settings.

mod require;
mod service;

pub use require::RequireArgs;
pub use service::ServiceArgs;
pub(crate) use service::absolute;
