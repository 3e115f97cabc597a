//! Trusted relays and the private aliases that iroh uses for them.
//!
//! A pin belongs to one `host:port`, but a TLS verifier only sees the host. A pinned relay is
//! therefore known to iroh as `https://p<hash>.homing.invalid:PORT/`, where the hash covers
//! authority and pin. The resolver maps that name to the real host and the verifier maps it to the
//! pin, so a pin never applies to another port or relay. An unpinned relay keeps its name and is
//! verified against the usual [`Authorities`]. Verification is never disabled.
//! Only address discovery by UDP needs the alias: a TCP connection has a verifier for its one relay.
//!
//! A configured relay is always used as configured, whatever pin another node's record claims for
//! the same `host:port`. Only a fleet's signed list replaces its pin.
//! Learnt relays are bounded ([`crate::limits::LEARNT_RELAYS_MAX`], oldest first).
//! A relay that this node serves is reached at its listener, because its public URL may not work from
//! its own host.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use homing_http::dial::Dial;
use homing_http::{Authorities, Outbound, foreign_name};
use homing_os::boxed;
use homing_types::RelayRef;
use iroh::RelayUrl;
use iroh::dns::{BoxIter, DnsError, Resolver, TxtRecordData};
use parking_lot::Mutex;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName};
use sha2::{Digest, Sha256};

use crate::error::TransportError;
use crate::limits::LEARNT_RELAYS_MAX;
use crate::proxy::Proxy;
use crate::relays::causes;
use crate::relays::pending::Pending;
use crate::types::OwnRelay;

const ALIAS_SUFFIX: &str = ".homing.invalid";
/// The host of the relay that iroh knows. For UDP, it is an alias of [`RelayBook::discovery`].
pub(crate) const LOCAL_RELAY_HOST: &str = "local.homing.invalid";

/// The relays that this node knows.
pub struct RelayBook {
    configured: Vec<RelayRef>,
    pub(crate) roots: Arc<Authorities>,
    /// The proxy for relay connections, if any.
    pub(crate) proxy: Option<Proxy>,
    pub(crate) own: Option<OwnRelay>,
    /// See [`crate::RelayPlan::public`].
    pub(crate) public: Vec<RelayRef>,
    /// The relays whose certificates have failed verification.
    pub(crate) mistrusted: Pending<RelayRef>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The configured relays with their current pins.
    configured: Vec<RelayRef>,
    /// Relays indexed by alias host name.
    aliases: BTreeMap<String, RelayRef>,
    /// Relays indexed by URL, without the query.
    known: BTreeMap<String, RelayRef>,
    learnt: VecDeque<RelayRef>,
    generations: BTreeMap<RelayRef, u64>,
    in_use: Vec<RelayRef>,
}

impl RelayBook {
    /// Creates a book containing the configured relays.
    ///
    /// # Errors
    /// [`TransportError::Relay`] for an unusable URL, [`TransportError::Roots`] when `SSL_CERT_FILE`
    /// is set and holds no certificates.
    pub fn new(configured: &[RelayRef]) -> Result<Self, TransportError> {
        Self::trusting(configured, Outbound::current().authorities)
    }

    /// Works like [`RelayBook::new`] with the given authorities.
    pub fn trusting(
        configured: &[RelayRef],
        roots: Arc<Authorities>,
    ) -> Result<Self, TransportError> {
        // A file that an earlier start named may be gone, which matters only to unpinned relays.
        let needs_roots = configured.iter().any(|r| r.pin.is_none() && r.url.starts_with("https:"));
        match roots.check() {
            Err(error) if needs_roots || !error.is_saved => return Err(error.into()),
            _ => {}
        }
        let table = Mutex::new(Table { configured: configured.to_vec(), ..Table::default() });
        let book = Self {
            configured: configured.to_vec(),
            roots,
            proxy: None,
            mistrusted: Pending::default(),
            own: None,
            public: Vec::new(),
            table,
        };
        for relay in configured {
            if !relay.is_well_formed() || book.url(relay).is_none() {
                return Err(TransportError::Relay { relay: relay.to_string() });
            }
        }
        Ok(book)
    }

    /// Returns the configured relays, in configured order.
    #[must_use]
    pub fn configured(&self) -> &[RelayRef] {
        &self.configured
    }

