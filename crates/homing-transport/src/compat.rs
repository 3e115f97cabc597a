//! Released names that Homing itself does not use.

pub(crate) mod stream;

use homing_http::{Proxies, Variables};

use crate::error::TransportError;
use crate::proxy::Proxy;

impl Proxy {
    /// Returns the proxy from `HTTPS_PROXY` or `ALL_PROXY`, bypassed for hosts in `NO_PROXY`.
    ///
    /// # Errors
    /// [`TransportError::Proxy`] when the variable holds no `http://` or `https://` URL.
    pub fn from_environment() -> Result<Option<Self>, TransportError> {
        let proxies = Proxies::new(&Variables::of_process());
        proxies.https().transpose().map_err(Clone::clone)?;
        Ok(Self::of(proxies))
    }
}