    /// Returns the configured relay with the same `host:port`, or else `relay` itself.
    #[must_use]
    pub fn as_configured(&self, relay: &RelayRef) -> RelayRef {
        let same = |c: &&RelayRef| c.is_same_relay(relay);
        self.table().configured.iter().find(same).unwrap_or(relay).clone()
    }

    /// Returns the configured relays with their current pins.
    pub(crate) fn current(&self) -> Vec<RelayRef> {
        self.table().configured.clone()
    }

    pub(crate) fn set_current(&self, relays: Vec<RelayRef>) {
        self.table().configured = relays;
    }

    /// Returns the URL that iroh uses for a relay, or `None` if the relay's URL is invalid.
    #[must_use]
    pub fn url(&self, relay: &RelayRef) -> Option<RelayUrl> {
        self.url_as_given(self.as_configured(relay))
    }

    /// Returns where to open a TCP connection, which for this node's own relay is its listener.
    pub(crate) fn to_connect(&self, relay: &RelayRef) -> RelayRef {
        match self.own.as_ref().filter(|own| own.public.is_same_relay(relay)) {
            Some(own) => own.local.clone(),
            None => self.as_configured(relay),
        }
    }

    /// Returns whether a host and port are the listener of this node's own relay.
    pub(crate) fn is_own_listener(&self, host: &str, port: u16) -> bool {
        self.own.as_ref().is_some_and(|own| is_at(&own.local.url, host, port))
    }

    /// Returns the relays that the node stays connected to, most preferred first.
    pub(crate) fn in_use(&self) -> Vec<RelayRef> {
        self.table().in_use.clone()
    }

    pub(crate) fn set_in_use(&self, relays: Vec<RelayRef>) {
        self.table().in_use = relays;
    }

    /// Returns the relay that the main door asks for its external address.
    pub(crate) fn discovery(&self) -> Option<RelayRef> {
        self.table().aliases.get(LOCAL_RELAY_HOST).cloned()
    }

    pub(crate) fn set_discovery(&self, relay: Option<RelayRef>) {
        self.table().aliases.extend(relay.map(|relay| (LOCAL_RELAY_HOST.to_owned(), relay)));
    }

    fn url_as_given(&self, relay: RelayRef) -> Option<RelayUrl> {
        let mut url: url::Url = relay.url.parse().ok()?;
        let mut table = self.table();
        if let Some(pin) = relay.pin.filter(|_| url.scheme() == "https") {
            let alias = alias_host(relay.authority(), &pin);
            url.set_host(Some(&alias)).ok()?;
            table.aliases.insert(alias, relay.clone());
        }
        if table.known.insert(url.to_string(), relay.clone()).is_none() {
            self.remember(&mut table, &relay);
        }
        if let Some(generation) = table.generations.get(&relay) {
            url.set_query(Some(&format!("g={generation}")));
        }
        Some(url.into())
    }

    /// Maps an iroh URL to its relay; an unknown URL is used as is.
    #[must_use]
    pub fn relay(&self, url: &RelayUrl) -> RelayRef {
        let mut plain: url::Url = (**url).clone();
        plain.set_query(None);
        let known = self.table().known.get(plain.as_str()).cloned();
        known.unwrap_or_else(|| RelayRef { url: plain.to_string(), pin: None, quic_port: None })
    }

    /// Gives the relay a new URL, with the query `?g=<n>`, and returns the old one.
    pub fn renew(&self, relay: &RelayRef) -> Option<RelayUrl> {
        let old = self.url(relay)?;
        let relay = self.as_configured(relay);
        *self.table().generations.entry(relay).or_default() += 1;
        Some(old)
    }

    /// Resolves an alias to its real host; other names are unchanged.
    #[must_use]
    pub fn real_host(&self, host: &str) -> String {
        let table = self.table();
        let Some(relay) = table.aliases.get(host) else { return host.to_owned() };
        let url: Option<url::Url> = relay.url.parse().ok();
        url.and_then(|u| u.host().map(|h| bare_host(&h))).unwrap_or_else(|| host.to_owned())
    }

    /// Resolves a relay's host and combines each address with `port`.
    #[boxed]
    pub async fn addresses(&self, relay: &RelayRef, port: u16) -> Vec<SocketAddr> {
        let Some(url) = self.url(relay) else { return Vec::new() };
        let host = url.host().map_or_default(|h| bare_host(&h));
        let ips = lookup(self.real_host(&host)).await;
        ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()
    }

    /// Builds a configuration for QUIC clients that trusts exactly what this book trusts.
    #[must_use]
    pub fn client_config(self: &Arc<Self>) -> rustls::ClientConfig {
        rustls::ClientConfig::builder_with_provider(homing_http::long_tokens::provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default protocol versions")
            .dangerous()
            .with_custom_certificate_verifier(self.verifier())
            .with_no_client_auth()
    }

    /// Returns the certificate verifier.
    #[must_use]
    pub fn verifier(self: &Arc<Self>) -> Arc<dyn ServerCertVerifier> {
        Arc::new(RelayVerifier { book: self.clone(), pin: None })
    }

    /// Returns the verifier for a connection to one relay, which has this pin or none.
    pub(crate) fn verifier_for(
        self: &Arc<Self>,
        pin: Option<[u8; 32]>,
    ) -> Arc<dyn ServerCertVerifier> {
        Arc::new(RelayVerifier { book: self.clone(), pin })
    }

    fn remember(&self, table: &mut Table, relay: &RelayRef) {
        if self.configured.contains(relay) || table.configured.contains(relay) {
            return;
        }
        table.learnt.push_back(relay.clone());
        if table.learnt.len() > LEARNT_RELAYS_MAX
            && let Some(oldest) = table.learnt.pop_front()
        {
            table.aliases.retain(|alias, r| *r != oldest || alias == LOCAL_RELAY_HOST);
            table.known.retain(|_, r| *r != oldest);
            table.generations.remove(&oldest);
        }
    }

    fn table(&self) -> parking_lot::MutexGuard<'_, Table> {
        self.table.lock()
    }
}

impl fmt::Debug for RelayBook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RelayBook").field("configured", &self.configured).finish_non_exhaustive()
    }
}

fn is_at(url: &str, host: &str, port: u16) -> bool {
    url.parse().is_ok_and(|url: url::Url| {
        url.host().is_some_and(|own| bare_host(&own) == host)
            && url.port_or_known_default() == Some(port)
    })
}

fn alias_host(authority: &str, pin: &[u8; 32]) -> String {
    let mut hash = Sha256::new();
    hash.update(pin);
    hash.update(authority.as_bytes());
    format!("p{}{ALIAS_SUFFIX}", HEXLOWER.encode(&hash.finalize()[..16]))
}

/// Strips the URL brackets from an IPv6 host.
pub(crate) fn bare_host<S: AsRef<str>>(host: &url::Host<S>) -> String {
    match host {
        url::Host::Domain(name) => name.as_ref().to_owned(),
        url::Host::Ipv4(ip) => ip.to_string(),
        url::Host::Ipv6(ip) => ip.to_string(),
    }
}

async fn lookup(host: String) -> Vec<IpAddr> {
    match Dial::keeping_addresses().look_up(&host).await {
        Ok(found) => found.iter().map(SocketAddr::ip).collect(),
        Err(error) => {
            tracing::debug!(%error, "a relay's host name does not resolve");
            Vec::new()
        }
    }
}

/// iroh's view of host names: aliases first, then the system.
#[derive(Debug)]
pub(crate) struct BookResolver(pub(crate) Arc<RelayBook>);

type Lookup<T> = futures_util::future::BoxFuture<'static, Result<BoxIter<T>, DnsError>>;

impl Resolver for BookResolver {
    fn lookup_ipv4(&self, host: String) -> Lookup<Ipv4Addr> {
        let host = self.0.real_host(&host);
        Box::pin(async move {
            let ips = lookup(host).await;
            let v4 = |ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None };
            Ok(Box::new(ips.into_iter().filter_map(v4)) as BoxIter<_>)
        })
    }

    fn lookup_ipv6(&self, host: String) -> Lookup<Ipv6Addr> {
        let host = self.0.real_host(&host);
        Box::pin(async move {
            let ips = lookup(host).await;
            let v6 = |ip| if let IpAddr::V6(ip) = ip { Some(ip) } else { None };
            Ok(Box::new(ips.into_iter().filter_map(v6)) as BoxIter<_>)
        })
    }

    fn lookup_txt(&self, _host: String) -> Lookup<TxtRecordData> {
        Box::pin(async { Ok(Box::new(std::iter::empty()) as BoxIter<_>) })
    }

    fn clear_cache(&self) {}

    fn reset(&self) -> Box<dyn Resolver> {
        Box::new(BookResolver(self.0.clone()))
    }
}

#[derive(Debug)]
struct RelayVerifier {
    book: Arc<RelayBook>,
    /// The pin that applies whatever the name. Without it, an alias leads to its pin.
    pin: Option<[u8; 32]>,
}

impl RelayVerifier {
    fn pin_of(&self, name: &ServerName<'_>) -> Option<[u8; 32]> {
        let ServerName::DnsName(host) = name else { return None };
        self.book.table().aliases.get(host.as_ref()).and_then(|relay| relay.pin)
    }
}

impl ServerCertVerifier for RelayVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp: &[u8],
        now: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        let Some(pin) = self.pin.or_else(|| self.pin_of(server_name)) else {
            let real = ServerName::try_from(self.book.real_host(&server_name.to_str()));
            let name = real.as_ref().unwrap_or(server_name);
            let verified =
                self.book.roots.verify_server_cert(end_entity, intermediates, name, ocsp, now);
            // The name is checked last, but trusting the authority would not mend a wrong one.
            return verified.map_err(|error| match foreign_name(end_entity, name) {
                Some(name) => rustls::Error::General(causes::of_name(&name)),
                None => error,
            });
        };
        if <[u8; 32]>::from(Sha256::digest(end_entity)) == pin {
            return Ok(rustls::client::danger::ServerCertVerified::assertion());
        }
        let foreign = foreign_name(end_entity, server_name);
        Err(rustls::Error::General(causes::of_pin(foreign.as_deref())))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.book.roots.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.book.roots.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.book.roots.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned(url: &str, pin: u8) -> RelayRef {
        RelayRef { url: url.into(), pin: Some([pin; 32]), quic_port: None }
    }

    #[test]
    fn a_pin_belongs_to_one_host_and_port() {
        let book = RelayBook::new(&[pinned("https://127.0.0.1:1/", 1)]).unwrap();
        let here = book.url(&pinned("https://127.0.0.1:1/", 1)).unwrap();
        let other = book.url(&pinned("https://127.0.0.1:2/", 1)).unwrap();
        assert_ne!(here.host_str(), other.host_str());
        assert_eq!(book.real_host(other.host_str().unwrap()), "127.0.0.1");
        assert_eq!(book.relay(&other), pinned("https://127.0.0.1:2/", 1));
    }

    #[test]
    fn a_learnt_pin_never_overrides_the_configured_one() {
        let configured = pinned("https://relay.example:443/", 1);
        let book = RelayBook::new(std::slice::from_ref(&configured)).unwrap();
        let learnt = pinned("https://relay.example:443/", 9);
        assert_eq!(book.url(&learnt), book.url(&configured));
        let plain = RelayRef { pin: None, ..configured.clone() };
        assert_eq!(book.url(&plain), book.url(&configured));
    }

    #[test]
    fn a_renewed_relay_has_another_url_and_the_same_meaning() {
        let relay = pinned("https://127.0.0.1:1/", 1);
        let book = RelayBook::new(std::slice::from_ref(&relay)).unwrap();
        let old = book.renew(&relay).unwrap();
        let new = book.url(&relay).unwrap();
        assert_ne!(old, new);
        assert_eq!(book.relay(&new), relay);
        assert_eq!(book.relay(&old), relay);
    }

    #[test]
    fn learnt_relays_are_bounded() {
        let book = RelayBook::new(&[]).unwrap();
        for port in 1..=2 * u16::try_from(LEARNT_RELAYS_MAX).unwrap() {
            assert!(book.url(&pinned(&format!("https://127.0.0.1:{port}/"), 1)).is_some());
        }
        let table = book.table();
        assert_eq!(table.learnt.len(), LEARNT_RELAYS_MAX);
        assert_eq!(table.aliases.len(), LEARNT_RELAYS_MAX);
        assert_eq!(table.known.len(), LEARNT_RELAYS_MAX);
    }
}
